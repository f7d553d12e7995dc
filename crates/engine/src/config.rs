//! Pure. How a store works.

use std::time::Duration;

/// When a write may be answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// After its fsync.
    Always,
    /// After it was handed to the operating system, which is asked to sync each second.
    EverySec,
}

/// How a store works.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// When a write may be answered.
    pub durability: Durability,
    /// Upper bound of the caches of rows and of blocks, half for each; taken as tables are read.
    pub cache_bytes: u64,
    /// Size of the buffer of newest records; up to about five exist under a heavy load.
    pub memtable_bytes: u64,
    /// How much journal may lie on disk, about.
    pub journal_bytes: u64,
    /// Disk space that is reserved for whatever frees space. Where no more than it is left, and
    /// what the engine's own work may need, writes that grow the store are to be refused.
    pub disk_reserve_bytes: u64,
    /// How often the tables are checked for space that deleted and overwritten records take.
    pub garbage_interval: Duration,
}

impl StoreConfig {
    /// Sizes with which five servers fit on a laptop beside other work.
    #[must_use]
    pub const fn small(durability: Durability) -> Self {
        Self {
            durability,
            cache_bytes: 32 << 20,
            memtable_bytes: 16 << 20,
            journal_bytes: 128 << 20,
            disk_reserve_bytes: 64 << 20,
            garbage_interval: Duration::from_secs(10),
        }
    }
}
