//! Shell. The engine as the disk of one of several copies of a server: all of them decide what is
//! committed. Journals hold the common log, and are kept for copies that were away.

use std::path::Path;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use planted::Bug;

use super::{DiskEngine, MAX_FULL, last_in_tables};
use crate::frame::Position;
use crate::journal::{Place, read_body};
use crate::recovery::recover_log;
use crate::{Change, Checkpoint, Engine as _, OnFailure, OpenError, StoreConfig, StoreError};

/// A copy cannot slow down the leader. It waits only where it is so far behind.
const MAX_FULL_OF_COPY: usize = 4 * MAX_FULL;

/// What the engine's files say of the log.
pub struct Logged {
    /// The last entry whose changes are in tables.
    pub in_tables: Position,
    /// All that is in journals, in the order of writing: an entry takes the place of earlier ones
    /// from its index on.
    pub entries: Vec<(Position, Place)>,
    /// Those of them that the caller has asked for.
    pub marked: Vec<Position>,
}

impl DiskEngine {
    /// As [`DiskEngine::open`]. Nothing is applied but what is in tables. `marks` picks entries by
    /// their changes, so that nobody has to read the log again to find them.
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

    /// The last entry of the log.
    pub fn last_position(&self) -> Position {
        self.shared.log.lock().last()
    }

    /// Journals from this one on stay.
    pub fn keep_journals(&self, first: u64) {
        self.shared.kept_journals.store(first, Ordering::Relaxed);
    }

    /// The last entry whose changes are in tables.
    pub fn in_tables(&self) -> Result<Position, OpenError> {
        last_in_tables(&self.shared.dir, &self.shared.tables)
    }

    /// Writes an entry, in the form of a frame's body. It is on disk after the next
    /// [`super::Engine::sync`], which `syncs` announces.
    pub fn log_entry(
        &self,
        position: Position,
        body: &[u8],
        syncs: bool,
    ) -> Result<Place, StoreError> {
        let shared = &self.shared;
        let mut log = shared.log.lock();
        if position.index <= log.last().index {
            // Else the next start would miss what gives way here.
            log.forget_from(position.index);
            shared.last_sync.lock().forget_from(position.index)?;
        }
        let put_body = |frame: &mut Vec<u8>| frame.extend_from_slice(body);
        let place = shared.reserve.write(|| log.write(position, put_body, syncs))?;
        shared.memtables.read().active.journal_bytes.store(log.n_bytes(), Ordering::Relaxed);
        Ok(place)
    }

    /// What an entry of the log holds.
    pub fn read_entry(&self, place: Place) -> Result<Bytes, StoreError> {
        Ok(read_body(&self.shared.dir, place)?)
    }

    /// Makes changes that are committed, up to the entry at this position.
    pub fn apply(&self, changes: &[Change], position: Position) -> Result<(), StoreError> {
        let mut log = self.shared.log.lock();
        self.shared.memtable_with_room(&mut log, MAX_FULL_OF_COPY)?.apply(changes);
        log.applied = position;
        Ok(())
    }

    /// Waits while too much is to be written out for more changes.
    pub fn wait_for_room(&self) -> Result<(), StoreError> {
        let mut work = self.shared.work.lock();
        let waits = |work: &mut super::Work| work.stopped.is_none() && !self.is_calm();
        self.shared.changed.wait_while(&mut work, waits);
        work.check()
    }

    /// Goes on after this entry, with nothing of what was in the log, and brings all that is
    /// applied to tables.
    pub fn flush(&self, position: Position) -> Result<(), StoreError> {
        let mut log = self.shared.log.lock();
        log.applied = position;
        log.go_on_after(position);
        drop(log);
        self.write_all_out()
    }

    /// Tables with all that is applied by now, and perhaps more.
    pub fn checkpoint(&self) -> Result<Checkpoint, StoreError> {
        if !planted::is(Bug::FillSkipsLastWrites) {
            self.write_all_out()?;
        }
        Ok(self.shared.tables.checkpoint()?)
    }

    /// About how much it holds, at most.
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
