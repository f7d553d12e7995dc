//! Pure. The storage engine: an ordered key-value store with atomic batches, a write-ahead log
//! (WAL) and checkpoints. It does not interpret keys or values.
//!
//! [`Engine`] is the interface. [`DiskEngine`] has its own WAL and memtables, and flushes them to
//! the sorted tables (SSTs) of lsm-tree (docs/adr/0007-storage-engine.md). With the feature
//! `testing`, `MemoryEngine` and `FaultyEngine` let tests inject crashes and disk faults.
//!
//! A replica reaches its disk through [`Volume`] and [`ReplicaEngine`], so that `SimulatedVolume`
//! can take the place of [`DiskVolume`].

mod archive;
mod checkpoint;
mod config;
mod disk;
mod error;
#[cfg(feature = "testing")]
mod faulty;
pub mod format;
#[cfg(feature = "testing")]
pub mod fuzzing;
mod garbage;
mod lease;
mod levels;
mod lsm_error;
#[cfg(any(test, feature = "testing"))]
mod memory;
mod memtable;
mod merge;
mod pacer;
mod pacing;
mod packing;
mod position;
mod purge;
mod read;
mod replica;
mod reserve;
#[cfg(any(test, feature = "testing"))]
mod simulated;
mod summary;
mod tables;
mod tree_files;
mod wal;

#[cfg(test)]
mod tests;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use shell::memory::MemoryBudget;

pub use archive::{LogMarker, LogPage, LogQuery, RetainedLog, last_changes};
pub use checkpoint::{CheckpointChunk, CheckpointReader, StagedCheckpoint};
pub use config::{Durability, StoreConfig};
pub use disk::{DiskEngine, DiskVolume, retained_log_path};
pub use error::{OnFailure, OpenError, StoreError, exit_on_failure, fatal, is_no_space};
#[cfg(feature = "testing")]
pub use faulty::{Faults, FaultyEngine};
pub use garbage::{TRIMMED_AT_KEY, TableStatistics};
pub use lease::Lease;
#[cfg(any(test, feature = "testing"))]
pub use memory::MemoryEngine;
pub use pacer::{Load, Pacer, RANDOM_READ_BYTES, Task};
pub use position::Position;
pub use read::failures::ReadFailures;
pub use read::lazy_value::LazyValue;
pub use replica::{RecoveredLog, ReplicaEngine, Volume, WalExtent, WalIndex};
pub use reserve::reserve_path;
#[cfg(any(test, feature = "testing"))]
pub use simulated::SimulatedVolume;
pub use summary::{PREFIX_BYTES, Summary};
pub use tree_files::require_column_families;
pub use wal::FrameLocation;
pub use wal::frame::{decode_changes, encode_changes, has_long_value};

/// A column family: a separate ordered key space, stored in its own LSM tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnFamily {
    /// Maps record keys to records.
    Records,
    /// The expiry index, keyed by expiry time and record key.
    Expiry,
    /// Metadata of the store and its shard.
    Meta,
    /// Maps record keys to headers that were updated without rewriting the record's value.
    Headers,
}

impl ColumnFamily {
    /// All column families, indexed by discriminant.
    pub(crate) const ALL: [Self; 4] = [Self::Records, Self::Expiry, Self::Meta, Self::Headers];
    /// Metadata goes last, because it records how far all trees have been flushed.
    const FLUSH_ORDER: [Self; 4] = [Self::Records, Self::Expiry, Self::Headers, Self::Meta];
    /// The column families that exist in store format 2.
    pub const FORMAT_2: [Self; 3] = [Self::Records, Self::Expiry, Self::Meta];

    /// Returns the name of the column family's directory.
    pub fn dir(self) -> String {
        (self as u8 + 1).to_string()
    }
}

/// One change of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Sets a key.
    Put(ColumnFamily, Bytes, Bytes),
    /// Removes a key if it exists.
    Remove(ColumnFamily, Bytes),
}

impl Change {
    /// Returns the column family, the key, and the value, which is `None` for a removal.
    #[inline]
    pub const fn parts(&self) -> (ColumnFamily, &Bytes, Option<&Bytes>) {
        match self {
            Self::Put(cf, key, value) => (*cf, key, Some(value)),
            Self::Remove(cf, key) => (*cf, key, None),
        }
    }

    /// Returns the combined size of the key and value in bytes.
    #[inline]
    pub fn n_bytes(&self) -> usize {
        let (_, key, value) = self.parts();
        key.len() + value.map_or(0, Bytes::len)
    }
}

/// How a read treats data that is not in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Waits for the disk.
    Blocking,
    /// Fails with [`StoreError::WouldBlock`].
    NonBlocking,
    /// Starts the next read that is needed, and fails with [`StoreError::WouldBlock`].
    Hint,
    /// Waits until the data is in memory, for a read that will follow on another thread. For a
    /// large value, it then fails with [`StoreError::WouldBlock`] instead of copying it.
    Prefetch,
}

/// An iterator over entries in key order. It is not a snapshot: it may observe later commits.
pub type Scan<V = Bytes> = Box<dyn Iterator<Item = Result<(Bytes, V), StoreError>> + Send>;

