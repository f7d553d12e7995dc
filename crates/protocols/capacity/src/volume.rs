//! Pure. The space on one host's volume.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The fill at which a volume counts as almost full, as in the alert RingkvDiskAlmostFull.
pub const ALMOST_FULL: f64 = 0.85;
/// Without this limit, the only host in a zone would get a replica of every shard.
pub(crate) const MAX_REPLICAS: usize = 6;
/// Each replica sizes itself for this fraction of its host's memory limit.
const MAX_REPLICAS_IN_MEMORY_LIMIT: usize = 4;

/// Volumes by the name of their host.
pub type Volumes = BTreeMap<String, Volume>;

/// What a host has measured on its volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// The size of the file system.
    pub total_bytes: u64,
    /// The part of it that other programs and hosts do not use.
    pub usable_bytes: u64,
    /// The bytes of each replica's tables, indexes, logs and garbage, by shard.
    pub stores: BTreeMap<String, u64>,
    /// What a store needs besides those.
    pub costs: StoreCosts,
    /// The host's memory, unless the system does not report it.
    pub memory: Option<MemoryUsage>,
}

/// The space that a store needs besides its data, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreCosts {
    /// The file that each store preallocates, for deletions on a full volume.
    pub reserve_bytes: u64,
    /// What must stay free to flush the memtables. The stores of a volume share it.
    pub flush_bytes: u64,
    /// Likewise for a compaction. A smaller store needs only its own size.
    pub compaction_bytes: u64,
}

/// The memory usage of a container, or of a process without a memory limit and its children.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryUsage {
    /// The memory in use, without the page cache.
    pub bytes: u64,
    /// The limit at which the kernel kills a process.
    pub limit_bytes: Option<u64>,
    /// Identifies the container or process, which several hosts and a router may share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<u64>,
}

impl Volume {
    /// An empty volume of which nothing is known but the bytes that are left for data.
    #[must_use]
    pub fn with_room(n_bytes: u64) -> Self {
        Self { total_bytes: n_bytes, usable_bytes: n_bytes, ..Self::default() }
    }

    /// The bytes of all stores, without their reserves.
    #[must_use]
    pub fn data_bytes(&self) -> u64 {
        self.stores.values().copied().fold(0, u64::saturating_add)
    }

    /// The bytes that the stores occupy, or need to be free.
    #[must_use]
    pub fn needed_bytes(&self) -> u64 {
        self.needed_for(self.stores.values().copied())
    }

    /// The bytes that are left before writes are refused.
    #[must_use]
    pub fn left_bytes(&self) -> u64 {
        self.usable_bytes.saturating_sub(self.needed_bytes())
    }

    /// The needed fraction of the usable space. Writes are refused above 1.
    #[must_use]
    pub fn fill(&self) -> f64 {
        self.fraction(self.needed_bytes())
    }

    /// The fill with one more store, of this size.
    pub(crate) fn fill_with(&self, n_bytes: u64) -> f64 {
        self.fraction(self.needed_for(self.stores.values().copied().chain([n_bytes])))
    }

    /// The bytes by which all stores can grow at the same time.
    #[must_use]
    pub fn max_growth_bytes(&self) -> u64 {
        self.largest_fitting(|growth| {
            self.stores.values().map(move |size| size.saturating_add(growth))
        })
    }

    /// The size that the store of `shard` can reach, if the smaller stores grow to that size too
    /// and the larger ones stay as they are.
    #[must_use]
    pub fn fair_share_bytes(&self, shard: &str) -> u64 {
        self.largest_fitting(|share| {
            let others = self.stores.iter().filter(|(name, _)| *name != shard);
            others.map(move |(_, size)| share.max(*size)).chain([share])
        })
    }

    /// The number of replicas beyond which the host should get no more.
    pub(crate) fn max_replicas(&self) -> usize {
        let limit = self.memory.and_then(|memory| memory.limit_bytes);
        limit.map_or(MAX_REPLICAS, |_| MAX_REPLICAS_IN_MEMORY_LIMIT)
    }

    fn fraction(&self, n_bytes: u64) -> f64 {
        n_bytes as f64 / self.usable_bytes.max(1) as f64
    }

    fn needed_for(&self, sizes: impl Iterator<Item = u64>) -> u64 {
        let StoreCosts { reserve_bytes, flush_bytes, compaction_bytes } = self.costs;
        let mut needed = flush_bytes;
        let mut largest = 0;
        for size in sizes {
            needed = needed.saturating_add(size).saturating_add(reserve_bytes);
            largest = size.max(largest);
        }
        needed.saturating_add(largest.min(compaction_bytes))
    }

    /// Bisects for the largest argument at which stores of these sizes fit, or else 0.
    fn largest_fitting<I: Iterator<Item = u64>>(&self, sizes: impl Fn(u64) -> I) -> u64 {
        (0..u64::BITS).rev().fold(0, |fitting, bit| {
            let larger = fitting | 1 << bit;
            if self.needed_for(sizes(larger)) <= self.usable_bytes { larger } else { fitting }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn volume(sizes: &[u64]) -> Volume {
        let costs = StoreCosts { reserve_bytes: 64, flush_bytes: 80, compaction_bytes: 288 };
        let stores = ('a'..).map(String::from).zip(sizes.iter().copied()).collect();
        Volume { stores, costs, ..Volume::with_room(1_024) }
    }

    #[test]
    fn each_store_has_a_reserve_and_the_largest_needs_room_to_compact() {
        assert_eq!(volume(&[10, 20, 100]).needed_bytes(), 130 + 3 * 64 + 80 + 100);
        assert_eq!(volume(&[500]).left_bytes(), 1_024 - 500 - 64 - 80 - 288);
        assert_eq!(volume(&[100, 100, 100]).max_growth_bytes(), 88);
    }

    #[test]
    fn a_fair_share_depends_only_on_the_stores_that_exceed_it() {
        for (sizes, share) in [([0, 0, 0], 188), ([700, 100, 188], 188), ([0, 0, 300], 82)] {
            assert_eq!(volume(&sizes).fair_share_bytes("a"), share, "{sizes:?}");
        }
    }

    #[test]
    fn absurd_reports_do_not_overflow() {
        let volume = volume(&[u64::MAX; 2]);
        let figures =
            [volume.left_bytes(), volume.max_growth_bytes(), volume.fair_share_bytes("a")];
        assert_eq!(figures, [0; 3]);
    }
}
