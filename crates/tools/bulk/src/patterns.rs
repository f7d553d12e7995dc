//! Pure. Selects the keys that a restore or an import copies, by the patterns of `--only`.

use std::collections::BTreeSet;
use std::fmt;

use bytes::Bytes;
use resp::redis::Glob;

/// The number of keys that one SCAN asks for.
const SCAN_COUNT: &str = "1000";
/// The bytes that have a meaning in a glob pattern.
const SPECIAL: &[u8] = b"*?[\\";

/// Matching a key has exceeded the step limit of a glob.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("--only: the pattern takes too long to match; use a simpler one")]
pub struct SlowPattern;

/// Glob patterns, of which a key must match one. The default has none, and selects every key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyPatterns(BTreeSet<Bytes>);

impl KeyPatterns {
    /// Selects the keys that match one of the patterns, or all keys if none is given.
    pub fn new(patterns: impl IntoIterator<Item = impl Into<Bytes>>) -> Self {
        Self(patterns.into_iter().map(Into::into).collect())
    }

    /// The pattern for the keys that start with `prefix`.
    pub fn for_prefix(prefix: &[u8]) -> Vec<u8> {
        let escaped =
            |byte: &u8| SPECIAL.contains(byte).then_some(b'\\').into_iter().chain([*byte]);
        prefix.iter().flat_map(escaped).chain(*b"*").collect()
    }

    /// Whether this is the default.
    pub fn is_all(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a key is selected.
    pub fn matches(&self, key: &[u8]) -> Result<bool, SlowPattern> {
        for pattern in self.0.iter().filter(|it| key.starts_with(literal_start(it))) {
            // A glob's step limit applies to all its matches together, so each key gets a new one.
            if Glob::new(pattern).matches(key).map_err(|_| SlowPattern)? {
                return Ok(true);
            }
        }
        Ok(self.is_all())
    }

    /// Those of the keys that are selected.
    pub fn filter(&self, keys: Vec<Bytes>) -> Result<Vec<Bytes>, SlowPattern> {
        let selected = |key: Bytes| self.matches(&key).map(|it| it.then_some(key)).transpose();
        keys.into_iter().filter_map(selected).collect()
    }

    /// The words of a SCAN that returns at least the selected keys.
    pub fn scan_command(&self, cursor: Bytes) -> Vec<Bytes> {
        let mut words = vec!["SCAN".into(), cursor, "COUNT".into(), SCAN_COUNT.into()];
        words.extend(self.scan_pattern().into_iter().flat_map(|it| ["MATCH".into(), it.into()]));
        words
    }

    /// A MATCH for SCAN that returns at least the selected keys. It is only a prefix, because
    /// servers differ in the details of other patterns.
    pub fn scan_pattern(&self) -> Option<Vec<u8>> {
        let common = self
            .0
            .iter()
            .map(|it| literal_start(it))
            .reduce(|a, b| a.split_at(a.iter().zip(b).take_while(|(a, b)| a == b).count()).0);
        common.filter(|prefix| !prefix.is_empty()).map(Self::for_prefix)
    }

    /// The patterns, in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = &Bytes> {
        self.0.iter()
    }

    /// Each pattern by itself.
    pub fn each(&self) -> impl Iterator<Item = Self> {
        self.0.iter().map(|pattern| Self::new([pattern.clone()]))
    }
}

fn literal_start(pattern: &[u8]) -> &[u8] {
    pattern.split(|byte| SPECIAL.contains(byte)).next().unwrap_or_default()
}

/// The options that select these keys. Markers store this text, so only equal sets have equal
/// texts.
impl fmt::Display for KeyPatterns {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = self.0.iter().map(|it| format!("--only '{}'", it.escape_ascii()));
        f.write_str(&options.collect::<Vec<_>>().join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(text: &'static str) -> KeyPatterns {
        KeyPatterns::new(text.split_whitespace())
    }

    #[test]
    fn a_key_must_match_one_pattern_if_there_are_any() {
        let keys = || ["shop:1", "shop", "cart:a", "cart:ab", ""].map(Bytes::from).to_vec();
        assert_eq!(patterns("shop:* *t:?").filter(keys()).unwrap(), ["shop:1", "cart:a"]);
        assert_eq!(patterns("").filter(keys()).unwrap(), keys());
        let slow = KeyPatterns::new([format!("*[{}]", "b".repeat(4_096))]);
        assert_eq!(slow.matches(&[b'a'; 1 << 15]), Err(SlowPattern));
    }

    #[test]
    fn a_scan_asks_for_the_common_prefix() {
        let scan = |text| patterns(text).scan_pattern().map(|it| String::from_utf8(it).unwrap());
        assert_eq!(scan("shop:[ab]* shop:c").unwrap(), "shop:*");
        assert_eq!(scan(r"shop\* ship").unwrap(), "sh*");
        assert_eq!([scan(""), scan("a* b*"), scan("a* *a")], [None, None, None]);
    }

    #[test]
    fn a_prefix_is_taken_literally() {
        let only = KeyPatterns::new([KeyPatterns::for_prefix(br"a*[\?:")]);
        assert_eq!([br"a*[\?:1", br"ab[\?:1"].map(|it| only.matches(it).unwrap()), [true, false]);
    }

    #[test]
    fn the_text_is_escaped_and_does_not_depend_on_the_order() {
        assert_eq!(patterns("b' a\x1b b'").to_string(), r"--only 'a\x1b' --only 'b\''");
    }
}
