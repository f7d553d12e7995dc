//! Pure. Compares random edits with the same edits of a plain tree.

use std::collections::BTreeSet;

use judge::random::Random;

use super::*;

/// Names and scalars are normalized text.
#[derive(Clone, Debug)]
enum Tree {
    Scalar(String),
    Array(Vec<Tree>),
    Object(Vec<(&'static str, Tree)>),
}

/// The index of the child at each level.
type Location = Vec<usize>;

const NAMES: [&str; 4] = [r#""a""#, r#""b""#, r#""ab""#, r#""}\",""#];
const STEPS: [&str; 9] =
    [".a", ".b", "[*]", "[0]", "[1,0,1]", "[1:]", "['b','a']", "[?@.a]", "[-1]"];

impl Tree {
    fn random(random: &mut Random, depth: u32) -> Self {
        let long = r#""[{,:\\ a string of more than thirty-two \"bytes\"""#;
        let scalars = ["null", "true", "false", "0", "-7", "2.5", r#""""#, long];
        match random.below(if depth == 0 { 1 } else { 4 }) {
            0 => Self::Scalar((*random.one_of(&scalars)).to_owned()),
            1 => {
                Self::Array((0..random.below(5)).map(|_| Self::random(random, depth - 1)).collect())
            }
            _ => {
                let mut members = Vec::new();
                for _ in 0..random.below(5) {
                    let name = *random.one_of(&NAMES);
                    if members.iter().all(|(other, _)| *other != name) {
                        members.push((name, Self::random(random, depth - 1)));
                    }
                }
                Self::Object(members)
            }
        }
    }

    fn text(&self) -> String {
        match self {
            Self::Scalar(text) => text.clone(),
            Self::Array(all) => {
                format!("[{}]", Vec::from_iter(all.iter().map(Self::text)).join(","))
            }
            Self::Object(members) => {
                let members = members.iter().map(|(name, it)| format!("{name}:{}", it.text()));
                format!("{{{}}}", Vec::from_iter(members).join(","))
            }
        }
    }

    fn children(&mut self) -> Vec<&mut Self> {
        match self {
            Self::Scalar(_) => Vec::new(),
            Self::Array(elements) => elements.iter_mut().collect(),
            Self::Object(members) => members.iter_mut().map(|(_, value)| value).collect(),
        }
    }

    fn at(&mut self, location: &[usize]) -> &mut Self {
        location.iter().fold(self, |tree, index| tree.children().swap_remove(*index))
    }

    fn find(&self, name: &str) -> Option<usize> {
        let Self::Object(members) = self else { return None };
        members.iter().position(|(other, _)| other.trim_matches('"') == name.trim_matches('"'))
    }

    /// The indexes of the children that one of [`STEPS`] selects.
    fn step(&mut self, step: &str) -> Vec<usize> {
        let length = self.children().len();
        let indexes = match step {
            ".a" | ".b" => Vec::from_iter(self.find(&step[1..])),
            "['b','a']" => self.find("b").into_iter().chain(self.find("a")).collect(),
            "[*]" => (0..length).collect(),
            "[?@.a]" => (0..length).filter(|at| self.at(&[*at]).find("a").is_some()).collect(),
            _ if !matches!(self, Self::Array(_)) => Vec::new(),
            "[0]" => vec![0],
            "[1,0,1]" => vec![1, 0, 1],
            "[1:]" => (1..length).collect(),
            _ => vec![length.saturating_sub(1)],
        };
        indexes.into_iter().filter(|index| *index < length).collect()
    }

    fn follow(&mut self, from: &[usize], step: &str, is_recursive: bool) -> Vec<Location> {
        let child = |index| [from, &[index]].concat();
        let mut found = Vec::from_iter(self.at(from).step(step).into_iter().map(child));
        if is_recursive {
            for index in 0..self.at(from).children().len() {
                found.extend(self.follow(&child(index), step, true));
            }
        }
        found
    }

    /// Marks a value for [`Self::sweep`].
    const REMOVED: Self = Self::Scalar(String::new());

    fn sweep(&mut self) {
        match self {
            Self::Scalar(_) => {}
            Self::Array(elements) => {
                elements.retain(|it| !it.text().is_empty());
                elements.iter_mut().for_each(Self::sweep);
            }
            Self::Object(members) => {
                while let Some(index) = members.iter().position(|it| it.1.text().is_empty()) {
                    members.swap_remove(index);
                }
                members.iter_mut().for_each(|it| it.1.sweep());
            }
        }
    }

    fn merge(&mut self, patch: &Self) {
        let Self::Object(changes) = patch else { return self.clone_from(patch) };
        let mut members =
            if let Self::Object(members) = self { members.clone() } else { Vec::new() };
        let (removals, changes): (Vec<_>, Vec<_>) =
            changes.iter().partition(|(_, change)| change.text() == "null");
        while let Some(index) =
            members.iter().position(|member| removals.iter().any(|it| it.0 == member.0))
        {
            members.swap_remove(index);
        }
        for (name, change) in changes {
            let index = members.iter().position(|(other, _)| other == name).unwrap_or_else(|| {
                members.push((name, Self::REMOVED));
                members.len() - 1
            });
            members[index].1.merge(change);
        }
        *self = Self::Object(members);
    }
}

#[derive(Clone, Copy, Debug)]
enum Change {
    Replace,
    Merge,
    Remove,
    Clear,
    Append,
    Prepend,
    Pop(i64),
    Trim(i64, i64),
    /// Toggles Booleans, and appends to strings.
    Scalars,
}

fn change_tree(tree: &mut Tree, location: &[usize], change: Change, new: &Tree) {
    let from_start = |index: i64, length: usize| {
        (if index < 0 { index + length as i64 } else { index }).max(0) as usize
    };
    match (change, tree.at(location)) {
        (Change::Remove, target) if !location.is_empty() => *target = Tree::REMOVED,
        (Change::Replace, target) => target.clone_from(new),
        (Change::Merge, target) => target.merge(new),
        (Change::Clear, Tree::Array(elements)) => elements.clear(),
        (Change::Clear, Tree::Object(members)) => members.clear(),
        (Change::Clear, Tree::Scalar(text)) if text.parse::<f64>().is_ok() => *text = "0".into(),
        (Change::Append, Tree::Array(elements)) => elements.push(new.clone()),
        (Change::Prepend, Tree::Array(elements)) => elements.insert(0, new.clone()),
        (Change::Pop(index), Tree::Array(all)) if !all.is_empty() => {
            all.remove(from_start(index, all.len()).min(all.len() - 1));
        }
        (Change::Trim(start, stop), Tree::Array(all)) => {
            let kept = from_start(start, all.len())..=from_start(stop, all.len());
            *all = kept.filter_map(|index| all.get(index).cloned()).collect();
        }
        (Change::Scalars, Tree::Scalar(text)) => match text.parse::<bool>() {
            Ok(value) => *text = (!value).to_string(),
            Err(_) if text.ends_with('"') => text.insert_str(text.len() - 1, "\\n"),
            Err(_) => {}
        },
        _ => {}
    }
}

fn change_text(document: &str, targets: Vec<Value<'_>>, change: Change, new: &str) -> Vec<u8> {
    let budget = &mut unlimited();
    let elements = Elements::parse([new.as_bytes()], budget).unwrap();
    let new = fragment(new);
    let mut edit = Edit::new(document.as_bytes());
    for &target in &targets {
        match (change, target.kind()) {
            (Change::Replace, _) => edit.replace(target, &new).unwrap(),
            (Change::Append, Type::Array) => _ = edit.insert(target, None, &elements),
            (Change::Prepend, Type::Array) => _ = edit.insert(target, Some(0), &elements),
            (Change::Pop(index), Type::Array) => _ = edit.pop(target, index),
            (Change::Trim(start, stop), Type::Array) => _ = edit.trim(target, start, stop),
            (Change::Scalars, Type::Boolean) => _ = edit.toggle(target),
            (Change::Scalars, Type::String) => edit.append_string(target, Value::root(br#""\n""#)),
            _ => {}
        }
    }
    match change {
        Change::Merge => edit.merge(targets, &new, budget).unwrap(),
        Change::Remove => _ = edit.remove(targets, budget).unwrap(),
        Change::Clear => _ = edit.clear(targets),
        _ => {}
    }
    edit.apply(budget).unwrap()
}

#[test]
fn paths_and_edits_agree_with_a_tree() {
    use Change::*;
    for seed in 0..5_000 {
        let random = &mut Random::new(seed);
        let mut tree = Tree::random(random, 4);
        let document = tree.text();
        assert_eq!(text_of(&normalize(document.as_bytes()).unwrap()), document);
        let mut text = "$".to_owned();
        let mut locations = vec![Location::new()];
        for _ in 0..random.below(3) {
            let step = *random.one_of(&STEPS);
            let is_recursive = random.once_in(2);
            text += &if is_recursive {
                format!("..{}", step.trim_start_matches('.'))
            } else {
                step.to_owned()
            };
            locations =
                locations.iter().flat_map(|it| tree.follow(it, step, is_recursive)).collect();
        }
        let targets = matches(&document, &text);
        let expected = Vec::from_iter(locations.iter().map(|it| tree.at(it).text()));
        let found = Vec::from_iter(targets.iter().map(|it| text_of(it.text())));
        assert_eq!(found, expected, "seed {seed}: {text} in {document}");

        let [first, second] = [(); 2].map(|()| i64::from(random.below(9)) - 4);
        let changes = [
            Replace,
            Merge,
            Remove,
            Clear,
            Append,
            Prepend,
            Pop(first),
            Trim(first, second),
            Scalars,
        ];
        let change = *random.one_of(&changes);
        let new = Tree::random(random, 2);
        // In this order, no change moves a value that has yet to change.
        for location in BTreeSet::from_iter(locations).iter().rev() {
            change_tree(&mut tree, location, change, &new);
        }
        tree.sweep();
        let result = change_text(&document, targets, change, &new.text());
        assert_eq!(text_of(&result), tree.text(), "seed {seed}: {change:?} {text} in {document}");
    }
}
