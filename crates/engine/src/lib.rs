//! Pure. The storage engine: sorted tables of keys and values with atomic batches, a write-ahead
//! log and checkpoints. It does not interpret what it stores.
//!
//! [`Engine`] is the interface. [`DiskEngine`] has its own write-ahead log and memtables, and
//! flushes them to the sorted tables of lsm-tree (docs/adr/0007-storage-engine.md).
//! [`MemoryEngine`] and [`FaultyEngine`] let simulations and tests inject crashes and disk faults.

mod checkpoint;
mod config;
mod disk;
pub mod durable_file;
mod error;
mod faulty;
pub mod format;
mod frame;
mod garbage;
mod journal;
mod last_sync;
mod lease;
mod lsm_error;
mod memory;
mod memtable;
mod merge;
mod read_failures;
mod recovery;
mod reserve;
mod row_cache;
mod table_list;
mod tables;
mod tree_files;

#[cfg(test)]
mod tests;

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

pub use checkpoint::{Checkpoint, Piece, Staging};
pub use config::{Durability, StoreConfig};
pub use disk::{DiskEngine, Logged};
pub use error::{OnFailure, OpenError, StoreError, ends_process, fatal, is_no_space};
pub use faulty::{Faults, FaultyEngine};
pub use frame::{Position, decode_changes, encode_changes};
pub use journal::Place;
pub use lease::Lease;
pub use memory::MemoryEngine;
pub use read_failures::ReadFailures;
pub use tree_files::require_tables;

/// A sorted table of the engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Table {
    /// Record keys to records.
    Records,
    /// Expiry and record key to nothing, in the order in which records expire.
    Expiry,
    /// A few values about the store itself.
    Meta,
    /// Record keys to the heads of records that changed without their values.
    Heads,
}

impl Table {
    /// Each at the place of its number.
    pub(crate) const ALL: [Self; 4] = [Self::Records, Self::Expiry, Self::Meta, Self::Heads];
    /// Those of a store of format 2.
    pub const OF_FORMAT_2: [Self; 3] = [Self::Records, Self::Expiry, Self::Meta];

    /// The name of its directory.
    pub fn dir(self) -> String {
        (self as u8 + 1).to_string()
    }
}

/// One change of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Set a key.
    Put(Table, Bytes, Bytes),
    /// Remove a key, which need not be there.
    Remove(Table, Bytes),
}

impl Change {
    /// Table, key and value; none where the key is removed.
    #[inline]
    pub(crate) const fn parts(&self) -> (Table, &Bytes, Option<&Bytes>) {
        match self {
            Self::Put(table, key, value) => (*table, key, Some(value)),
            Self::Remove(table, key) => (*table, key, None),
        }
    }

    /// Bytes of key and value.
    #[inline]
    pub fn n_bytes(&self) -> usize {
        let (_, key, value) = self.parts();
        key.len() + value.map_or(0, Bytes::len)
    }
}

/// Entries of a table in key order: what was there when the scan was begun, as it was or newer.
pub type Scan = Box<dyn Iterator<Item = Result<(Bytes, Bytes), StoreError>> + Send>;

/// Called when a commit is done, on any thread. It must not wait.
pub type OnCommit = Box<dyn FnOnce() + Send>;

/// A sorted store with atomic batches, a journal, and fsync. What is not said of one has no limits
/// and no faults.
pub trait Engine: Send + Sync {
    /// One value.
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError>;

    /// A range of a table, whose begin must not lie behind its end.
    fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan;

    /// Makes all changes or none, one after the other, in the order of calls; they survive the end
    /// of the process. With `sync` they are on disk before they are visible.
    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError>;

    /// The same, but it does not wait for other copies. No other commit may begin until it is
    /// `done`, which is never where it fails.
    fn begin_commit(
        &self,
        changes: &[Change],
        sync: bool,
        done: OnCommit,
    ) -> Result<(), StoreError> {
        self.commit(changes, sync).map(|()| done())
    }

    /// Everything committed before is on disk after. Commits go on meanwhile.
    fn sync(&self) -> Result<(), StoreError>;

    /// Whether [`Engine::begin_commit`] would wait for nothing but the write of its own changes.
    fn is_calm(&self) -> bool {
        true
    }

    /// Without one, nobody else can answer in the place of this server.
    fn lease(&self) -> Option<&Arc<Lease>> {
        None
    }

    /// What background work may take on disk for a while, over what is there now.
    fn work_bytes(&self) -> u64 {
        0
    }

    /// To be called about once a second with whether the volume is full: then even small amounts of
    /// what was deleted or overwritten leave the disk. Returns before that is done.
    fn manage_space(&self, _is_full: bool) -> Result<(), StoreError> {
        Ok(())
    }

    /// The space that is left on the volume, the reserve included; 0 while that is in use.
    fn free_bytes(&self) -> Result<u64, StoreError> {
        Ok(u64::MAX)
    }

    /// Reads of it that failed.
    fn read_failures(&self) -> ReadFailures {
        ReadFailures::default()
    }
}
