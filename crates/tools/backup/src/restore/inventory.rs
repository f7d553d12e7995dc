//! Pure. Sums up the keys that a restore selects, so that it can refuse before its first write.

use std::collections::BTreeMap;

use bulk::escape_key;
use rdb::{Entry, StreamItem, Value};
use ring::DatabaseSet;

/// The selected keys, by their databases in the cluster.
#[derive(Default)]
pub(super) struct Inventory {
    /// The size of the keys and values in each database that gets any.
    pub(super) bytes: BTreeMap<u8, u64>,
    /// The size of the largest string or element, and its key as messages show it.
    pub(super) largest: (u64, String),
    /// Each N for which a key in database 0 starts with `{N}`. That is where an application that
    /// has found a cluster keeps its database N.
    pub(super) emulated: DatabaseSet,
}

impl Inventory {
    /// Counts a key, or a part of one.
    pub(super) fn add(&mut self, entry: &Entry) {
        let database = u8::try_from(entry.database).unwrap_or(u8::MAX);
        *self.bytes.entry(database).or_default() += size(entry);
        let largest = largest_value(&entry.value) as u64;
        if largest > self.largest.0 {
            self.largest = (largest, escape_key(&entry.key));
        }
        if database == 0 {
            self.emulated = self.emulated | emulated_database(&entry.key).into_iter().collect();
        }
    }

    /// The databases that get keys.
    pub(super) fn databases(&self) -> DatabaseSet {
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
            inventory.add(&Entry { database, key: key.into(), expiry_ms: None, value });
        }
        assert_eq!(inventory.largest, (6, r#""{4}hash""#.to_owned()));
        assert!(inventory.databases().iter().eq([0, 2]));
        assert!(inventory.emulated.iter().eq([3]));
    }
}
