//! Pure. Tests of normalization, paths and formatting.

mod costs;
mod limits;
mod model;
mod patterns;

use crate::*;

fn unlimited() -> Allowance {
    Allowance::UNLIMITED
}

fn text_of(bytes: &[u8]) -> &str {
    str::from_utf8(bytes).unwrap()
}

fn fragment(text: &str) -> Fragment {
    Fragment::parse(text.as_bytes(), &mut unlimited()).unwrap()
}

fn path(text: &str) -> Result<Path, Error> {
    Path::parse(text.as_bytes(), &mut unlimited())
}

fn matches<'a>(document: &'a str, text: &str) -> Vec<Value<'a>> {
    select(document.as_bytes(), &path(text).expect(text), &mut unlimited()).unwrap()
}

/// Splits lines of the form `input -> expected`.
fn cases(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.lines().map(|line| line.split_once(" ->").unwrap()).map(|(a, b)| (a.trim(), b.trim()))
}

#[test]
fn text_is_normalized() {
    let table = r#"[ 1 , { "a" : [ ] } , true,false ,null ] -> [1,{"a":[]},true,false,null]
        [1e3,1.10,-0,0,-0.0,1.00,1E-7,1e21] -> [1000.0,1.1,-0.0,0,-0.0,1.0,1e-7,1e21]
        [18446744073709551615,18446744073709551616] -> [18446744073709551615,1.8446744073709552e19]
        [-9223372036854775808,-9223372036854775809] -> [-9223372036854775808,-9.223372036854776e18]
        [1767225600123.456,0.00001,0.000001] -> [1767225600123.456,0.00001,1e-6]
        "\u00e9\/\u000A\u001F\u0022\"\\\ud83d\uDE00" -> "é/\n\u001f\"\"\\😀"
        {"b":1.0,"a":[3],"b":2} -> {"b":2,"a":[3]}
        { "a" :1,"\u0061":{"x":1,"x":[2],"x":"}"},"":0,"":1} -> {"a":{"x":"}"},"":1}
        { -> EOF while parsing an object at line 1 column 1
         -> EOF while parsing a value at line 1 column 0
        [1,] -> trailing comma at line 1 column 4
        [1 2] -> expected `,` or `]` at line 1 column 4
        {"a":1] -> expected `,` or `}` at line 1 column 7
        {a:1} -> key must be a string at line 1 column 2
        {"a"1} -> expected `:` at line 1 column 5
        1 1 -> trailing characters at line 1 column 3
        01 -> invalid number at line 1 column 2
        1.e1 -> invalid number at line 1 column 3
        1e999 -> number out of range at line 1 column 5
        nope -> expected ident at line 1 column 2
        bar -> expected value at line 1 column 1
        "a -> EOF while parsing a string at line 1 column 2
        "\x" -> invalid escape at line 1 column 3
        "\ud83d" -> invalid unicode code point at line 1 column 3"#;
    for (input, expected) in cases(table) {
        let result = normalize(input.as_bytes()).unwrap_or_else(|it| it.to_string().into());
        assert_eq!(text_of(&result), expected, "{input}");
    }
    assert!(normalize(b"\"\xff\"").is_err() && normalize(b"\"a long string\nof text\"").is_err());
}

#[test]
fn a_decimal_that_is_copied_is_the_shortest_text_of_its_number() {
    let mut random = judge::random::Random::new(1);
    for _ in 0..20_000 {
        let mut digits = || (random.next() % 10_u64.pow(random.below(12))).to_string();
        let text = format!("{}.{}{}", digits(), "0".repeat(digits().len() - 1), digits());
        let expected = Number::Float(text.parse().unwrap()).to_text();
        assert_eq!(text_of(&normalize(text.as_bytes()).unwrap()), text_of(&expected), "{text}");
    }
}

#[test]
fn paths_select_as_in_redis() {
    let document = r#"{"a":1,"a-b":"x]\"","l":[0,1,2,3],"o":{"a":{"a":2.0},"é'\"":null},
        "p":[{"n":1,"s":"Ab","t":[1]},{"n":2.5,"s":"b","r":"^b"},{"o":{"x":1,"y":2}}],
        "q":{"y":2,"x":1}}"#;
    let document = fragment(document).into_text();
    let table = r#"a -> 1
        .a-b -> "x]\""
        ["l"][1] -> 1
        $.l.[0] -> 0
        $.l[-1, 0,0,9,-9] -> 3 0 0 0
        $.l[1:3] -> 1 2
        $.l[::2] -> 0 2
        $.l[-2:] -> 2 3
        $.l[:-3] -> 0
        $.l[3:1] ->
        $.l.* -> 0 1 2 3
        $.o[0] ->
        $..a -> 1 {"a":2.0} 2.0
        ..t[*] -> 1
        $['q','a'] -> {"y":2,"x":1} 1
        $.o['é\'"'] -> null
        $.l[?(@>1)] -> 2 3
        $.l[?@ <= $.a] -> 0 1
        $.l[?(@==2.0||@==0&&@==1)] -> 2
        $.l[?((@==2||@==0)&&@!=2)] -> 0
        $.p[?(@.n<2)].s -> "Ab"
        $.p[?(@.s>="b")].n -> 2.5
        $.p[?(@.t)].n -> 1
        $.p[?(@.t[?(@==1)])].n -> 1
        $.p[?(@.s=~"(?i)^a")].n -> 1
        $.p[?(@.s=~@.r)].n -> 2.5
        $.p[?(@.o==$.q)].o.x -> 1
        $[?(@[*]==3)][0] -> 0
        $[?(@[*].s=~"^b")][0].n -> 1
        $[?(@[*].n)][0].n -> 1
        $.l[?(@!=$.q.*)] -> 0 3
        $.l[?(@>$.q.*)] -> 2 3
        $.p[?(@.none!=1)].n -> 1 2.5
        $.o[?(@==null)] -> null
        $..[?(@==3)] -> 3
        $.a[?(@==1)] ->"#;
    for (text, expected) in cases(table) {
        let found = matches(text_of(&document), text);
        let found = Vec::from_iter(found.iter().map(|it| text_of(it.text())));
        assert_eq!(found.join(" "), expected, "{text}");
    }
    let malformed = "|$.|$..|$[|$[]|$[1,]|$['a]|$[::0]|$.a b|$[?(@>)]|$[?(@]|$[?@=~'(']|$[1-]";
    for text in malformed.split('|') {
        assert!(matches!(path(text), Err(Error::Path { .. })), "{text}");
    }
    assert!(path("$a").unwrap().is_legacy() && path(".").unwrap().is_root());
}

#[test]
fn a_format_adds_white_space_outside_strings() {
    let format = Format { indent: b"\t", newline: b"\n", space: b" " };
    let text = br#"{"a:":[1,{}],"b":"[,"}"#;
    let mut out = Vec::new();
    format.apply(text, &mut out);
    assert_eq!(text_of(&out), "{\n\t\"a:\": [\n\t\t1,\n\t\t{}\n\t],\n\t\"b\": \"[,\"\n}");
    assert_eq!(format.size(text), out.len());
}

#[test]
fn an_element_is_found_by_value_and_type() {
    let array = Value::root(br#"[3.0,3,{"a":1,"b":[2]},3]"#);
    for (wanted, bounds, expected) in [
        ("3", (0, 0), Some(1)),
        ("3.0", (0, 0), Some(0)),
        ("3", (2, -1), None),
        ("3", (9, 0), Some(3)),
        (r#"{"b":[2],"a":1}"#, (0, 0), Some(2)),
        (r#"{"b":[1],"a":2}"#, (0, 0), None),
    ] {
        let found = position(array, fragment(wanted).value(), bounds, &mut unlimited());
        assert_eq!(found, Ok(expected), "{wanted}");
    }
}