/// An iterator over entries in key order that may include removed keys, whose value is `None`, so
/// that the work per item is bounded even after a mass deletion.
pub type RawScan<V = Bytes> = Scan<Option<V>>;

/// A read-only view of an engine at one point in time. Dropping it may delete SST files, which is
/// slow.
pub trait Snapshot: Send + Sync {
    /// Iterates over a key range. `from` must not be greater than `to`.
    fn scan_lazy(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> RawScan<LazyValue>;

    /// Like [`Snapshot::scan_lazy`], and loads every value.
    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> RawScan {
        Box::new(self.scan_lazy(cf, from, to).map(|entry| {
            let (key, value) = entry?;
            Ok((key, value.map(LazyValue::load).transpose()?))
        }))
    }

    /// Fails with [`StoreError::SnapshotRevoked`] once the engine has revoked the snapshot.
    fn check(&self) -> Result<(), StoreError> {
        Ok(())
    }
}

/// Called on an arbitrary thread when a commit completes. It must not block.
pub type OnCommit = Box<dyn FnOnce() + Send>;

/// An ordered key-value store with atomic batches and explicit syncs. The default methods describe
/// an unreplicated engine with no space limits or read failures.
pub trait Engine: Send + Sync {
    /// Returns the value of a key.
    fn read(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError>;

    /// Like [`Engine::read`], and waits for the disk.
    fn get(&self, cf: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.read(cf, key, ReadMode::Blocking)
    }

    /// Announces that these keys are about to be read, so that the engine can bring what it has of
    /// them in memory into the CPU's cache all at once. This does no I/O.
    fn preload(&self, _cf: ColumnFamily, _keys: &[&[u8]]) {}

    /// Iterates over a key range. `from` must not be greater than `to`.
    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan;

    /// Like [`Engine::read`], but neither reads nor copies a large value. See
    /// [`LazyValue::summary`] for the exception.
    fn read_summary(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Summary>, StoreError> {
        Ok(self.read(cf, key, mode)?.map(Summary::from))
    }

    /// Like [`Engine::scan`], but reads only the large values that the caller loads, and may
    /// include removed keys.
    fn scan_lazy(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> RawScan<LazyValue> {
        Box::new(self.scan(cf, from, to).map(|entry| entry.map(|(key, it)| (key, Some(it.into())))))
    }

    /// Takes a snapshot, without any I/O. It contains every completed commit and no later one. A
    /// concurrent commit is included entirely or not at all. The engine revokes the snapshot if the
    /// volume gets short of space, and when it is closed.
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError>;

    /// Applies a batch in order. Batches are atomic across crashes, take effect in call order, and
    /// survive a process exit. With `sync`, the batch is durable before it becomes visible.
    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError>;

    /// Like [`Engine::commit`], but does not wait for replication. Calls `done` when the commit
    /// completes, and never if it fails. No other commit may start before then.
    fn begin_commit(
        &self,
        changes: &[Change],
        sync: bool,
        done: OnCommit,
    ) -> Result<(), StoreError> {
        self.commit(changes, sync).map(|()| done())
    }

    /// Makes all earlier commits durable, without blocking new ones.
    fn sync(&self) -> Result<(), StoreError>;

    /// Reads committed entries for an archiver. Returns `None` if a marker or an entry is missing.
    fn read_log(&self, query: LogQuery) -> Result<Option<LogPage>, StoreError>;

    /// Describes the flushed log that is still kept. This does no I/O.
    fn retained_log(&self) -> RetainedLog {
        RetainedLog::default()
    }

    /// Whether [`Engine::begin_commit`] can run without being delayed or stalled.
    fn can_commit_now(&self) -> bool {
        true
    }

    /// Returns the leader's read lease, or `None` if the shard is unreplicated.
    fn lease(&self) -> Option<&Arc<Lease>> {
        None
    }

    /// Returns the additional disk space, in bytes, that flushes and compactions may briefly need.
    fn headroom_bytes(&self) -> u64 {
        0
    }

    /// Call about once per second. While the volume is full, the engine reclaims even small amounts
    /// of deleted or overwritten data in the background.
    fn manage_space(&self, _is_full: bool) -> Result<(), StoreError> {
        Ok(())
    }

    /// Describes the SSTs. This does no I/O.
    fn table_statistics(&self) -> TableStatistics {
        TableStatistics::default()
    }

    /// Counts the memtables against `budget` from now on.
    fn charge_memtables_to(&self, _budget: &MemoryBudget) {}

    /// Returns the volume's free bytes including the reserve, or 0 while the reserve is in use.
    /// The space of snapshots and of the retained log counts as free, because they give way.
    fn free_bytes(&self) -> Result<u64, StoreError> {
        Ok(u64::MAX)
    }

    /// The pacer that all background work on this engine shares.
    fn pacer(&self) -> Pacer {
        Pacer::default()
    }

    /// Like [`Self::free_bytes`], but counts what is left of a reserve that is in use.
    fn available_bytes(&self) -> Result<u64, StoreError> {
        self.free_bytes()
    }

    /// Returns the engine's record of failed reads.
    fn read_failures(&self) -> ReadFailures {
        ReadFailures::default()
    }
}
