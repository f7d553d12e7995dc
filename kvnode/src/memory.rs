//! Pure. Derives the sizes of caches and buffers from the memory that a host may use.

use store::StoreConfig;

use crate::Config;

const MIB: u64 = 1 << 20;
/// A host runs three replicas, and a fourth while one is being moved to it.
const REPLICAS_PER_HOST: u64 = 4;
/// The cache takes a quarter of a shard's share. What the shard leaves unused serves as page cache.
const CACHE_DIVISOR: u64 = 4;
/// An unreplicated shard has up to five memtables, and the allocator briefly keeps freed ones.
const MEMTABLE_DIVISOR: u64 = 24;
/// A follower may have many more, because it cannot slow its leader down.
const REPLICA_MEMTABLE_DIVISOR: u64 = 48;
const MIN_MEMTABLE_BYTES: u64 = 2 * MIB;
const PENDING_DIVISOR: u64 = 32;

impl Config {
    /// Sizes the cache for a host that may use `host_bytes` of memory, and shrinks the write
    /// buffers if their defaults do not fit. Call it after setting [`Config::replication`].
    ///
    /// The budget of clients stays as it is. Routers' connections count towards it, and one that is
    /// closed for a large reply fails the commands of many clients.
    #[must_use]
    pub fn fit_into(self, host_bytes: u64) -> Self {
        let (share, memtable_divisor) = match self.replication {
            Some(_) => (host_bytes / REPLICAS_PER_HOST, REPLICA_MEMTABLE_DIVISOR),
            None => (host_bytes, MEMTABLE_DIVISOR),
        };
        let memtable_bytes = (share / memtable_divisor).max(MIN_MEMTABLE_BYTES);
        let pending_bytes = usize::try_from((share / PENDING_DIVISOR).max(MIB));
        Self {
            store: StoreConfig {
                cache_bytes: share / CACHE_DIVISOR,
                memtable_bytes: memtable_bytes.min(self.store.memtable_bytes),
                ..self.store
            },
            pending_bytes_max: self.pending_bytes_max.min(pending_bytes.unwrap_or(usize::MAX)),
            ..self
        }
    }
}

#[cfg(test)]
mod tests {
    use handoff::ClusterId;

    use super::*;
    use crate::{ReplicaAssignment, ReplicaConfig};

    /// Returns the size of the cache, of a memtable and of the pending writes, in MiB.
    fn sizes(host_mib: u64, is_replica: bool) -> [u64; 3] {
        let config = Config::for_directory("kv-0".into(), ClusterId(1), "data".into());
        let assignment = ReplicaAssignment { group: 1, host: "kv-0".into() };
        let replica =
            ReplicaConfig { address: config.addresses.peer, assignment, uses_leases: true };
        let config = Config { replication: is_replica.then_some(replica), ..config };
        let Config { store, pending_bytes_max, .. } = config.fit_into(host_mib * MIB);
        [store.cache_bytes, store.memtable_bytes, pending_bytes_max as u64].map(|it| it / MIB)
    }

    #[test]
    fn the_cache_grows_with_the_limit_and_the_write_buffers_only_shrink() {
        assert_eq!(sizes(8_192, false), [2_048, 16, 64]);
        assert_eq!(sizes(256, false), [64, 10, 8]);
        assert_eq!(sizes(64, false), [16, 2, 2]);
    }

    #[test]
    fn replicas_share_the_limit() {
        assert_eq!(sizes(8_192, true), [512, 16, 64]);
        assert_eq!(sizes(1_024, true), [64, 5, 8]);
        assert_eq!(sizes(32, true), [2, 2, 1]);
    }
}
