//! Pure. Compares live keys with a backup through read commands, and names those that differ.
//!
//! Each command asks only for what the backup has, so a key that has grown costs no more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bulk::{DatabaseMap, Write, escape_key};
use bytes::Bytes;
use rdb::{Entry, StreamItem, Value};
use resp::{Command, Value as Reply};

use crate::layout::BackupId;

/// Each warning names this many keys.
const MAX_NAMED_KEYS: usize = 50;
/// A shard serves nobody else while it looks up the elements of one command.
const MAX_PROBED_ELEMENTS: usize = 256;
/// Of a longer string, only the length and this prefix are compared, and of a document the type.
const MAX_PROBED_STRING_BYTES: usize = 4 << 20;

/// A whole key of a backup, or a part of one.
#[derive(Clone, Copy)]
pub(super) struct Piece<'a> {
    pub(super) entry: &'a Entry,
    /// The number of elements in the earlier parts.
    offset: u64,
    pub(super) is_last: bool,
}

/// The reply of a key that equals the backup's.
pub(super) enum Expected {
    Count(u64),
    /// All strings in the reply, however it nests them.
    Strings(Vec<Bytes>),
    Scores(Vec<f64>),
    AllMembers,
}

impl<'a> Piece<'a> {
    pub(super) fn of(write: &'a Write) -> Option<Self> {
        match write {
            Write::Insert(entry) | Write::Replace(entry) | Write::Reset(entry) => {
                Some(Self { entry, offset: 0, is_last: true })
            }
            Write::Part { part, .. } => {
                Some(Self { entry: &part.entry, offset: part.offset, is_last: part.is_last })
            }
            Write::Delete { .. } | Write::Script(_) => None,
        }
    }

    /// Whether this is still alive at a Unix time in milliseconds.
    pub(super) fn outlasts(self, end_ms: u64) -> bool {
        self.entry.end_ms().is_none_or(|expiry_ms| expiry_ms > end_ms)
    }

    /// The commands that compare what outlasts `end_ms`, apart from TTLs and consumer groups.
    pub(super) fn probes(self, end_ms: u64) -> Vec<(Command, Expected)> {
        let mut probes = Vec::new();
        if !self.outlasts(end_ms) {
            return probes;
        }
        let mut ask = |name: &str, args: Vec<Bytes>, expected: Expected| {
            let head = [name.as_bytes(), &self.entry.key[..]];
            let words = Vec::from_iter(head.into_iter().chain(args.iter().map(|it| &it[..])));
            probes.push((Command::new(&words), expected));
        };
        match &self.entry.value {
            Value::String(string) => {
                if string.is_empty() || string.len() > MAX_PROBED_STRING_BYTES {
                    ask("STRLEN", Vec::new(), Expected::Count(string.len() as u64));
                }
                // The end is inclusive, so a longer string returns one byte more.
                let last = string.len().min(MAX_PROBED_STRING_BYTES);
                let prefix = string.slice(..string.len().min(last + 1));
                ask("GETRANGE", vec![text(0), text(last)], Expected::Strings(vec![prefix]));
            }
            Value::Hash(fields) => {
                for fields in fields.chunks(MAX_PROBED_ELEMENTS) {
                    let (names, values) = fields.iter().cloned().unzip();
                    ask("HMGET", names, Expected::Strings(values));
                }
            }
            Value::ExpiringHash(fields) => {
                let lasting = fields.iter().filter(|it| it.expiry_ms.is_none_or(|ms| ms > end_ms));
                for fields in Vec::from_iter(lasting).chunks(MAX_PROBED_ELEMENTS) {
                    let pairs = fields.iter().map(|it| (it.name.clone(), it.value.clone()));
                    let (names, values) = pairs.unzip();
                    ask("HMGET", names, Expected::Strings(values));
                }
            }
            Value::List(elements) => {
                let mut start = self.offset;
                for elements in elements.chunks(MAX_PROBED_ELEMENTS) {
                    let end = start.saturating_add(elements.len() as u64);
                    let range = vec![text(start), text(end - 1)];
                    ask("LRANGE", range, Expected::Strings(elements.to_vec()));
                    start = end;
                }
            }
            Value::Set(members) => {
                for members in members.chunks(MAX_PROBED_ELEMENTS) {
                    ask("SMISMEMBER", members.to_vec(), Expected::AllMembers);
                }
            }
            Value::SortedSet(members) => {
                for members in members.chunks(MAX_PROBED_ELEMENTS) {
                    let (names, scores) = members.iter().cloned().unzip();
                    ask("ZMSCORE", names, Expected::Scores(scores));
                }
            }
            Value::Stream(items) => {
                for (range, strings) in items.chunks(MAX_PROBED_ELEMENTS).filter_map(stream_range) {
                    ask("XRANGE", range, Expected::Strings(strings));
                }
                // The metadata follows the last entry.
                let end = items.iter().position(|it| matches!(it, StreamItem::Metadata { .. }));
                if let Some(length) = end.map(|end| self.offset.saturating_add(end as u64)) {
                    ask("XLEN", Vec::new(), Expected::Count(length));
                }
            }
            Value::Json(_) => probes.push(self.document_probe()),
        }
        probes.extend(self.length_probe());
        probes
    }

