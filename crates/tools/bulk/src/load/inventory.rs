//! Pure. Sums up the selected contents of a source, so that a load can refuse before its first
//! write, and compare after its last.

use std::collections::BTreeMap;

use rdb::{Entry, Item, StreamItem, Value};
use ring::DatabaseSet;

use crate::{Digest, Error, Libraries, escape_key};

/// The selected contents, by their databases in the cluster.
#[derive(Debug, Default)]
pub struct Inventory {
    /// The number of keys.
    pub keys: u64,
    /// The function libraries.
    pub libraries: Libraries,
    /// Each N for which a key in database 0 starts with `{N}`. That is where an application that
    /// has found a cluster keeps its database N.
    pub emulated: DatabaseSet,
    /// The size of the keys and values in each database that gets any.
    pub(super) bytes: BTreeMap<u8, u64>,
    /// The size of the largest string or element, and its key as messages show it.
    pub(super) largest: (u64, String),
    /// The start of the digests in Unix milliseconds, if they are needed.
    pub(super) start_ms: Option<u64>,
    pub(super) digests: BTreeMap<u8, Digest>,
    /// The parts so far of each collection. They count only if a source completes it.
    staged: BTreeMap<(u8, Vec<u8>), Digest>,
}

impl Inventory {
    pub(super) fn new(start_ms: Option<u64>) -> Self {
        Self { start_ms, ..Self::default() }
    }

    pub(super) fn add(&mut self, item: &Item) -> Result<(), Error> {
        let (entry, is_last) = match item {
            Item::Entry(entry) => (entry, true),
            Item::Part(part) => (&part.entry, part.is_last),
            Item::Library(source) => return self.libraries.add(source),
            Item::Script(_) | Item::Skipped(_) => return Ok(()),
        };
        let database = u8::try_from(entry.database).unwrap_or(u8::MAX);
        self.keys += u64::from(is_last);
        *self.bytes.entry(database).or_default() += size(entry);
        let largest = largest_value(&entry.value) as u64;
        if largest > self.largest.0 {
            self.largest = (largest, escape_key(&entry.key));
        }
        if database == 0 {
            self.emulated = self.emulated | emulated_database(&entry.key).into_iter().collect();
        }
        let Some(start_ms) = self.start_ms else { return Ok(()) };
        let digest = self.digests.entry(database).or_insert_with(|| Digest::new(start_ms));
        let Item::Part(part) = item else {
            digest.add(entry);
            return Ok(());
        };
        let name = (database, entry.key.to_vec());
        let mut staged = self.staged.remove(&name).unwrap_or_else(|| Digest::new(start_ms));
        staged.add_part(part);
        if is_last {
            digest.merge(&staged);
        } else {
            self.staged.insert(name, staged);
        }
        Ok(())
    }

    /// The databases that get keys.
    pub fn databases(&self) -> DatabaseSet {
        DatabaseSet::ALL.iter().filter(|it| self.bytes.contains_key(it)).collect()
    }
}

/// Approximately what a key, or a part of one, adds to its database, in bytes.
pub(super) fn size(entry: &Entry) -> u64 {
    let n_value_bytes = match &entry.value {
        Value::String(value) => commands::stored_string_bytes(value),
        other => other.n_bytes(),
    };
    (entry.key.len() + n_value_bytes) as u64
}

fn emulated_database(key: &[u8]) -> Option<u8> {
    let tag = key.strip_prefix(b"{")?.split(|byte| *byte == b'}').next()?;
    std::str::from_utf8(tag).ok()?.parse().ok().filter(|it| *it < DatabaseSet::CAPACITY)
}

fn largest_value(value: &Value) -> usize {
    let of_fields = |fields: &[(bytes::Bytes, bytes::Bytes)]| {
        fields.iter().map(|(name, value)| name.len().max(value.len())).max()
    };
    let largest = match value {
        Value::String(text) | Value::Json(text) => Some(text.len()),
        Value::Hash(fields) => of_fields(fields),
        Value::ExpiringHash(fields) => {
            fields.iter().map(|it| it.name.len().max(it.value.len())).max()
        }
        Value::List(elements) | Value::Set(elements) => {
            elements.iter().map(bytes::Bytes::len).max()
        }
        Value::SortedSet(members) => members.iter().map(|(member, _)| member.len()).max(),
        Value::Stream(items) => {
            let of_item = |item: &StreamItem| match item {
                StreamItem::Entry { fields, .. } => of_fields(fields),
                _ => None,
            };
            items.iter().filter_map(of_item).max()
        }
    };
    largest.unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_element_counts_and_only_database_0_emulates_others() {
        let mut inventory = Inventory::default();
        for (database, key, value) in [
            (0, "{3}setting", Value::String("12345".into())),
            (0, "{16}list", Value::List(vec!["1234".into(); 9])),
            (2, "{4}hash", Value::Hash(vec![("f".into(), "123456".into())])),
        ] {
            let entry = Entry { database, key: key.into(), expiry_ms: None, value };
            inventory.add(&Item::Entry(entry)).unwrap();
        }
        assert_eq!(inventory.largest, (6, r#""{4}hash""#.to_owned()));
        assert!(inventory.databases().iter().eq([0, 2]));
        assert!(inventory.emulated.iter().eq([3]));
    }

    #[test]
    fn only_complete_collections_are_compared() {
        let mut inventory = Inventory::new(Some(0));
        for (key, offset, is_last) in [("cut", 0, false), ("whole", 0, false), ("whole", 1, true)] {
            let value = Value::List(vec!["v".into()]);
            let entry = Entry { database: 3, key: key.into(), expiry_ms: None, value };
            inventory.add(&Item::Part(rdb::Part { entry, offset, is_last })).unwrap();
        }
        let (mut expected, value) = (Digest::new(0), Value::List(vec!["v".into(); 2]));
        expected.add(&Entry { database: 3, key: "whole".into(), expiry_ms: None, value });
        assert_eq!(inventory.digests.get(&3).unwrap().checksum(0), expected.checksum(0));
    }
}
