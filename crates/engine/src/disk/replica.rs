//! Shell. The engine's interface for a replica of a replicated shard. The WAL serves as the Raft
//! log: entries are appended first and applied once the group has committed them. WAL files are
//! retained so that lagging replicas can catch up.

use std::path::Path;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use planted::Bug;

use super::write_buffer::Writer;
use super::{DiskEngine, read_flushed_position};
use crate::position::Position;
use crate::wal::recovery::recover_log;
use crate::wal::{FrameLocation, read_body};
use crate::{Change, Checkpoint, OnFailure, OpenError, StoreConfig, StoreError};

/// The state of the Raft log found when opening a replica's engine.
pub struct RecoveredLog {
    /// The last entry that has been flushed to SSTs.
    pub flushed_position: Position,
    /// All entries in the WAL, in write order. Each entry supersedes earlier ones with the same or
    /// a higher index.
    pub entries: Vec<(Position, FrameLocation)>,
    /// The entries that the caller's `marks` predicate selected.
    pub marked: Vec<Position>,
}

impl DiskEngine {
    /// Like [`DiskEngine::open`], but does not replay the WAL, whose entries may be uncommitted.
    /// `marks` selects entries by their changes, which saves the caller a second pass over the log.
    pub fn open_replica(
        dir: &Path,
        config: StoreConfig,
        on_failure: &OnFailure,
        marks: fn(&[Change]) -> bool,
    ) -> Result<(Self, RecoveredLog), OpenError> {
        let (mut entries, mut marked) = (Vec::new(), Vec::new());
        let engine = Self::open_with_recovery(dir, config, |dir, flushed_position, synced| {
            recover_log(dir, flushed_position, synced, |it| {
                entries.push((it.position, it.location));
                marked.extend(marks(&it.changes).then_some(it.position));
            })
        })?;
        let flushed_position = read_flushed_position(dir, &engine.shared.tables)?;
        engine.shared.wal.lock().applied = flushed_position;
        engine.retain_wals_from(0);
        Ok((engine.with_threads(on_failure)?, RecoveredLog { flushed_position, entries, marked }))
    }

    /// Returns the position of the last log entry.
    pub fn last_position(&self) -> Position {
        self.shared.wal.lock().last()
    }

    /// Retains the WAL files numbered `first` and higher, even after they have been flushed.
    pub fn retain_wals_from(&self, first: u64) {
        self.shared.first_retained_wal.store(first, Ordering::Relaxed);
    }

    /// Returns the position of the last entry that has been flushed to SSTs.
    pub fn flushed_position(&self) -> Result<Position, OpenError> {
        read_flushed_position(&self.shared.dir, &self.shared.tables)
    }

    /// Appends an entry with an already encoded body. The entry is durable after the next
    /// [`super::Engine::sync`]; `syncs` is a hint that a sync will follow immediately.
    pub fn append_entry(
        &self,
        position: Position,
        body: &[u8],
        syncs: bool,
    ) -> Result<FrameLocation, StoreError> {
        let shared = &self.shared;
        let mut wal = shared.wal.lock();
        if position.index <= wal.last().index {
            // Otherwise recovery would report the superseded entries as lost.
            wal.supersede_from(position.index);
            shared.last_sync.lock().supersede_from(position.index)?;
        }
        let put_body = |frame: &mut Vec<u8>| frame.extend_from_slice(body);
        let location = shared.reserve.write(|| wal.write(position, put_body, syncs))?;
        shared.memtables.read().active.wal_bytes.store(wal.n_bytes(), Ordering::Relaxed);
        Ok(location)
    }

    /// Reads the body of a log entry from the WAL.
    pub fn read_entry(&self, location: FrameLocation) -> Result<Bytes, StoreError> {
        Ok(read_body(&self.shared.dir, location)?)
    }

    /// Applies the committed changes of the entries up to `position` to the memtable.
    pub fn apply(&self, changes: &[Change], position: Position) -> Result<(), StoreError> {
        let mut wal = self.shared.wal.lock();
        let memtable = self.shared.memtable_with_room(&mut wal, Writer::Replica)?;
        self.shared.apply_to(&memtable, changes);
        wal.applied = position;
        Ok(())
    }

    /// Paces the caller like a commit, and blocks while the flush backlog is too long to accept
    /// more changes.
    pub fn wait_for_room(&self) -> Result<(), StoreError> {
        self.shared.keep_pace();
        let mut work = self.shared.background.lock();
        let waits = |work: &mut super::BackgroundState| {
            work.stop_reason.is_none() && !self.shared.has_room()
        };
        self.shared.changed.wait_while(&mut work, waits);
        work.check()
    }

    /// Discards the log's tail so that it continues after `position`, and flushes all applied
    /// changes to SSTs.
    pub fn flush(&self, position: Position) -> Result<(), StoreError> {
        let mut wal = self.shared.wal.lock();
        wal.applied = position;
        wal.reset_to(position);
        drop(wal);
        self.flush_all()
    }

    /// Flushes the memtables and returns a checkpoint with at least the changes applied so far.
    pub fn checkpoint(&self) -> Result<Checkpoint, StoreError> {
        // `planted::is` injects a bug to test the tests. It is always false in a release.
        if !planted::is(Bug::SnapshotSkipsMemtable) {
            self.flush_all()?;
        }
        Ok(self.shared.tables.checkpoint()?)
    }

    /// Returns the total size of the memtables and SSTs in bytes, including obsolete entries.
    pub fn n_bytes(&self) -> u64 {
        let in_memory: u64 =
            self.shared.memtables.read().newest_first().map(|it| it.n_bytes()).sum();
        in_memory + self.shared.tables.n_bytes()
    }

    fn flush_all(&self) -> Result<(), StoreError> {
        let shared = &self.shared;
        let next = shared.rotate_memtable(&mut shared.wal.lock())?.wal_number;
        let has_unflushed =
            || shared.memtables.read().immutable.back().is_some_and(|it| it.wal_number < next);
        let mut work = shared.background.lock();
        shared.changed.wait_while(&mut work, |work| work.stop_reason.is_none() && has_unflushed());
        work.check()
    }
}
