use super::Decimal;

#[test]
fn adds_decimals() {
    let check = |a: &str, b: &str, expected: &str| {
        let parse = |text: &str| Decimal::parse(text.as_bytes()).expect("a number");
        assert_eq!(parse(a).add(parse(b)).expect("finite").to_string(), expected, "{a} + {b}");
    };
    check("3", "1.1", "4.1");
    check("0.1", "0.2", "0.3");
    check("1.23", "-1.1", "0.13");
    check("5.0e3", "200", "5200");
    check("10.50", "0.1", "10.6");
    check("-0.5", "0.5", "0");
    check("17179869184", "1.5", "17179869185.5");
    check("1e20", "-1e20", "0");
    check("1e-17", "1e-17", "0.00000000000000002");
    check("1e30", "0", "1000000000000000019884624838656");
    check("1e-30", "-1e-30", "0");
    assert!(Decimal::parse(b"nan").is_none());
    assert!(Decimal::parse(b" 1").is_none());
    assert!(Decimal::parse(b"1 ").is_none());
    assert!(Decimal::parse(b"").is_none());
    assert!(Decimal::parse(b"1e400").is_none());
    assert!(Decimal::parse(b"-1e400").is_none());
    let infinite = Decimal::parse(b"inf").expect("a number");
    assert!(infinite.add(infinite).is_none());
}
