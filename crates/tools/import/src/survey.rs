//! Pure. The plan that a check prints: the source's prefixes, users and settings.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::AddAssign;

use bulk::KeyPatterns;
use resp::commands::{RuleError, Rules, RulesBuilder};
use serde::Serialize;

/// A prefix ends with the first of these after the key's first byte.
const SEPARATORS: &[u8] = b":/|.";
const MAX_PREFIX_BYTES: usize = 64;
/// Beyond this many prefixes, the half with the fewest keys is forgotten.
const MAX_COUNTED_PREFIXES: usize = 10_000;
const MAX_LISTED_PREFIXES: usize = 50;
/// How many users a plan lists.
pub(crate) const MAX_USERS: usize = 1_000;
/// How many key patterns it lists for each.
const MAX_USER_PATTERNS: usize = 16;
/// A longer name or key pattern of a user is shortened.
const MAX_WORD_BYTES: usize = 128;

/// What it takes to move a source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Survey {
    /// The prefixes with the most bytes, in descending order.
    pub prefixes: Vec<Prefix>,
    /// The keys without a listed prefix.
    pub others: Size,
    /// False if there were too many prefixes to count, so that `others` may include some keys of
    /// the listed ones.
    pub is_exact: bool,
    /// The enabled users, unless the source does not reveal them.
    pub users: Option<Vec<User>>,
    /// The settings in which the cluster differs from the source.
    pub settings: Vec<DifferentSetting>,
}

/// The size of some keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Size {
    /// The bytes of their names and values, without any overhead or compression.
    pub bytes: u64,
    /// Their number.
    pub keys: u64,
}

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.keys = self.keys.saturating_add(other.keys);
    }
}

/// The keys of a database that start alike.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Prefix {
    /// The source's database.
    pub database: u32,
    /// The value of `--only` that selects them. It has only letters, digits and printable ASCII.
    pub pattern: String,
    /// Their size.
    #[serde(flatten)]
    pub size: Size,
}

/// A setting of the source that the cluster does not have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DifferentSetting {
    /// The setting's name.
    pub name: &'static str,
    /// The option or the command that gives the cluster the behavior of the source.
    pub remedy: String,
    /// Whether an import applies the remedy itself.
    pub is_adopted: bool,
}

/// A user of the source. Its texts are escaped to printable ASCII, and never have a password or a
/// hash.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct User {
    /// The user's name.
    pub name: String,
    /// Its first key patterns and Valkey's roles, as rules such as `~shop:*`, followed by `...` if
    /// there are more.
    pub keys: Vec<String>,
    /// The kinds of rule that it has and a users file refuses, which can be `nopass`.
    pub refused: Vec<&'static str>,
    /// Whether this is the default user, and may do everything.
    #[serde(skip)]
    pub(crate) is_plain_default: bool,
}

/// Whether a rule of ACL LIST is a flag or the hash of a password.
pub(crate) fn is_login_rule(rule: &[u8]) -> bool {
    matches!(rule, [b'#', ..] | b"on" | b"off" | b"nopass")
}

/// The rights that the rules of a line of ACL LIST give. Returns `None` if ringkv refuses them, or
/// they depend on Valkey's roles.
pub(crate) fn parse_rules(words: &[&[u8]]) -> Option<Rules> {
    let mut rules = RulesBuilder::default();
    for word in words.iter().filter(|word| !is_login_rule(word)) {
        // A rule for a command that ringkv does not know has no effect.
        let applied = rules.apply(str::from_utf8(word).ok()?);
        matches!(applied, Ok(()) | Err(RuleError::UnknownName(_))).then_some(())?;
    }
    rules.finish().ok()
}

impl User {
    /// Parses a line of ACL LIST. Returns `None` for a disabled user.
    pub(crate) fn parse(line: &[u8]) -> Option<Self> {
        let words: Vec<&[u8]> = line.split(|byte| *byte == b' ').collect();
        let [_, name, rules @ ..] = &words[..] else { return None };
        let has = |rule: &str| rules.contains(&rule.as_bytes());
        let patterns = rules.iter().map(|it| it.strip_prefix(b"(").unwrap_or(it));
        let mut patterns =
            patterns.filter(|it| matches!(it, [b'~' | b'%', ..]) || it.starts_with(b"role="));
        let mut keys = Vec::from_iter(patterns.by_ref().take(MAX_USER_PATTERNS).map(text));
        keys.extend(patterns.next().map(|_| "...".to_owned()));
        let is_exposed = has("nopass") && parse_rules(rules).is_none_or(|it| it.have_access());
        let may_do_all = has("~*") && has("+@all") && !rules.iter().any(|it| it.starts_with(b"-"));
        has("on").then(|| Self {
            name: text(name),
            keys,
            refused: Vec::from_iter(is_exposed.then_some("nopass")),
            is_plain_default: *name == b"default" && may_do_all,
        })
    }
}

fn text(word: &[u8]) -> String {
    match word.split_at_checked(MAX_WORD_BYTES) {
        Some((start, [_, ..])) => format!("{}...", start.escape_ascii()),
        _ => word.escape_ascii().to_string(),
    }
}

