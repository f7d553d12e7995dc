//! Pure. Tests the limits, and damaged text.

use judge::random::Random;

use super::*;

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

#[test]
fn the_depth_of_documents_and_of_the_results_of_edits_is_limited() {
    let deepest = fragment(&nested(MAX_DEPTH));
    assert_eq!(matches(&nested(MAX_DEPTH), "$..*").len(), MAX_DEPTH - 1);
    assert_eq!(normalize(nested(MAX_DEPTH + 1).as_bytes()), Err(Error::TooDeep));
    let document = r#"{"a":[]}"#;
    let array = matches(document, "$.a")[0];
    let elements = Elements::parse([nested(MAX_DEPTH - 1).as_bytes()], &mut unlimited()).unwrap();
    let patch = fragment(&format!("{{\"a\":{}}}", nested(MAX_DEPTH - 1)));
    let mut edit = Edit::new(document.as_bytes());
    assert_eq!(edit.replace(array, &deepest), Err(Error::TooDeep));
    assert_eq!(edit.add(&path("$.b").unwrap(), &deepest, &mut unlimited()), Err(Error::TooDeep));
    assert_eq!(edit.insert(array, None, &elements), Err(Error::TooDeep));
    assert_eq!(edit.merge(vec![array], &patch, &mut unlimited()), Err(Error::TooDeep));
    assert_eq!(edit.replace(array, &fragment(&nested(MAX_DEPTH - 1))), Ok(()));
}

#[test]
fn paths_are_limited() {
    let filters = |depth| format!("${}{}", "[?@".repeat(depth), "]".repeat(depth));
    assert_eq!(matches(&nested(MAX_DEPTH), &filters(MAX_FILTER_DEPTH)).len(), 1);
    assert!(path(&"a".repeat(MAX_PATH_BYTES)).is_ok());
    for text in [filters(MAX_FILTER_DEPTH + 1), "a".repeat(MAX_PATH_BYTES + 1)] {
        assert_eq!(path(&text).err(), Some(Error::PathTooComplex));
    }
    let patterns = format!("$[?{}@]", "@=~'a{999}'||".repeat(40));
    assert_eq!(path(&patterns).err(), Some(Error::PatternTooCostly));
    let strings = format!("[\"{}\"]", "a".repeat(1 << 20));
    let found = select(strings.as_bytes(), &path("$[?@=~'a{999}']").unwrap(), &mut unlimited());
    assert_eq!(found.err(), Some(Error::PatternTooCostly));
}

#[test]
fn matches_and_work_are_limited() {
    let document = nested(100);
    let run = |text, mut budget| select(document.as_bytes(), &path(text)?, &mut budget).map(|_| ());
    let few_matches = Allowance { max_matches: 99, ..unlimited() };
    assert_eq!(run("$..*", few_matches), Ok(()));
    assert_eq!(run("$..*..*", few_matches), Err(Error::TooManyMatches(99)));
    let little_work = Allowance { work_bytes: 1 << 20, ..unlimited() };
    assert_eq!(run("$..[?@..[?@..[?@..[?@..x]]]]", little_work), Err(Error::Exhausted));
    let zeros = format!("[[{}0]]", "0,".repeat(1_000));
    let pairs = select(zeros.as_bytes(), &path("$[?@.*<@.*]").unwrap(), &mut { little_work });
    assert_eq!(pairs.err(), Some(Error::Exhausted));
}

#[test]
fn a_large_result_is_refused_before_it_is_built() {
    let budget = &mut Allowance { max_document_bytes: 1 << 20, ..unlimited() };
    let document = format!("[{}0]", "0,".repeat(100_000));
    let large = fragment(&format!("{{\"a\":\"{}\"}}", "x".repeat(900_000)));
    let mut edit = Edit::new(document.as_bytes());
    matches(&document, "$.*").into_iter().for_each(|it| edit.replace(it, &large).unwrap());
    assert_eq!(edit.apply(budget), Err(Error::TooLarge(1 << 20)));
    let merged = Edit::new(document.as_bytes()).merge(matches(&document, "$.*"), &large, budget);
    assert_eq!(merged, Err(Error::TooLarge(1 << 20)));
    let expanding = format!("[{}0]", "1e15,".repeat(100_000));
    assert_eq!(Fragment::parse(expanding.as_bytes(), budget).err(), Some(Error::TooLarge(1 << 20)));
}

#[test]
fn large_objects_do_not_take_quadratic_time() {
    let members =
        |value| Vec::from_iter((0..100_000).map(|n| format!("\"{n}\":{value}"))).join(",");
    let document = fragment(&format!("{{{},{}}}", members(0), members(1)));
    assert!(text_of(document.value().text()) == format!("{{{}}}", members(1)));
    let patch = fragment(&format!("{{{}}}", members(2)));
    let mut edit = Edit::new(document.value().text());
    edit.merge(vec![document.value()], &patch, &mut unlimited()).unwrap();
    assert!(edit.apply(&mut unlimited()).unwrap() == patch.value().text());
}

#[test]
fn damaged_text_causes_no_panic() {
    let mut random = Random::new(1);
    let patch = fragment(r#"{"a":{"a":null},"b":1}"#);
    let elements = Elements::parse([&b"1"[..]], &mut unlimited()).unwrap();
    let paths = ["$", "$..*", "$..a", "$..[-1]", "$..[?@==$.*]"].map(|it| path(it).unwrap());
    let pieces = ["[", "]", "{", "}", "\"", "\"a\":", ",", ":", "\\", "\\u", "1", "t", "-"];
    for _ in 0..5_000 {
        let text = String::from_iter((0..random.below(14)).map(|_| *random.one_of(&pieces)));
        let budget = &mut unlimited();
        let found = select(text.as_bytes(), random.one_of(&paths), budget).unwrap();
        let mut edit = Edit::new(text.as_bytes());
        for &value in &found {
            let _ = (value.content(), value.name(), value.number(), edit.pop(value, -1));
            let _ = (edit.trim(value, 1, 1), edit.insert(value, Some(0), &elements));
        }
        let _ = (edit.remove(found.clone(), budget), edit.clear(found.clone()));
        let _ =
            (edit.merge(found, &patch, budget), edit.add(&path("a.b").unwrap(), &patch, budget));
        Format::default().size(&edit.apply(budget).unwrap());
    }
    assert_eq!(matches(&"[".repeat(10_000), "$..*").len(), MAX_DEPTH);
}
