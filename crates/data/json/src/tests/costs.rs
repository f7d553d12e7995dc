//! Pure. Counts the bytes that commands scan, and checks that indexes and drafts change no result.

use judge::random::Random;

use super::*;

fn shop(n_items: usize) -> String {
    let item = |n| format!(r#"{{"price":{},"name":"product {n}"}}"#, n % 100);
    let items = Vec::from_iter((0..n_items).map(item)).join(",");
    let users = Vec::from_iter((0..n_items).map(|n| format!(r#""u{n}":{}"#, item(n)))).join(",");
    let note = "product ".repeat(n_items);
    format!(r#"{{"items":[{items}],"users":{{{users}}},"note":"{note}","limit":3,"form":"7$"}}"#)
}

/// Checks how often `work` scans a shop, at two sizes. It gets the document and its item count.
fn check_scans(name: &str, max_scans: usize, work: impl Fn(&[u8], usize, &mut Allowance)) {
    for n_items in [300, 3_000] {
        let (document, mut budget) = (shop(n_items), unlimited());
        work(document.as_bytes(), n_items, &mut budget);
        let n_scans = (usize::MAX - budget.work_bytes) / document.len();
        assert!(n_scans <= max_scans, "{name}: {n_scans} scans with {n_items} items");
    }
}

/// The path for every tenth item, whose number takes the place of `#`, and the next that of `+`.
fn every_tenth(form: &str, n_items: usize) -> impl Iterator<Item = Path> {
    let fill = move |n: usize| form.replace('#', &n.to_string()).replace('+', &(n + 1).to_string());
    (0..n_items).step_by(10).map(move |n| path(&fill(n)).unwrap())
}

#[test]
fn a_filter_evaluates_what_is_the_same_for_all_candidates_once() {
    for (filter, percentage) in [
        ("@.price<$.limit", 3),
        ("@.price<$..limit", 3),
        ("@.name<$.note", 100),
        ("@==$.users", 0),
        ("$.items[?@.price==$.limit]", 100),
        ("$.users==$.users&&@.price==0", 1),
    ] {
        check_scans(filter, 15, |document, n_items, budget| {
            let found = select(document, &path(&format!("$.items[?{filter}]")).unwrap(), budget);
            assert_eq!(found.unwrap().len(), n_items * percentage / 100, "{filter}");
        });
    }
}

#[test]
fn an_expression_in_the_document_is_compiled_once() {
    for n_items in [300, 3_000] {
        let [literal, stored] = ["'7$'", "$.form"].map(|source| {
            let (path, mut budget) = (path(&format!("$.items[?@.name=~{source}]")), unlimited());
            let n_found =
                select(shop(n_items).as_bytes(), &path.unwrap(), &mut budget).unwrap().len();
            assert_eq!(n_found, n_items / 10);
            usize::MAX - budget.work_bytes
        });
        assert!(stored < 2 * literal, "{stored} bytes against {literal}");
    }
}

#[test]
fn many_paths_share_their_scans() {
    for form in ["$.users.u#.price", "$.items[#]", "$.items[-1#]", "$.items[#:+].name"] {
        check_scans(form, 10, |document, n_items, budget| {
            let mut document = Document::new(document);
            for path in every_tenth(form, n_items) {
                assert_eq!(document.select(&path, budget).unwrap().len(), 1, "{form}");
            }
        });
    }
}

#[test]
fn a_draft_is_put_together_once() {
    let new = fragment("{}");
    for forms in
        ["$.items[#].price", "$.users.u# $.users.u#.a", "$.new# $.new#.a $.new#", "$.limit"]
    {
        check_scans(forms, 10, |document, n_items, budget| {
            let mut draft = Draft::new(document);
            for path in forms.split(' ').flat_map(|form| every_tenth(form, n_items)) {
                assert_eq!(draft.set(&path, &new, budget), Ok(true));
            }
            assert_ne!(draft.finish(budget).unwrap(), document);
        });
    }
}

/// Values that are long enough to be indexed, and a few short ones.
fn random_value(random: &mut Random, depth: u32) -> String {
    let n_children = random.below(4) as usize;
    match random.below(if depth == 0 { 2 } else { 6 }) {
        0 => random.below(3).to_string(),
        1 => format!("\"{}\"", "x".repeat(random.below(400) as usize)),
        2 | 3 => {
            let elements = (0..n_children).map(|_| random_value(random, depth - 1));
            format!("[{}]", Vec::from_iter(elements).join(","))
        }
        _ => {
            let names = ["b", "ab", "a"].into_iter().take(n_children);
            let members = names.map(|it| format!("\"{it}\":{}", random_value(random, depth - 1)));
            format!("{{{}}}", Vec::from_iter(members).join(","))
        }
    }
}

fn random_path(random: &mut Random) -> String {
    let single = [".a", ".b", ".b", ".ab", ".c", "[0]", "[1]", "[-1]", "[-9]"];
    let several = ["[*]", "[1:]", "[-2:9:2]", "[:-1]", "['a','b']", "[?@==$.b]", "..b"];
    let steps = (0..=random.below(3)).map(|_| {
        if random.once_in(9) { *random.one_of(&several) } else { *random.one_of(&single) }
    });
    format!("${}", String::from_iter(steps))
}

#[test]
fn indexes_change_no_match() {
    let places = |found: Vec<Value<'_>>| {
        Vec::from_iter(found.iter().map(|it| (it.item_start(), it.start, it.end(), it.depth)))
    };
    for seed in 0..200 {
        let random = &mut Random::new(seed);
        let text = random_value(random, 4);
        let mut document = Document::new(text.as_bytes());
        for _ in 0..60 {
            let given = random_path(random);
            let found = document.select(&path(&given).unwrap(), &mut unlimited()).unwrap();
            assert_eq!(places(found), places(matches(&text, &given)), "seed {seed}: {given}");
        }
    }
}

/// What a draft must do, with one edit for each path.
fn set_alone(
    document: &[u8],
    path: &Path,
    new: &Fragment,
    budget: &mut Allowance,
) -> Result<Option<Vec<u8>>, Error> {
    let mut edit = Edit::new(document);
    select(document, path, budget)?.into_iter().try_for_each(|old| edit.replace(old, new))?;
    if edit.is_empty() {
        edit.add(path, new, budget)?;
    }
    (!edit.is_empty()).then(|| edit.apply(budget)).transpose()
}

#[test]
fn a_draft_agrees_with_one_edit_for_each_path() {
    let deep = fragment(&("[".repeat(MAX_DEPTH - 1) + &"]".repeat(MAX_DEPTH - 1)));
    for seed in 0..500 {
        let random = &mut Random::new(seed);
        let original = format!(r#"{{"b":{},"a":{{}}}}"#, random_value(random, 3)).into_bytes();
        let budget = &mut Allowance {
            max_document_bytes: *random.one_of(&[1_500, usize::MAX]),
            max_matches: *random.one_of(&[6, usize::MAX, usize::MAX]),
            ..unlimited()
        };
        let (mut draft, mut expected) = (Draft::new(&original), original.clone());
        for _ in 0..40 {
            let given = random_path(random);
            let new =
                if random.once_in(30) { deep.clone() } else { fragment(&random_value(random, 2)) };
            let path = path(&given).unwrap();
            let result = set_alone(&expected, &path, &new, budget);
            let outcome = result.as_ref().map(Option::is_some).map_err(|error| *error);
            // An error ends a draft, so most errors are tried on another one.
            let tried = match outcome {
                Err(_) if !random.once_in(10) => &mut Draft::new(expected.clone()),
                Err(_) => &mut std::mem::replace(&mut draft, Draft::new(expected.clone())),
                Ok(_) => &mut draft,
            };
            assert_eq!(tried.set(&path, &new, budget), outcome, "seed {seed}: {given}");
            expected = result.ok().flatten().unwrap_or(expected);
        }
        assert_eq!(text_of(&draft.finish(budget).unwrap()), text_of(&expected), "seed {seed}");
    }
}

#[test]
fn long_strings_are_ordered_by_their_content() {
    let pieces = ["a", "b", r"\u0001", r"\n", r#"\""#, "é"];
    let random = &mut Random::new(1);
    for _ in 0..3_000 {
        let [left, right] = [3, 30].map(|max_pieces| {
            let n_kinds = 1 + random.below(5) as usize;
            let pieces =
                (0..random.below(max_pieces)).map(|_| *random.one_of(&pieces[n_kinds - 1..]));
            fragment(&format!("\"{}\"", String::from_iter(pieces)))
        });
        for (left, right) in [(left.value(), right.value()), (right.value(), left.value())] {
            assert_eq!(compare::order(left, right), Some(left.content().cmp(&right.content())));
        }
    }
}