/// Adds up keys by database and prefix, in bounded memory.
#[derive(Debug, Default)]
pub(crate) struct Prefixes {
    counted: BTreeMap<(u32, String), Size>,
    others: Size,
    has_forgotten: bool,
}

impl Prefixes {
    /// Counts a key whose value has `n_bytes`.
    pub(crate) fn add(&mut self, database: u32, key: &[u8], n_bytes: usize) {
        let size = Size { keys: 1, bytes: key.len().saturating_add(n_bytes) as u64 };
        match prefix_of(key) {
            Some(prefix) => *self.counted.entry((database, prefix.to_owned())).or_default() += size,
            None => self.others += size,
        }
        if self.counted.len() > MAX_COUNTED_PREFIXES {
            self.has_forgotten = true;
            self.counted = self.take_largest(MAX_COUNTED_PREFIXES / 2, |it| it.keys).collect();
        }
    }

    /// Adds the prefixes to a plan.
    pub(crate) fn complete(mut self, survey: Survey) -> Survey {
        let largest = self.take_largest(MAX_LISTED_PREFIXES, |it| it.bytes);
        let prefixes = Vec::from_iter(largest.map(|((database, prefix), size)| {
            let pattern = KeyPatterns::for_prefix(prefix.as_bytes());
            Prefix { database, pattern: String::from_utf8_lossy(&pattern).into_owned(), size }
        }));
        Survey { prefixes, others: self.others, is_exact: !self.has_forgotten, ..survey }
    }

    /// Removes all prefixes. Returns the `count` largest, and adds the rest to the others.
    fn take_largest(
        &mut self,
        count: usize,
        measure: fn(&Size) -> u64,
    ) -> std::vec::IntoIter<((u32, String), Size)> {
        let mut all = Vec::from_iter(std::mem::take(&mut self.counted));
        all.sort_by_key(|(_, size)| Reverse((measure(size), *size)));
        all.drain(count.min(all.len())..).for_each(|(_, size)| self.others += size);
        all.into_iter()
    }
}

/// The prefix of a key, if it has one that can be shown and typed.
fn prefix_of(key: &[u8]) -> Option<&str> {
    let mut start = key.iter().enumerate().take(MAX_PREFIX_BYTES).skip(1);
    let (last, _) = start.find(|(_, byte)| SEPARATORS.contains(byte))?;
    let is_printable = |it: char| it == ' ' || it.is_ascii_graphic() || it.is_alphanumeric();
    str::from_utf8(key.get(..=last)?).ok().filter(|it| it.chars().all(is_printable))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_short_and_printable() {
        let longest = "x".repeat(MAX_PREFIX_BYTES - 1) + ":";
        for (key, expected) in [
            ("shop:cart:1", Some("shop:")),
            (":1:django", Some(":1:")),
            ("café/1", Some("café/")),
            (&longest, Some(&longest)),
            (&format!("x{longest}"), None),
            ("plain", None),
            ("a\x1b[2J:1", None),
            ("a\u{202e}:1", None),
        ] {
            assert_eq!(prefix_of(key.as_bytes()), expected, "{key:?}");
        }
    }

    #[test]
    fn large_prefixes_are_found_among_any_number_of_small_ones() {
        let mut prefixes = Prefixes::default();
        let n_small = 3 * MAX_COUNTED_PREFIXES as u64;
        prefixes.add(1, b"big*:1", 1 << 20);
        for number in 0..n_small {
            prefixes.add(0, format!("{number}:x").as_bytes(), 0);
            assert!(prefixes.counted.len() <= MAX_COUNTED_PREFIXES);
        }
        (0..100).for_each(|_| prefixes.add(0, b"late:1", 4));
        let survey = prefixes.complete(Survey::default());
        let largest = survey.prefixes.iter().map(|it| (it.database, &*it.pattern, it.size.bytes));
        assert!(largest.take(2).eq([(1, r"big\*:*", (1 << 20) + 6), (0, "late:*", 1_000)]));
        assert_eq!((survey.prefixes.len(), survey.is_exact), (MAX_LISTED_PREFIXES, false));
        let n_listed: u64 = survey.prefixes.iter().map(|it| it.size.keys).sum();
        assert_eq!(n_listed + survey.others.keys, n_small + 101);
    }

    #[test]
    fn a_user_has_no_secret_and_is_escaped_and_bounded() {
        let user = User::parse(b"user a\x1b on nopass #5e88 ~a:* %R~b\xff +@all (~c +get)");
        let expected = r#"{"name":"a\\x1b","keys":["~a:*","%R~b\\xff","~c"],"refused":["nopass"]}"#;
        assert_eq!(serde_json::to_string(&user).unwrap(), expected);
        assert!(User::parse(b"user health on nopass -@all +ping").unwrap().refused.is_empty());
        assert_eq!(User::parse(b"user old off ~* +@all"), None);
        let long = format!(" ~{}", "x".repeat(MAX_WORD_BYTES)).repeat(2 * MAX_USER_PATTERNS);
        let keys = User::parse(format!("user a on{long}").as_bytes()).unwrap().keys;
        assert_eq!((keys.len(), keys[0].len()), (MAX_USER_PATTERNS + 1, MAX_WORD_BYTES + 3));
    }
}
