//! Pure. Divides the memory that a host may use between a shard's cache and its budget.

use shard_api::value_limit;

use super::{Config, MIB};
use crate::memory::share::{
    REPLICAS_PER_HOST, WANTED_BUDGET_BYTES, cache_bytes, to_usize, usable_bytes,
};
use crate::memory::{DEFAULT_BUDGET_BYTES, ShardMemory};

/// A smaller budget would refuse everyday commands.
const MIN_BUDGET_BYTES: usize = 20 * MIB;
const MIN_MEMTABLE_BYTES: usize = 2 * MIB;

/// The settings that determine how a host uses its memory. All are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryOptions {
    /// The memory of the host and all of its replicas, if it is limited.
    pub host_bytes: Option<u64>,
    /// The size of the cache, if it is not to follow from the limit.
    pub cache_bytes: Option<u64>,
    /// The limit on queued requests and unsent replies, if the budget would allow more.
    pub max_clients_bytes: usize,
}

impl Config {
    /// Sizes the cache, the budget and the write buffers. Call it after setting
    /// [`Config::replication`].
    #[must_use]
    pub fn with_memory(mut self, options: MemoryOptions) -> Self {
        let n_shares = if self.replication.is_some() { REPLICAS_PER_HOST } else { 1 };
        let share = options.host_bytes.map(|bytes| to_usize(bytes) / n_shares);
        let cache_bytes = options.cache_bytes.or(share.map(|share| cache_bytes(share) as u64));
        self.store.cache_bytes = cache_bytes.unwrap_or(self.store.cache_bytes);
        let budget_bytes = share.map_or(DEFAULT_BUDGET_BYTES, |share| {
            let rest = usable_bytes(share).saturating_sub(to_usize(self.store.cache_bytes));
            rest.max(share / 4).max(MIN_BUDGET_BYTES)
        });
        self.memory = ShardMemory::new(budget_bytes, options.max_clients_bytes);

        let write_buffer_bytes = self.memory.shared.capacity() / 3;
        let memtable_bytes = (write_buffer_bytes / 4).max(MIN_MEMTABLE_BYTES);
        self.store.write_buffer_bytes = write_buffer_bytes as u64;
        self.store.memtable_bytes = self.store.memtable_bytes.min(memtable_bytes as u64);
        self.pending_bytes_max = self.pending_bytes_max.min(write_buffer_bytes / 4);
        self
    }

    /// Sets the maximum size of a value, in bytes, or lets it follow the budget. Call it after
    /// [`Config::with_memory`].
    #[must_use]
    pub fn with_value_limit(self, max_bytes: Option<usize>) -> Self {
        let budget_per_byte = WANTED_BUDGET_BYTES / value_limit::MIN_BYTES;
        let fitting = value_limit::within(self.memory.budget_bytes() / budget_per_byte);
        Self {
            value_bytes_max: max_bytes.unwrap_or(fitting),
            adapts_value_limit: max_bytes.is_none(),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use handoff::ClusterId;

    use super::super::{ReplicaAssignment, ReplicaConfig};
    use super::*;
    use crate::memory::share::host_bytes_for_cache;

    /// Returns the size of the cache, the budget, a memtable and the pending writes, in MiB.
    fn sizes(host_mib: Option<u64>, cache_mib: Option<u64>, is_replica: bool) -> [usize; 4] {
        let config = Config::for_directory("kv-0".into(), ClusterId(1), "data".into());
        let assignment = ReplicaAssignment { group: 1, host: "kv-0".into() };
        let replica =
            ReplicaConfig { address: config.addresses.peer, assignment, uses_leases: true };
        let config = Config { replication: is_replica.then_some(replica), ..config };
        let Config { store, memory, pending_bytes_max, .. } = config.with_memory(MemoryOptions {
            host_bytes: host_mib.map(|mib| mib << 20),
            cache_bytes: cache_mib.map(|mib| mib << 20),
            max_clients_bytes: usize::MAX,
        });
        let cache_bytes = to_usize(store.cache_bytes);
        let memtable_bytes = to_usize(store.memtable_bytes);
        [cache_bytes, memory.budget_bytes(), memtable_bytes, pending_bytes_max].map(|it| it / MIB)
    }

    #[test]
    fn the_cache_and_the_budget_grow_with_the_limit_and_the_write_buffers_only_shrink() {
        assert_eq!(sizes(None, None, false), [32, 4_096, 16, 64]);
        assert_eq!(sizes(Some(8_192), None, false), [2_048, 5_120, 16, 64]);
        assert_eq!(sizes(Some(512), None, false), [128, 320, 16, 16]);
        assert_eq!(sizes(Some(256), None, false), [32, 160, 8, 8]);
        assert_eq!(sizes(Some(0), None, false), [0, 20, 2, 1]);
    }

    #[test]
    fn a_larger_cache_comes_out_of_the_budget() {
        assert_eq!(sizes(Some(512), Some(288), false), [288, 160, 8, 8]);
        assert_eq!(sizes(Some(640), Some(1_000), false), [1_000, 160, 8, 8]);
    }

    #[test]
    fn the_advised_memory_gives_the_needed_cache() {
        let advised_mib = |mib: u64, is_replica| host_bytes_for_cache(mib << 20, is_replica) >> 20;
        assert_eq!([advised_mib(128, false), advised_mib(129, false)], [512, 1_024]);
        assert_eq!(sizes(Some(advised_mib(430, true)), None, true)[0], 512);
    }

    #[test]
    fn replicas_share_the_limit() {
        assert_eq!(sizes(Some(1_024), None, true), sizes(Some(256), None, false));
    }
}
