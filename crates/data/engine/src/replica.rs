//! Pure. What a replica of a replicated shard needs from its disk. Everything above these traits
//! runs unchanged in the simulation.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::{
    Change, CheckpointReader, Engine, FrameLocation, OnFailure, OpenError, Position,
    StagedCheckpoint, StoreConfig, StoreError,
};

/// The state of the Raft log found when opening a replica's engine.
pub struct RecoveredLog {
    /// The last entry that has been flushed to SSTs. After an interrupted flush, column families
    /// other than the metadata may also hold the changes of later entries.
    pub flushed_position: Position,
    /// All entries in the WAL, in write order. Each entry supersedes earlier ones with the same or
    /// a higher index.
    pub entries: Vec<(Position, FrameLocation)>,
    /// The entries that the caller's `marks` predicate selected.
    pub marked: Vec<Position>,
    /// Whether older files have been retained. They are held until
    /// [`ReplicaEngine::hold_wals_from`] is first called.
    pub has_retained_files: bool,
}

/// A WAL file that is no longer written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalExtent {
    /// The file's number.
    pub number: u64,
    /// The offset at which its last frame must end, if that is known.
    pub end: Option<u64>,
}

/// The entries of one WAL file.
#[derive(Debug)]
pub struct WalIndex {
    /// The entries in write order, including superseded ones.
    pub entries: Vec<(Position, FrameLocation)>,
    /// The file that was written before this one.
    pub previous: WalExtent,
}

/// An engine whose WAL serves as the Raft log: entries are appended first, and applied once the
/// group has committed them. Applied changes survive a restart only if they have been flushed.
pub trait ReplicaEngine: Engine {
    /// Returns the position of the last log entry.
    fn last_position(&self) -> Position;

    /// Retains the WAL files numbered `first` and higher, even after they have been flushed.
    fn retain_wals_from(&self, first: u64);

    /// Also keeps the older files from `first` on, as far as the volume has room. Those can be
    /// read, but are not recovered. Call it before [`Self::retain_wals_from`] releases them.
    /// A hold that `is_for_snapshot` may use all spare space, or the snapshot would be in vain.
    fn hold_wals_from(&self, first: u64, is_for_snapshot: bool);

    /// Returns the number from which on no WAL file has been deleted.
    fn first_intact_wal(&self) -> u64;

    /// Returns the number before which WAL files should be released, because of
    /// [`StoreConfig::purge_within`]. The engine does not hold them either.
    fn first_unexpired_wal(&self) -> u64 {
        0
    }

    /// Returns how long writes must at least take to fill a memtable, for this engine to keep up.
    fn min_fill_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Paces commits by the [`Self::min_fill_time`] of another replica too.
    fn set_peer_fill_time(&self, _fill_time: Duration) {}

    /// Returns the position of the last entry that has been flushed to SSTs.
    fn flushed_position(&self) -> Result<Position, OpenError>;

    /// Appends an entry with an already encoded body. The entry is durable after the next
    /// [`Engine::sync`]; `syncs` is a hint that a sync will follow immediately.
    fn append_entry(
        &self,
        position: Position,
        body: &[u8],
        syncs: bool,
    ) -> Result<FrameLocation, StoreError>;

    /// Reads the bodies of adjacent log entries from the WAL. If the file has been deleted, the
    /// error is of the kind [`NotFound`](io::ErrorKind::NotFound).
    fn read_entries(&self, frames: FrameLocation) -> Result<Vec<Bytes>, StoreError>;

    /// Lists the entries of a live or held file. Returns `None` if it is gone or incomplete.
    fn index_wal(&self, file: WalExtent) -> Result<Option<WalIndex>, StoreError>;

    /// Applies the committed changes of the entries up to `position` to the memtable.
    fn apply(&self, changes: &[Change], position: Position) -> Result<(), StoreError>;

    /// Paces the caller like a commit, and blocks while the flush backlog is too long to accept
    /// more changes.
    fn wait_for_room(&self) -> Result<(), StoreError>;

    /// Discards the log's tail so that it continues after `position`, and flushes all applied
    /// changes to SSTs.
    fn flush(&self, position: Position) -> Result<(), StoreError>;

    /// Flushes the memtables and returns a checkpoint with at least the changes applied so far.
    fn checkpoint(&self) -> Result<Box<dyn CheckpointReader>, StoreError>;

    /// Returns the total size of the memtables and SSTs in bytes, including obsolete entries.
    fn n_bytes(&self) -> u64;
}

/// A replica's store directory, which holds an engine and a few small files. The methods block on
/// I/O. The engine must be closed before it is opened again or removed.
pub trait Volume: Send + Sync {
    /// Returns the path of the directory.
    fn path(&self) -> &Path;

    /// Returns a value that changes whenever the machine boots, and so after every power loss.
    fn boot_id(&self) -> Vec<u8>;

    /// Reads a small file, if it exists.
    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Creates or replaces a small file atomically and durably.
    fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    /// Removes a small file, if it exists. A power loss may bring it back.
    fn remove_file(&self, name: &str) -> io::Result<()>;

    /// Returns whether the directory holds a store whose creation has finished.
    fn has_store(&self) -> bool;

    /// Prepares the directory for a new replica. [`Volume::open_replica`] finishes the creation.
    fn create(&self) -> Result<(), OpenError>;

    /// Deletes the directory atomically and durably.
    fn remove(&self) -> io::Result<()>;

    /// Moves the directory out of the way without deleting it, and returns its new path.
    fn set_aside(&self) -> io::Result<PathBuf>;

    /// Opens the engine of an unreplicated store, and replays its whole WAL.
    fn open_unreplicated(
        &self,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<Arc<dyn ReplicaEngine>, OpenError>;

    /// Opens the engine without replaying the WAL, whose entries may be uncommitted. Everything in
    /// the directory is then durable. `marks` selects entries by their changes, which saves the
    /// caller a second pass over the log.
    fn open_replica(
        &self,
        config: StoreConfig,
        on_failure: &OnFailure,
        marks: fn(&[Change]) -> bool,
    ) -> Result<(Arc<dyn ReplicaEngine>, RecoveredLog), OpenError>;

    /// Prepares to receive another replica's checkpoint, and allocates `n_bytes` for it.
    fn stage(&self, n_bytes: u64) -> io::Result<Box<dyn StagedCheckpoint>>;
}