    /// Tells a key that is missing from one that has another value.
    pub(super) fn existence_probe(self) -> (Command, Expected) {
        (Command::new(&[&b"EXISTS"[..], &self.entry.key[..]]), Expected::Count(1))
    }

    /// Compares a document. Unlike JSON.GET, DUMP works while the JSON commands are turned off.
    fn document_probe(self) -> (Command, Expected) {
        let Entry { key, value, .. } = self.entry;
        let is_short = value.n_bytes() <= MAX_PROBED_STRING_BYTES;
        let (name, reply) = match is_short.then(|| rdb::payload::encode(value)) {
            Some(Ok(payload)) => ("DUMP", payload),
            _ => ("TYPE", text(value.data_type().name())),
        };
        (Command::new(&[name.as_bytes(), &key[..]]), Expected::Strings(vec![reply]))
    }

    /// Compares the length of a collection that ends here, if its elements do not expire.
    fn length_probe(self) -> Option<(Command, Expected)> {
        let name = match &self.entry.value {
            Value::String(_) | Value::ExpiringHash(_) | Value::Stream(_) => return None,
            value => value.data_type().length_command()?,
        };
        let length = self.offset.saturating_add(self.entry.value.n_elements() as u64);
        let command = Command::new(&[name.as_bytes(), &self.entry.key[..]]);
        self.is_last.then_some((command, Expected::Count(length)))
    }
}

fn text(value: impl std::fmt::Display) -> Bytes {
    Bytes::from(value.to_string())
}

/// The arguments of an XRANGE for the entries among `items`, and the strings of its reply.
fn stream_range(items: &[StreamItem]) -> Option<(Vec<Bytes>, Vec<Bytes>)> {
    let mut ids = Vec::new();
    let mut strings = Vec::new();
    for item in items {
        if let StreamItem::Entry { id, fields } = item {
            ids.push(*id);
            strings.push(text(id));
            strings.extend(fields.iter().flat_map(|(name, value)| [name.clone(), value.clone()]));
        }
    }
    Some((vec![text(ids.first()?), text(ids.last()?), text("COUNT"), text(ids.len())], strings))
}

impl Expected {
    pub(super) fn matches(&self, reply: &Reply) -> bool {
        match self {
            Self::Count(count) => reply.as_integer() == i64::try_from(*count).ok(),
            Self::Strings(strings) => leaves(reply).into_iter().eq(strings.iter().map(Some)),
            Self::Scores(scores) => {
                let found = leaves(reply).into_iter().map(parse_score);
                found.eq(scores.iter().copied().map(Some))
            }
            Self::AllMembers => {
                reply.as_slice().is_some_and(|all| all.iter().all(|it| it.as_integer() == Some(1)))
            }
        }
    }
}

/// The strings of a reply in order, with `None` for anything else, such as an error.
fn leaves(reply: &Reply) -> Vec<Option<&Bytes>> {
    match reply.as_slice() {
        Some(elements) => elements.iter().flat_map(leaves).collect(),
        None => vec![reply.as_bytes()],
    }
}

fn parse_score(string: Option<&Bytes>) -> Option<f64> {
    std::str::from_utf8(string?).ok()?.parse().ok()
}

/// How a live key compares with a piece. Of the findings for its pieces, the greatest counts.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    #[default]
    Equal,
    Changed,
    Missing,
}

/// The keys that differ from a backup.
#[derive(Default)]
pub(super) struct Differences {
    changed: KeyList,
    missing: KeyList,
    /// For each key with further parts, its size and its finding so far.
    unfinished: BTreeMap<(u32, Vec<u8>), (usize, Finding)>,
}

impl Differences {
    /// Records the result for a piece. Those of one key must come in order.
    pub(super) fn add(&mut self, piece: Piece<'_>, finding: Finding) {
        let Entry { database, key, value, .. } = piece.entry;
        let name = (*database, key.to_vec());
        let earlier = self.unfinished.remove(&name).unwrap_or_default();
        let n_bytes = earlier.0.saturating_add(value.n_bytes());
        let finding = finding.max(earlier.1);
        if !piece.is_last {
            self.unfinished.insert(name, (n_bytes, finding));
            return;
        }
        match finding {
            Finding::Equal => {}
            Finding::Changed => self.changed.add(n_bytes, piece.entry),
            Finding::Missing => self.missing.add(n_bytes, piece.entry),
        }
    }

