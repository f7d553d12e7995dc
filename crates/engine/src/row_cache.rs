//! Shell. Values that were read from tables, each with the table that it came from.
//!
//! Records lie in the order of their hashes, so the neighbours of a key that is often read are of
//! no interest, and a cache of blocks holds mostly those. A table never changes, so a row is never
//! wrong: a read passes it over where a newer table has the key, or its own table is gone.

use std::hash::RandomState;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf as _, Bytes};
use lsm_tree::TableId;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use super::Table;

/// What a row takes beside its key and value, about: its places in the cache, and two allocations.
const ROW_BYTES: u64 = 200;
/// A longer value is most of its block, and would push many rows out.
const MAX_VALUE_BYTES: usize = 16 << 10;
/// Of a usual row. By that it is known how many evicted keys to remember.
const USUAL_BYTES: u64 = 1_024;
/// A full cache takes one of so many new keys. One that is often read soon has its turn, and reads
/// of far more keys than fit seldom pay for an eviction.
const ADMISSION: u64 = 16;

/// A key that is looked for in a tree.
#[derive(Clone, Copy)]
pub(super) struct Lookup<'a> {
    tree: Table,
    pub(super) key: &'a [u8],
    /// As the filters of tables take it.
    pub(super) hash: u64,
}

impl<'a> Lookup<'a> {
    pub(super) fn new(tree: Table, key: &'a [u8]) -> Self {
        Self { tree, key, hash: Filter::get_hash(key) }
    }

    const fn place(self) -> Place {
        (self.tree as u8, self.hash)
    }
}

/// See the module.
pub(super) struct RowCache {
    rows: Cache<Place, Row, ByBytes, RandomState>,
    /// New keys that found it full.
    n_candidates: AtomicU64,
}

/// The tree, and the hash of the key.
type Place = (u8, u64);

#[derive(Clone)]
struct Row {
    source: TableId,
    n_key_bytes: usize,
    /// The key, then the value.
    bytes: Bytes,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<Place, Row> for ByBytes {
    fn weight(&self, _: &Place, row: &Row) -> u64 {
        ROW_BYTES + row.bytes.len() as u64
    }
}

impl RowCache {
    pub(super) fn new(max_bytes: u64) -> Self {
        let options = OptionsBuilder::new()
            .weight_capacity(max_bytes)
            .estimated_items_capacity(usize::try_from(max_bytes / USUAL_BYTES).unwrap_or(0))
            // Nearly all reads are the data thread's.
            .shards(1)
            .build()
            .expect("both capacities are given");
        let (hasher, lifecycle) = (RandomState::new(), DefaultLifecycle::default());
        let rows = Cache::with_options(options, ByBytes, hasher, lifecycle);
        Self { rows, n_candidates: AtomicU64::new(0) }
    }

    /// A table that has the key, and the value there.
    pub(super) fn get(&self, lookup: Lookup<'_>) -> Option<(TableId, Bytes)> {
        let Row { source, n_key_bytes, mut bytes } = self.rows.get(&lookup.place())?;
        (bytes.get(..n_key_bytes) == Some(lookup.key)).then(|| {
            bytes.advance(n_key_bytes);
            (source, bytes)
        })
    }

    /// May keep what was found in a table. Answers a copy: a part of a block keeps all of it.
    pub(super) fn offer(&self, lookup: Lookup<'_>, source: TableId, value: &[u8]) -> Bytes {
        let n_key_bytes = lookup.key.len();
        if value.len() > MAX_VALUE_BYTES || !self.admits(lookup, n_key_bytes + value.len()) {
            return Bytes::copy_from_slice(value);
        }
        let bytes = Bytes::from([lookup.key, value].concat());
        let value = bytes.slice(n_key_bytes..);
        self.rows.insert(lookup.place(), Row { source, n_key_bytes, bytes });
        value
    }

    fn admits(&self, lookup: Lookup<'_>, n_bytes: usize) -> bool {
        self.rows.weight() + ROW_BYTES + n_bytes as u64 <= self.rows.capacity()
            || self.rows.contains_key(&lookup.place())
            || self.n_candidates.fetch_add(1, Ordering::Relaxed).is_multiple_of(ADMISSION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: u64 = 64 << 10;

    fn record(key: &[u8]) -> Lookup<'_> {
        Lookup::new(Table::Records, key)
    }

    #[test]
    fn a_row_is_found_by_its_own_key_and_tree_alone() {
        let (cache, key) = (RowCache::new(MAX_BYTES), record(b"key"));
        assert_eq!(cache.offer(key, 7, b"value"), "value");
        assert_eq!(cache.get(key), Some((7, "value".into())));
        assert_eq!(cache.get(Lookup::new(Table::Heads, b"key")), None);
        for same_hash in ["ke", "kez", "keyv"] {
            assert_eq!(cache.get(Lookup { key: same_hash.as_bytes(), ..key }), None, "{same_hash}");
        }
    }

    #[test]
    fn a_long_value_is_not_kept() {
        for (n_bytes, is_kept) in [(MAX_VALUE_BYTES, true), (MAX_VALUE_BYTES + 1, false)] {
            let cache = RowCache::new(MAX_BYTES);
            assert_eq!(cache.offer(record(b"key"), 7, &vec![1; n_bytes]).len(), n_bytes);
            assert_eq!(cache.get(record(b"key")).is_some(), is_kept);
        }
    }

    #[test]
    fn a_full_cache_stays_bounded_takes_few_new_keys_and_renews_those_that_it_has() {
        let cache = RowCache::new(MAX_BYTES);
        let keeps = |key: u64, source| {
            let key = key.to_be_bytes();
            cache.offer(record(&key), source, &[1; 100]);
            cache.get(record(&key)).is_some_and(|(found, _)| found == source)
        };
        let n_fitting = MAX_BYTES / (ROW_BYTES + 108);
        assert!((0..n_fitting).all(|key| keeps(key, 1)));
        assert!((0..n_fitting).all(|key| keeps(key, 2)));
        let more = n_fitting..n_fitting + 100 * ADMISSION;
        assert_eq!(more.filter(|key| keeps(*key, 2)).count(), 100);
        assert!(cache.rows.weight() <= MAX_BYTES);
    }
}
