//! Pure. Decides when it is worth rewriting SSTs only to free space.
//!
//! Leveled compaction is triggered by the size of new SSTs, and tombstones are tiny. On its own it
//! would keep deleted records until many more writes have followed them.

use std::time::Duration;

use crate::StoreConfig;

/// The key in [`ColumnFamily::Meta`](crate::ColumnFamily) for the time at which whole ranges were
/// last deleted, in big-endian Unix milliseconds. Each replica then returns their space.
pub const TRIMMED_AT_KEY: &[u8] = b"trimmed at";
/// That time has no effect after this many milliseconds. It is for restarts during a collection.
pub(super) const TRIM_LIFETIME_MS: u64 = 6 * 60 * 60 * 1_000;
/// The store counts as busy for this many intervals after writes have filled a memtable.
const BUSY_INTERVALS: u32 = 3;
/// Tombstones are dense in a table in which at least one in this many entries is one.
const DENSE_DIVISOR: u64 = 4;
/// Scans skip fewer tombstones in a few milliseconds.
const MIN_DENSE_TOMBSTONES: u64 = 10_000;
/// The most that a collection may have to rewrite for each dense tombstone.
const MAX_BYTES_PER_TOMBSTONE: u64 = 1 << 10;

/// Figures about an engine's SSTs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableStatistics {
    /// The number of SSTs, including those of blobs.
    pub n_tables: u64,
    /// Their size.
    pub n_bytes: u64,
    /// The size that they would have without compressed blocks.
    pub uncompressed_bytes: u64,
    /// The size of those that have yet to be compressed. It is 0 until the format allows that.
    pub bytes_to_compress: u64,
    /// The part of their size which a scan of all records reads.
    pub scanned_bytes: u64,
    /// The size of that part without compressed blocks.
    pub uncompressed_scanned_bytes: u64,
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
    /// The memory that the indexes and filters of the SSTs need.
    pub index_bytes: u64,
    /// The [`StoreConfig::cache_bytes`] that would hold them, if the present size does not.
    pub needed_cache_bytes: Option<u64>,
}

impl TableStatistics {
    /// The factor by which compressed blocks shrink the SSTs, which is at least 1.
    #[must_use]
    pub fn compression(&self) -> f64 {
        (self.uncompressed_bytes as f64 / self.n_bytes.max(1) as f64).max(1.0)
    }
}

/// How much garbage a store puts up with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tolerance {
    /// Writes keep filling memtables. Regular compaction then frees garbage more cheaply.
    Busy,
    Quiet,
    /// The volume is almost full.
    ShortOfSpace,
    /// The volume is full, or the store has handed off ranges, whose space a plan has promised.
    Minimal,
}

impl Tolerance {
    /// The tolerance of a store with enough space, given the time since a memtable last filled up.
    pub(super) fn of(config: &StoreConfig, since_full_memtable: Option<Duration>) -> Self {
        let busy_time = config.garbage_interval * BUSY_INTERVALS;
        if since_full_memtable.is_some_and(|since| since < busy_time) {
            Self::Busy
        } else {
            Self::Quiet
        }
    }

    /// Makes a quiet store busy if the writes of the last `elapsed` will soon fill a memtable. A
    /// collection flushes that memtable early, so the store could otherwise stay quiet for good.
    pub(super) fn after_growth(
        self,
        config: &StoreConfig,
        n_bytes: u64,
        elapsed: Duration,
    ) -> Self {
        let busy_time = config.garbage_interval * BUSY_INTERVALS;
        let expected_bytes = n_bytes as f64 * busy_time.div_duration_f64(elapsed);
        let fills_memtable = expected_bytes > config.memtable_bytes as f64;
        if self == Self::Quiet && fills_memtable { Self::Busy } else { self }
    }