    /// Names the changed and the missing keys, and the ways to get their old values.
    pub(super) fn warnings(&self, id: BackupId, databases: &DatabaseMap) -> Vec<String> {
        let changed = self.changed.describe().and_then(|(target, names)| {
            let source = databases.source(target)?;
            Some(format!(
                "these keys differ from the backup and were left as they are, largest first: \
                 {names}; to get an old value, restore it into an empty database N with --id {id} \
                 --db {source}:N --only KEY; --overwrite would discard what clients have written"
            ))
        });
        let missing = self.missing.describe().and_then(|(target, names)| {
            let source = databases.source(target)?;
            Some(format!(
                "these keys are missing from the cluster, largest first: {names}; clients may \
                 have deleted them; to get one back, restore it with --id {id} --db \
                 {source}:{target} --only KEY"
            ))
        });
        changed.into_iter().chain(missing).collect()
    }
}

/// Counts keys, and keeps the names of the largest.
#[derive(Default)]
struct KeyList {
    count: u64,
    /// The size in the backup, the database and the escaped name.
    largest: BTreeSet<(Reverse<usize>, u32, String)>,
}

impl KeyList {
    fn add(&mut self, n_bytes: usize, entry: &Entry) {
        self.count += 1;
        self.largest.insert((Reverse(n_bytes), entry.database, escape_key(&entry.key)));
        if self.largest.len() > MAX_NAMED_KEYS {
            self.largest.pop_last();
        }
    }

    /// The database of the largest key and the list as text, unless it is empty.
    fn describe(&self) -> Option<(u32, String)> {
        let names = self.largest.iter().map(|(_, database, key)| format!("{key} (db {database})"));
        let names = Vec::from_iter(names).join(", ");
        let rest = match self.count - self.largest.len() as u64 {
            0 => String::new(),
            n_unnamed => format!(" and {n_unnamed} more"),
        };
        Some((self.largest.first()?.1, format!("{names}{rest}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, n_bytes: usize) -> Entry {
        let value = Value::String(vec![0; n_bytes].into());
        Entry { database: 0, key: text(key), expiry_ms: None, value }
    }

    #[test]
    fn the_largest_keys_are_named_once_and_the_others_are_counted() {
        let id = BackupId::new(1, 1).unwrap();
        let mut differences = Differences::default();
        let equal = entry("equal", 999);
        differences.add(Piece { entry: &equal, offset: 0, is_last: true }, Finding::Equal);
        assert!(differences.warnings(id, &DatabaseMap::default()).is_empty());

        let part = entry("parts", MAX_NAMED_KEYS - 1);
        differences.add(Piece { entry: &part, offset: 0, is_last: false }, Finding::Changed);
        for size in 1..=MAX_NAMED_KEYS {
            let entry = entry(&format!("k{size}"), size);
            differences.add(Piece { entry: &entry, offset: 0, is_last: true }, Finding::Changed);
        }
        differences.add(Piece { entry: &part, offset: 1, is_last: true }, Finding::Equal);
        let warning = differences.warnings(id, &DatabaseMap::default()).remove(0);
        assert!(warning.contains(r#"first: "parts" (db 0), "k50""#), "{warning}");
        assert!(warning.contains(r#""k2" (db 0) and 1 more"#), "{warning}");
    }

    #[test]
    fn a_missing_key_is_not_said_to_differ() {
        let mut differences = Differences::default();
        for (name, finding) in [("changed", Finding::Changed), ("deleted", Finding::Missing)] {
            let entry = entry(name, 1);
            differences.add(Piece { entry: &entry, offset: 0, is_last: false }, finding);
            differences.add(Piece { entry: &entry, offset: 1, is_last: true }, Finding::Changed);
        }
        let warnings = differences.warnings(BackupId::new(1, 1).unwrap(), &DatabaseMap::default());
        assert!(warnings[0].contains(r#"as they are, largest first: "changed" (db 0);"#));
        assert!(warnings[1].contains(r#"are missing from the cluster, largest first: "deleted""#));
    }

    #[test]
    fn a_long_string_is_compared_by_its_length_and_a_prefix() {
        let entry = entry("long", 2 * MAX_PROBED_STRING_BYTES);
        let probes = Piece { entry: &entry, offset: 0, is_last: true }.probes(0);
        let prefix = Bytes::from(vec![0; MAX_PROBED_STRING_BYTES + 1]);
        assert!(probes[0].1.matches(&Reply::Integer(2 * MAX_PROBED_STRING_BYTES as i64)));
        assert!(probes[1].1.matches(&Reply::Bulk(Some(prefix))));
    }
}
