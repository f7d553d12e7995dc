//! Shell. The row cache, which holds values read from SSTs together with their origin.
//!
//! Records are sorted by hash, so the neighbours of a hot key are cold and would take up most of a
//! block cache. SSTs are immutable, so rows need no invalidation: a read ignores a cached row if a
//! newer SST has the key or the row's SST has been deleted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::{Buf as _, Bytes};
use foldhash::fast::RandomState;
use lsm_tree::TableId;
use lsm_tree::table::filter::standard_bloom::Builder as Filter;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use crate::ColumnFamily;

/// Approximate memory overhead of a row: its slots in the cache and its allocation.
const ROW_BYTES: u64 = 200;
/// Longer values are left to the page cache, which is nearly as fast for them and gives its memory
/// back under pressure.
const MAX_VALUE_BYTES: usize = 16 << 10;
/// Typical row size, which determines how many evicted keys the cache tracks.
const TYPICAL_ROW_BYTES: u64 = 1_024;
/// A full cache admits one in this many new keys. Hot keys are still admitted quickly, while a
/// working set much larger than the cache rarely pays for evictions.
const ADMISSION_INTERVAL: u64 = 16;

/// A key to look up in a column family.
#[derive(Clone, Copy)]
pub(crate) struct Lookup<'a> {
    cf: ColumnFamily,
    pub(crate) key: &'a [u8],
    /// The key's hash for the Bloom filters of SSTs.
    pub(crate) hash: u64,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(cf: ColumnFamily, key: &'a [u8]) -> Self {
        Self { cf, key, hash: Filter::get_hash(key) }
    }

    const fn cache_key(self) -> CacheKey {
        (self.cf as u8, self.hash)
    }
}

/// What a row holds, in order of increasing detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Form {
    /// The reference to a blob, with the summary of the value.
    Reference,
    Value,
}

/// Where a row was read from, and in which form.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) table: TableId,
    /// The manifest number of the last list of SSTs in which no newer one had the key. While that
    /// list is current, a read need not check their filters again.
    pub(crate) list: u64,
    pub(crate) form: Form,
}

pub(crate) struct RowCache {
    rows: Cache<CacheKey, Row, ByBytes, RandomState>,
    /// Number of new keys offered while the cache was full.
    n_candidates: AtomicU64,
}

/// The column family and the key's hash.
type CacheKey = (u8, u64);

#[derive(Clone)]
struct Row {
    origin: Origin,
    n_key_bytes: usize,
    /// The key, then the value. Unlike that of `Bytes`, the reference count is next to them, which
    /// saves a CPU cache miss.
    bytes: Arc<[u8]>,
}

#[derive(Clone)]
struct ByBytes;

impl Weighter<CacheKey, Row> for ByBytes {
    fn weight(&self, _: &CacheKey, row: &Row) -> u64 {
        ROW_BYTES + row.bytes.len() as u64
    }
}

impl RowCache {
    pub(crate) fn new(max_bytes: u64) -> Self {
        let options = OptionsBuilder::new()
            .weight_capacity(max_bytes)
            .estimated_items_capacity(usize::try_from(max_bytes / TYPICAL_ROW_BYTES).unwrap_or(0))
            // Nearly all reads come from the data thread.
            .shards(1)
            .build()
            .expect("both capacities are given");
        let (hasher, lifecycle) = (RandomState::default(), DefaultLifecycle::default());
        let rows = Cache::with_options(options, ByBytes, hasher, lifecycle);
        Self { rows, n_candidates: AtomicU64::new(0) }
    }

    pub(crate) fn resize(&self, max_bytes: u64) {
        self.rows.set_capacity(max_bytes);
    }

    pub(crate) fn get(&self, lookup: Lookup<'_>) -> Option<(Origin, Bytes)> {
        let Row { origin, n_key_bytes, bytes } = self.rows.get(&lookup.cache_key())?;
        (bytes.get(..n_key_bytes) == Some(lookup.key)).then(|| {
            let mut bytes = Bytes::from_owner(bytes);
            bytes.advance(n_key_bytes);
            (origin, bytes)
        })
    }

