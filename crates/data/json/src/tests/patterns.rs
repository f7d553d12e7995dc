//! Pure. Tests the regular expressions of filters.

use judge::random::Random;

use super::*;
use crate::pattern::{MAX_PATTERN_BYTES, Pattern};

fn search(source: &str, text: &str) -> Result<bool, Error> {
    let pattern = Pattern::compile(source.as_bytes(), &mut unlimited())?;
    pattern.unwrap().is_in(text.as_bytes(), &mut unlimited())
}

#[test]
fn classes_and_case_cover_unicode() {
    let names = r#"["École","ΟΔΟΣ","٣","a b"]"#;
    for (source, expected) in [
        ("(?i)école", "École"),
        ("(?i)^οδος$", "ΟΔΟΣ"),
        (r"^\w{5}$", "École"),
        (r"\d", "٣"),
        (r"\p{Greek}", "ΟΔΟΣ"),
        (r"\Bcole", "École"),
        (r"^(?-u:\w)", "a b"),
    ] {
        let found = matches(names, &format!("$[?@=~'{source}']"));
        assert_eq!(Vec::from_iter(found.iter().map(|it| it.content())), [expected.as_bytes()]);
    }
}

fn expression(random: &mut Random, depth: usize) -> String {
    let atoms = r"a b é É ſ \n . \w \W \d \s [a-é] [^a] [a&&b] (?-u:\w) ^ $ \b \B \< \> (?-u:\b)
        \b{start-half} \b{end-half} (?-u:\<) (?-u:\>) ()";
    if depth == 0 || random.below(4) == 0 {
        return (*random.one_of(&Vec::from_iter(atoms.split_whitespace()))).to_owned();
    }
    let inner = expression(random, depth - 1);
    match random.below(5) {
        0 | 1 => inner + &expression(random, depth - 1),
        2 => format!("({inner}|{})", expression(random, depth - 1)),
        3 => format!("(?{}:{inner})", random.one_of(&["i", "m", "mR", "s"])),
        _ => format!("({inner}){}", random.one_of(&["*", "+", "??", "{2}", "{2,}", "{1,3}"])),
    }
}

#[test]
fn searches_agree_with_the_regex_crate() {
    let mut random = Random::new(1);
    let pieces = ["a", "a", "b", "é", "É", "S", "٣", " ", "\r", "\n"];
    for _ in 0..400 {
        let source = random.one_of(&["_", "^_", "^_$"]).replace('_', &expression(&mut random, 3));
        let reference = regex::Regex::new(&source).unwrap();
        let pattern = Pattern::compile(source.as_bytes(), &mut unlimited()).unwrap().unwrap();
        for _ in 0..30 {
            let text = String::from_iter((0..random.below(6)).map(|_| *random.one_of(&pieces)));
            let is_found = pattern.is_in(text.as_bytes(), &mut unlimited());
            assert_eq!(is_found, Ok(reference.is_match(&text)), "{source} in {text:?}");
        }
    }
}

#[test]
fn a_unicode_class_counts_once_towards_the_size_and_not_towards_the_search() {
    assert_eq!(search(r"^\w{1,500}@\w{1,255}$", "zoë@école"), Ok(true));
    assert_eq!(search(r"\w+@", &"a".repeat(1 << 20)), Ok(false));
}

#[test]
fn the_size_and_the_classes_of_an_expression_are_limited() {
    for (part, max) in
        [("a", 2_047), (r"\w", 512), (r"[\w]", 64), (r"\pL", 64), ("[a-cx-z_]", 1_365)]
    {
        assert_eq!(search(&part.repeat(max), "a"), Ok(false), "{part}");
        assert_eq!(search(&part.repeat(max + 1), "a"), Err(Error::PatternTooCostly), "{part}");
    }
    let comment = format!("(?x)#{}", "a".repeat(MAX_PATTERN_BYTES));
    for source in ["(a{100}){100}", "(()a){4000000000}", &comment] {
        assert_eq!(search(source, "a"), Err(Error::PatternTooCostly));
    }
    assert_eq!(search(&format!("{}a{}", "(".repeat(120), ")*".repeat(120)), "a"), Ok(true));
}

#[test]
fn an_expression_in_a_document_matches_nothing_if_invalid_and_is_refused_if_too_large() {
    let filter = "$[?@=~@]";
    assert!(matches(r#"["("]"#, filter).is_empty());
    let found = select(br#"["a{9999}|."]"#, &path(filter).unwrap(), &mut unlimited());
    assert_eq!(found.err(), Some(Error::PatternTooCostly));
}

#[test]
fn the_budget_is_checked_between_the_expressions_of_a_path() {
    let budget = &mut Allowance { work_bytes: 2 * MAX_PATTERN_BYTES, ..unlimited() };
    assert_eq!(Path::parse(b"$[?@=~'a'||@=~'b'||@=~'(']", budget).err(), Some(Error::Exhausted));
}
