//! Pure. Decides when it is worth rewriting SSTs only to free space.
//!
//! Leveled compaction is triggered by the size of new SSTs, and tombstones are tiny. On its own it
//! would keep deleted records until many more writes have followed them.

use std::time::Duration;

use crate::StoreConfig;

/// The store counts as busy for this many intervals after writes have filled a memtable.
const BUSY_INTERVALS: u32 = 3;
/// Tombstones are dense in a table in which at least one in this many entries is one.
const DENSE_DIVISOR: u64 = 4;
/// Scans skip fewer tombstones in a few milliseconds.
const MIN_DENSE_TOMBSTONES: u64 = 10_000;
/// The most that a collection may have to rewrite for each dense tombstone.
const MAX_BYTES_PER_TOMBSTONE: u64 = 4 << 10;

/// Figures about an engine's SSTs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableStatistics {
    /// The number of SSTs, including those of blobs.
    pub n_tables: u64,
    /// Their size.
    pub n_bytes: u64,
    /// The number of tombstones in them.
    pub n_tombstones: u64,
    /// The number of entries of [`ColumnFamily::Expiry`](crate::ColumnFamily), live or not.
    pub n_expiry_entries: u64,
    /// The largest number of level 0 runs in any tree.
    pub n_l0_runs: u64,
    /// The compactions since the engine was opened.
    pub n_compactions: u64,
    /// The bytes that compaction would free, as last estimated.
    pub garbage_bytes: u64,
}

/// An estimate of the space that tombstones and deleted or overwritten entries take in tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Garbage {
    pub(super) dead_bytes: u64,
    /// The size of all tables.
    pub(super) total_bytes: u64,
    /// The part of that in blobs, which a collection does not rewrite.
    pub(super) blob_bytes: u64,
    /// The tombstones of the tables and memtables in which they are dense. They take little space,
    /// but every scan of their range has to skip them.
    pub(super) n_dense_tombstones: u64,
    /// Whether a flush would make a damaged blob dead, so that its SST can be replaced.
    pub(super) has_damaged_blob: bool,
}

impl Garbage {
    /// Counts the tombstones of a table or memtable with so many entries, if they are dense.
    pub(super) const fn add_tombstones(&mut self, n_tombstones: u64, n_entries: u64) {
        if n_tombstones >= n_entries / DENSE_DIVISOR {
            self.n_dense_tombstones += n_tombstones;
        }
    }

    /// Whether to collect the garbage, given the time since a memtable last filled up, if ever.
    ///
    /// A collection rewrites the live data, so the threshold limits its cost to four bytes written
    /// per byte freed. Under steady overwrites up to half of the data is dead, and regular
    /// compaction frees it more cheaply. A busy store therefore waits until two thirds are dead.
    pub(super) fn is_worth_collecting(
        self,
        config: &StoreConfig,
        since_full_memtable: Option<Duration>,
    ) -> bool {
        let Self { dead_bytes, total_bytes, blob_bytes, n_dense_tombstones, .. } = self;
        if is_busy(config, since_full_memtable) {
            return dead_bytes >= (total_bytes / 3 * 2).max(4 * config.memtable_bytes);
        }
        let n_worthwhile = total_bytes.saturating_sub(blob_bytes) / MAX_BYTES_PER_TOMBSTONE;
        dead_bytes >= (total_bytes / 5).max(config.memtable_bytes / 4)
            || n_dense_tombstones >= n_worthwhile.max(MIN_DENSE_TOMBSTONES)
    }
}

/// Returns the percentage of dead bytes at which an SST of blobs is rewritten. The thresholds are
/// those of [`Garbage::is_worth_collecting`], except on a full volume.
pub(super) fn dead_blob_percent(
    config: &StoreConfig,
    since_full_memtable: Option<Duration>,
    is_disk_full: bool,
) -> u64 {
    match (is_disk_full, is_busy(config, since_full_memtable)) {
        (true, _) => 3,
        (false, false) => 20,
        (false, true) => 67,
    }
}

pub(super) fn is_busy(config: &StoreConfig, since_full_memtable: Option<Duration>) -> bool {
    since_full_memtable.is_some_and(|since| since < config.garbage_interval * BUSY_INTERVALS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Durability;

    #[test]
    fn dense_tombstones_are_collected_however_many_blobs_there_are() {
        let config = StoreConfig::small(Durability::Always);
        let is_worth = |n_tombstones, n_entries, key_mib: u64| {
            let blob_bytes = 1 << 40;
            let total_bytes = blob_bytes + (key_mib << 20);
            let mut garbage = Garbage { total_bytes, blob_bytes, ..Garbage::default() };
            garbage.add_tombstones(n_tombstones, n_entries);
            garbage.is_worth_collecting(&config, None)
        };
        assert!(is_worth(10_000, 40_000, 1) && !is_worth(9_999, 9_999, 1));
        assert!(!is_worth(10_000, 50_000, 1));
        assert!(is_worth(256_000, 256_000, 1_000) && !is_worth(255_000, 255_000, 1_000));
    }

    #[test]
    fn a_busy_store_tolerates_more_garbage_than_a_quiet_one() {
        let config = StoreConfig::small(Durability::Always);
        let is_worth = |dead_mib: u64, total_mib: u64, seconds| {
            let garbage = Garbage {
                dead_bytes: dead_mib << 20,
                total_bytes: total_mib << 20,
                ..Garbage::default()
            };
            garbage.is_worth_collecting(&config, Some(Duration::from_secs(seconds)))
        };
        assert!(is_worth(200, 1_000, 30) && !is_worth(199, 1_000, 30));
        assert!(is_worth(4, 4, 30) && !is_worth(3, 3, 30));
        assert!(is_worth(667, 1_000, 29) && !is_worth(666, 1_000, 29));
        assert!(is_worth(64, 64, 0) && !is_worth(63, 63, 0));
    }
}