    /// Records that the row from `origin.table` is also the newest in `origin.list`.
    pub(crate) fn confirm(&self, lookup: Lookup<'_>, origin: Origin) {
        let row = self.rows.peek(&lookup.cache_key()).filter(|row| {
            row.origin.table == origin.table && row.bytes.get(..row.n_key_bytes) == Some(lookup.key)
        });
        if let Some(mut row) = row {
            row.origin.list = origin.list;
            // This fails if the row has been evicted in the meantime.
            let _ = self.rows.replace(lookup.cache_key(), row, true);
        }
    }

    /// Offers a value to the cache, and returns it. If `is_costly` to read again, it is admitted
    /// even when the cache is full.
    pub(crate) fn offer(
        &self,
        lookup: Lookup<'_>,
        origin: Origin,
        value: Bytes,
        is_costly: bool,
    ) -> Bytes {
        let n_key_bytes = lookup.key.len();
        if value.len() > MAX_VALUE_BYTES
            || !is_costly && !self.admits(lookup, n_key_bytes + value.len())
        {
            return value;
        }
        let bytes = [lookup.key, &value].concat().into();
        self.rows.insert(lookup.cache_key(), Row { origin, n_key_bytes, bytes });
        value
    }

    fn admits(&self, lookup: Lookup<'_>, n_bytes: usize) -> bool {
        self.rows.weight() + ROW_BYTES + n_bytes as u64 <= self.rows.capacity()
            || self.rows.contains_key(&lookup.cache_key())
            || self.n_candidates.fetch_add(1, Ordering::Relaxed).is_multiple_of(ADMISSION_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX_BYTES: u64 = 64 << 10;

    const ORIGIN: Origin = Origin { table: 7, list: 1, form: Form::Value };

    fn record(key: &[u8]) -> Lookup<'_> {
        Lookup::new(ColumnFamily::Records, key)
    }

    #[test]
    fn a_row_matches_only_its_own_key_and_column_family() {
        let (cache, key) = (RowCache::new(MAX_BYTES), record(b"key"));
        assert_eq!(cache.offer(key, ORIGIN, "value".into(), false), "value");
        assert_eq!(cache.get(key), Some((ORIGIN, "value".into())));
        assert_eq!(cache.get(Lookup::new(ColumnFamily::Headers, b"key")), None);
        for same_hash in ["ke", "kez", "keyv"] {
            assert_eq!(cache.get(Lookup { key: same_hash.as_bytes(), ..key }), None, "{same_hash}");
        }
    }

    #[test]
    fn long_values_are_not_cached() {
        for (n_bytes, is_kept) in [(MAX_VALUE_BYTES, true), (MAX_VALUE_BYTES + 1, false)] {
            let (cache, value) = (RowCache::new(MAX_BYTES), vec![1; n_bytes].into());
            assert_eq!(cache.offer(record(b"key"), ORIGIN, value, true).len(), n_bytes);
            assert_eq!(cache.get(record(b"key")).is_some(), is_kept);
        }
    }

    #[test]
    fn a_full_cache_stays_bounded_admits_few_new_keys_and_updates_existing_ones() {
        let cache = RowCache::new(MAX_BYTES);
        let keeps = |key: u64, table| {
            let (key, origin) = (key.to_be_bytes(), Origin { table, ..ORIGIN });
            cache.offer(record(&key), origin, vec![1; 100].into(), false);
            cache.get(record(&key)).is_some_and(|(found, _)| found == origin)
        };
        let n_fitting = MAX_BYTES / (ROW_BYTES + 108);
        assert!((0..n_fitting).all(|key| keeps(key, 1)));
        assert!((0..n_fitting).all(|key| keeps(key, 2)));
        let more = n_fitting..n_fitting + 100 * ADMISSION_INTERVAL;
        assert_eq!(more.filter(|key| keeps(*key, 2)).count(), 100);
        assert!(cache.rows.weight() <= MAX_BYTES);
    }
}
