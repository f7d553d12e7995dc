//! Shell. The engine's interface for a replica of a replicated shard. The WAL serves as the Raft
//! log: entries are appended first and applied once the group has committed them. WAL files are
//! retained so that lagging replicas can catch up.

use std::path::Path;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use planted::Bug;

use super::{DiskEngine, MAX_FULL, last_in_tables};
use crate::frame::Position;
use crate::journal::{Place, read_body};
use crate::recovery::recover_log;
use crate::{Change, Checkpoint, Engine as _, OnFailure, OpenError, StoreConfig, StoreError};

/// A follower cannot slow down its leader, so applying entries tolerates a longer flush backlog.
const MAX_FULL_OF_COPY: usize = 4 * MAX_FULL;

/// The state of the Raft log found when opening a replica's engine.
pub struct Logged {
    /// The last entry that has been flushed to SSTs.
    pub in_tables: Position,
    /// All entries in the WAL, in write order. Each entry supersedes earlier ones with the same or
    /// a higher index.
    pub entries: Vec<(Position, Place)>,
    /// The entries that the caller's `marks` predicate selected.
    pub marked: Vec<Position>,
}

impl DiskEngine {
    /// Like [`DiskEngine::open`], but does not replay the WAL, whose entries may be uncommitted.
    /// `marks` selects entries by their changes, which saves the caller a second pass over the log.
    pub fn open_copied(
        dir: &Path,
        config: StoreConfig,
        on_failure: &OnFailure,
        marks: fn(&[Change]) -> bool,
    ) -> Result<(Self, Logged), OpenError> {
        let (mut entries, mut marked) = (Vec::new(), Vec::new());
        let engine = Self::recovered(dir, config, |dir, in_tables, synced| {
            recover_log(dir, in_tables, synced, |it| {
                entries.push((it.position, it.place));
                marked.extend(marks(&it.changes).then_some(it.position));
            })
        })?;
        let in_tables = last_in_tables(dir, &engine.shared.tables)?;
        engine.shared.log.lock().applied = in_tables;
        engine.keep_journals(0);
        Ok((engine.with_threads(on_failure)?, Logged { in_tables, entries, marked }))
    }

    /// Returns the position of the last log entry.
    pub fn last_position(&self) -> Position {
        self.shared.log.lock().last()
    }

    /// Retains the WAL files numbered `first` and higher, even after they have been flushed.
    pub fn keep_journals(&self, first: u64) {
        self.shared.kept_journals.store(first, Ordering::Relaxed);
    }

    /// Returns the position of the last entry that has been flushed to SSTs.
    pub fn in_tables(&self) -> Result<Position, OpenError> {
        last_in_tables(&self.shared.dir, &self.shared.tables)
    }

    /// Appends an entry with an already encoded body. The entry is durable after the next
    /// [`super::Engine::sync`]; `syncs` is a hint that one will follow immediately.
    pub fn log_entry(
        &self,
        position: Position,
        body: &[u8],
        syncs: bool,
    ) -> Result<Place, StoreError> {
        let shared = &self.shared;
        let mut log = shared.log.lock();
        if position.index <= log.last().index {
            // Otherwise recovery would report the superseded entries as lost.
            log.forget_from(position.index);
            shared.last_sync.lock().forget_from(position.index)?;
        }
        let put_body = |frame: &mut Vec<u8>| frame.extend_from_slice(body);
        let place = shared.reserve.write(|| log.write(position, put_body, syncs))?;
        shared.memtables.read().active.journal_bytes.store(log.n_bytes(), Ordering::Relaxed);
        Ok(place)
    }

    /// Reads the body of a log entry from the WAL.
    pub fn read_entry(&self, place: Place) -> Result<Bytes, StoreError> {
        Ok(read_body(&self.shared.dir, place)?)
    }

    /// Applies the committed changes of the entries up to `position` to the memtable.
    pub fn apply(&self, changes: &[Change], position: Position) -> Result<(), StoreError> {
        let mut log = self.shared.log.lock();
        self.shared.memtable_with_room(&mut log, MAX_FULL_OF_COPY)?.apply(changes);
        log.applied = position;
        Ok(())
    }

    /// Blocks while the flush backlog is too long to accept more changes.
    pub fn wait_for_room(&self) -> Result<(), StoreError> {
        let mut work = self.shared.work.lock();
        let waits = |work: &mut super::Work| work.stopped.is_none() && !self.is_calm();
        self.shared.changed.wait_while(&mut work, waits);
        work.check()
    }

    /// Discards the log's tail so that it continues after `position`, and flushes all applied
    /// changes to SSTs.
    pub fn flush(&self, position: Position) -> Result<(), StoreError> {
        let mut log = self.shared.log.lock();
        log.applied = position;
        log.go_on_after(position);
        drop(log);
        self.write_all_out()
    }

    /// Flushes the memtables and returns a checkpoint with at least the changes applied so far.
    pub fn checkpoint(&self) -> Result<Checkpoint, StoreError> {
        if !planted::is(Bug::FillSkipsLastWrites) {
            self.write_all_out()?;
        }
        Ok(self.shared.tables.checkpoint()?)
    }

    /// Returns an approximate upper limit of the data size in bytes: memtables plus SSTs.
    pub fn n_bytes(&self) -> u64 {
        let in_memory: u64 =
            self.shared.memtables.read().newest_first().map(|it| it.n_bytes()).sum();
        in_memory + self.shared.tables.n_bytes()
    }

    fn write_all_out(&self) -> Result<(), StoreError> {
        let shared = &self.shared;
        let next = shared.begin_memtable(&mut shared.log.lock())?.journal;
        let is_left = || shared.memtables.read().full.back().is_some_and(|it| it.journal < next);
        let mut work = shared.work.lock();
        shared.changed.wait_while(&mut work, |work| work.stopped.is_none() && is_left());
        work.check()
    }
}