    /// The share of dead bytes at which tables are rewritten. It bounds the cost of freeing a byte:
    /// at 20 %, four are written.
    pub(super) const fn dead_percent(self) -> u64 {
        match self {
            Self::Busy => 67,
            Self::Quiet => 20,
            Self::ShortOfSpace => 10,
            Self::Minimal => 3,
        }
    }
}

/// An estimate of the space that tombstones and deleted or overwritten entries take in a tree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Garbage {
    pub(super) dead_bytes: u64,
    /// The size of all tables.
    pub(super) total_bytes: u64,
    /// The part of that in blobs, which a collection does not rewrite.
    pub(super) blob_bytes: u64,
    /// The tombstones of the tables in which they are dense. They take little space,
    /// but every scan of their range has to skip them.
    pub(super) n_dense_tombstones: u64,
    /// Whether a flush would make a damaged blob dead, so that its SST can be replaced.
    pub(super) has_damaged_blob: bool,
}

impl Garbage {
    /// Counts the tombstones of a table with so many entries, if they are dense.
    pub(super) const fn add_tombstones(&mut self, n_tombstones: u64, n_entries: u64) {
        if n_tombstones >= n_entries / DENSE_DIVISOR {
            self.n_dense_tombstones += n_tombstones;
        }
    }

    /// Whether to collect the garbage.
    pub(super) fn is_worth_collecting(self, config: &StoreConfig, tolerance: Tolerance) -> bool {
        let Self { dead_bytes, total_bytes, blob_bytes, n_dense_tombstones, .. } = self;
        let tolerated_bytes = total_bytes * tolerance.dead_percent() / 100;
        if tolerance == Tolerance::Busy {
            return dead_bytes >= tolerated_bytes.max(4 * config.memtable_bytes);
        }
        let n_worthwhile = total_bytes.saturating_sub(blob_bytes) / MAX_BYTES_PER_TOMBSTONE;
        dead_bytes >= tolerated_bytes.max(config.memtable_bytes / 4)
            || n_dense_tombstones >= n_worthwhile.max(MIN_DENSE_TOMBSTONES)
    }
}

/// Whether a memtable has so many tombstones that scans would be faster if it were flushed. A flush
/// drops those of keys that no SST has.
pub(super) const fn is_worth_flushing(n_tombstones: u64, n_entries: u64) -> bool {
    n_tombstones >= MIN_DENSE_TOMBSTONES && n_tombstones >= n_entries / DENSE_DIVISOR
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
            garbage.is_worth_collecting(&config, Tolerance::Quiet)
        };
        assert!(is_worth(10_000, 40_000, 1) && !is_worth(9_999, 9_999, 1));
        assert!(!is_worth(10_000, 50_000, 1));
        assert!(is_worth(256_000, 256_000, 250) && !is_worth(255_000, 255_000, 250));
    }

    #[test]
    fn a_store_is_busy_before_its_first_memtable_is_full() {
        let config = StoreConfig::small(Durability::Always);
        let after = |tolerance: Tolerance, mib: u64, seconds| {
            tolerance.after_growth(&config, mib << 20, Duration::from_secs(seconds))
        };
        assert_eq!(after(Tolerance::Quiet, 6, 10), Tolerance::Busy);
        for (mib, seconds) in [(5, 10), (15, 120), (0, 0)] {
            assert_eq!(after(Tolerance::Quiet, mib, seconds), Tolerance::Quiet);
        }
        assert_eq!(after(Tolerance::ShortOfSpace, 6, 10), Tolerance::ShortOfSpace);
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
            let tolerance = Tolerance::of(&config, Some(Duration::from_secs(seconds)));
            garbage.is_worth_collecting(&config, tolerance)
        };
        assert!(is_worth(200, 1_000, 30) && !is_worth(199, 1_000, 30));
        assert!(is_worth(4, 4, 30) && !is_worth(3, 3, 30));
        assert!(is_worth(670, 1_000, 29) && !is_worth(669, 1_000, 29));
        assert!(is_worth(64, 64, 0) && !is_worth(63, 63, 0));
    }
}
