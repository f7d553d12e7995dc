//! Pure. Turns a search into lookups of single names, and a SCAN of the part of the ring in which
//! matching keys can lie.

use bytes::Bytes;
use resp::redis::{cursor_at, parse_cursor};
use resp::{Command, Value};
use ring::{KeyHash, Point, RingRange};

use super::error::{BrowseError, labeled_array, string};

pub(super) struct Search {
    hash: KeyHash,
    pattern: Vec<u8>,
    /// The names to look up directly. The pages of the scan leave them out.
    pub(super) names: Vec<Bytes>,
    pub(super) needs_scan: bool,
    /// The range that holds all matches.
    pub(super) scope: RingRange,
}

/// A page of a scan.
#[derive(Default)]
pub(super) struct Found {
    pub(super) names: Vec<Bytes>,
    /// Where the next page starts, unless this is the last.
    pub(super) next: Option<Point>,
}

impl Search {
    /// Searches for the names that consist of the literal `prefix` and a match of `pattern`.
    pub(super) fn new(hash: KeyHash, prefix: &[u8], pattern: &[u8]) -> Self {
        let mut literal = prefix.to_vec();
        let mut rest = pattern;
        let needs_scan = loop {
            match rest {
                [] => break false,
                [b'*' | b'?' | b'[', ..] => break true,
                [b'\\', byte, after @ ..] | [byte, after @ ..] => {
                    literal.push(*byte);
                    rest = after;
                }
            }
        };
        let scope = slot_of(hash, &literal).unwrap_or(RingRange::FULL);
        let mut names = Vec::new();
        // People paste names such as `App\User` or `/page?id[]=1` without escaping them.
        if !pattern.contains(&b'*') {
            names.push(Bytes::from([prefix, pattern].concat()));
        }
        if !needs_scan {
            names.push(Bytes::from(literal));
        }
        names.dedup();
        let escaped = prefix.iter().flat_map(|byte| [b'\\', *byte]);
        let pattern = escaped.chain(pattern.iter().copied()).collect();
        Self { hash, pattern, names, needs_scan, scope }
    }

    /// The command that lists about `count` keys, optionally of one type.
    pub(super) fn command(&self, from: Point, count: usize, kind: Option<&str>) -> Command {
        let cursor = cursor_at(from.0).to_string();
        let count = count.to_string();
        let mut args: Vec<&[u8]> = vec![b"SCAN", cursor.as_bytes(), b"COUNT", count.as_bytes()];
        if self.pattern != b"*" {
            args.extend([b"MATCH".as_slice(), self.pattern.as_slice()]);
        }
        if let Some(kind) = kind {
            args.extend(["TYPE", kind].map(str::as_bytes));
        }
        Command::new(&args)
    }

    /// Reads the reply to [`Self::command`].
    pub(super) fn parse(&self, reply: &Value) -> Result<Found, BrowseError> {
        let (cursor, keys) = labeled_array(reply)?;
        let next = Point(parse_cursor(cursor).ok_or(BrowseError::UnexpectedReply)?);
        let next = Some(next).filter(|it| *it != Point::MIN && self.scope.contains(*it));
        let mut names = Vec::new();
        for key in keys {
            let name = string(key)?;
            // Many keys of a slot share a cursor, and the next page has all that share its own.
            let cursor = cursor_at(self.hash.point(name).0);
            if next.is_none_or(|it| cursor_at(it.0) != cursor) && !self.names.contains(name) {
                names.push(name.clone());
            }
        }
        Ok(Found { names, next })
    }
}

/// The slot of all keys that start with `prefix`, if they have to share one.
pub(super) fn slot_of(hash: KeyHash, prefix: &[u8]) -> Option<RingRange> {
    let is_tagged = hash.tag(prefix).is_some();
    (is_tagged || hash.is_colocated()).then(|| hash.point(prefix).slot())
}

/// The fraction of `range` that lies before `next`. `None` stands for the end of the range.
pub(super) fn progress(range: RingRange, next: Option<Point>) -> f64 {
    let offset = |point: Point| point.0.saturating_sub(range.start().0) as f64;
    next.map_or(1.0, |next| offset(next) / offset(range.last()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn search(prefix: &str, pattern: &str) -> Search {
        let hash = KeyHash { hash_tags: ring::HashTags::On, ..KeyHash::default() };
        Search::new(hash, prefix.as_bytes(), pattern.as_bytes())
    }

    #[test]
    fn whatever_may_be_an_exact_name_is_looked_up() {
        for (pattern, names, needs_scan) in [
            ("a", vec!["*:a"], false),
            (r"a\*", vec!["*:a*"], false),
            (r"App\User", vec![r"*:App\User", "*:AppUser"], false),
            ("a[1]", vec!["*:a[1]"], true),
            ("a*", vec![], true),
        ] {
            let search = search("*:", pattern);
            assert_eq!(search.names, names, "{pattern}");
            assert_eq!(search.needs_scan, needs_scan, "{pattern}");
        }
    }

    #[test]
    fn only_a_literal_hash_tag_narrows_the_scan() {
        assert_eq!(search("a:{t", "}*").scope, Point::of(b"t").slot());
        for pattern in ["*{t}", "{t?}", "{}{t}*"] {
            assert_eq!(search("", pattern).scope, RingRange::FULL, "{pattern}");
        }
        assert_eq!(Search::new(KeyHash::default(), b"{t}", b"*").scope, RingRange::FULL);
    }

    #[test]
    fn keys_that_the_next_page_repeats_are_left_out() {
        let bulk = |text: &str| Value::Bulk(Some(Bytes::from(text.to_owned())));
        let cursor = bulk(&cursor_at(Point::of(b"b").0).to_string());
        let keys = Value::Array(Some(vec![bulk("a"), bulk("b")]));
        let found = search("", "*").parse(&Value::Array(Some(vec![cursor, keys]))).unwrap();
        assert_eq!(found.names, ["a"]);
    }
}
