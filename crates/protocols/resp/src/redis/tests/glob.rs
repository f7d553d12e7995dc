use crate::redis::Glob;

fn check(pattern: &str, matching: &[&str], others: &[&str]) {
    let glob = Glob::new(pattern.as_bytes());
    for text in matching {
        assert_eq!(glob.matches(text.as_bytes()), Ok(true), "{pattern} should match {text}");
    }
    for text in others {
        assert_eq!(glob.matches(text.as_bytes()), Ok(false), "{pattern} should not match {text}");
    }
}

#[test]
fn patterns() {
    check("", &[""], &["a"]);
    check("*", &["", "abc"], &[]);
    check("a*c", &["ac", "abc", "acbc"], &["ab", "bc", "acb"]);
    check("a**c", &["ac", "abc"], &["ab"]);
    check("h?llo", &["hello", "h\u{7f}llo"], &["hllo", "heello"]);
    check("h[ae]llo", &["hello", "hallo"], &["hillo"]);
    check("h[^e]llo", &["hallo"], &["hello", "hllo"]);
    check("h[a-c]llo", &["hbllo"], &["hdllo", "h-llo"]);
    check("h[c-a]llo", &["hbllo"], &["hdllo"]);
    check(r"h\[llo", &["h[llo"], &["hllo"]);
    check(r"h[\]x]llo", &["h]llo", "hxllo"], &["hyllo"]);
    check(r"\*", &["*"], &["a"]);
    check(r"a\", &[r"a\"], &["a"]);
    check("h[ab", &["ha", "hb"], &["h[", "hab"]);
    check("[]a", &[], &["a", "]a"]);
    check("*foo*bar", &["foobar", "xfooybar", "foobarbar"], &["foobarx", "fobar"]);
}

#[test]
fn pathological_patterns_stay_within_the_step_limit() {
    let text = "a".repeat(10_000);
    check(&"a*".repeat(50), &[&text], &[]);
    check(&format!("{}b", "*a".repeat(50)), &[], &[&text]);
}

#[test]
fn the_step_limit_is_enforced() {
    let glob = Glob::new(format!("*[b]{}", "c".repeat(1 << 20)).as_bytes());
    assert_eq!(glob.matches(b"a"), Ok(false));
    assert!(glob.matches(&[b'a'; 100]).is_err());
}
