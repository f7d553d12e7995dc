//! Pure. Configuration of the store and its engine.

use std::time::Duration;

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After the write has been fsynced.
    Always,
    /// After the write has reached the page cache. The WAL is fsynced once per second.
    EverySec,
}

/// Durability mode and resource limits of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// When a write is acknowledged.
    pub durability: Durability,
    /// Combined limit of the cached rows, indexes and blocks, which are loaded on demand.
    pub cache_bytes: u64,
    /// Size at which a memtable is flushed. Up to about five memtables exist under heavy load.
    pub memtable_bytes: u64,
    /// Size of all memtables together at which commits wait for a flush.
    pub write_buffer_bytes: u64,
    /// Approximate limit on the total size of the WAL files.
    pub wal_bytes: u64,
    /// Disk space reserved for operations that free space. Writes that grow the store are refused
    /// once the free space falls below this plus the headroom for flushes and compactions.
    pub disk_reserve_bytes: u64,
    /// How often to estimate the space that deleted and overwritten records occupy in SSTs.
    pub garbage_interval: Duration,
    /// Whether to reclaim that space before the volume is full. A store that evicts needs this,
    /// because its writes never stop to let compaction catch up.
    pub reclaims_early: bool,
    /// The time within which deleted and overwritten data leaves the store's files.
    pub purge_within: Duration,
}

impl StoreConfig {
    /// Returns a configuration small enough to run five shards on a laptop.
    #[must_use]
    pub const fn small(durability: Durability) -> Self {
        Self {
            durability,
            cache_bytes: 32 << 20,
            memtable_bytes: 16 << 20,
            write_buffer_bytes: 256 << 20,
            wal_bytes: 128 << 20,
            disk_reserve_bytes: 64 << 20,
            garbage_interval: Duration::from_secs(10),
            reclaims_early: false,
            purge_within: Duration::from_hours(7 * 24),
        }
    }
}
