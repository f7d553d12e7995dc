//! Pure. Decides when it is worth rewriting SSTs only to free space.
//!
//! Leveled compaction is triggered by the size of new SSTs, and tombstones are tiny. On its own it
//! would keep deleted records until many more writes have followed them.

use std::time::Duration;

use crate::StoreConfig;

/// The store counts as busy for this many intervals after writes have filled a memtable.
const BUSY_INTERVALS: u32 = 3;

/// An estimate of the space that tombstones and deleted or overwritten entries take in tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Garbage {
    pub(super) dead_bytes: u64,
    /// The size of all tables.
    pub(super) total_bytes: u64,
    /// Whether a flush would make a damaged blob dead, so that its SST can be replaced.
    pub(super) has_damaged_blob: bool,
}

impl Garbage {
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
        let Self { dead_bytes, total_bytes, .. } = self;
        let min_dead_bytes = if is_busy(config, since_full_memtable) {
            (total_bytes / 3 * 2).max(4 * config.memtable_bytes)
        } else {
            (total_bytes / 5).max(config.memtable_bytes / 4)
        };
        dead_bytes >= min_dead_bytes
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

fn is_busy(config: &StoreConfig, since_full_memtable: Option<Duration>) -> bool {
    since_full_memtable.is_some_and(|since| since < config.garbage_interval * BUSY_INTERVALS)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Durability;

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
