//! Shell. The engine's interface for a replica of a replicated shard. The WAL serves as the Raft
//! log: entries are appended first and applied once the group has committed them. WAL files are
//! retained so that lagging replicas can catch up.

use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use planted::Bug;

use super::log_reader::{index_wal, read_bodies};
use super::write_buffer::Writer;
use super::{DiskEngine, read_flushed_position};
use crate::position::Position;
use crate::wal::FrameLocation;
use crate::wal::recovery::recover_log;
use crate::{
    Change, CheckpointReader, OnFailure, OpenError, RecoveredLog, ReplicaEngine, StoreConfig,
    StoreError, WalExtent, WalIndex,
};

impl DiskEngine {
    /// Like [`DiskEngine::open`], but does not replay the WAL, whose entries may be uncommitted.
    pub(crate) fn open_replica(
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
        let has_retained_files = engine.shared.retention.usage().n_bytes > 0;
        if has_retained_files {
            engine.hold_wals_from(0, false);
        }
        let log = RecoveredLog { flushed_position, entries, marked, has_retained_files };
        Ok((engine.with_threads(on_failure)?, log))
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

impl ReplicaEngine for DiskEngine {
    fn last_position(&self) -> Position {
        self.shared.wal.lock().last()
    }

    fn retain_wals_from(&self, first: u64) {
        self.shared.first_retained_wal.store(first, Ordering::SeqCst);
    }

    fn hold_wals_from(&self, first: u64, is_for_snapshot: bool) {
        self.shared.retention.hold_from(first, is_for_snapshot);
    }

    fn first_intact_wal(&self) -> u64 {
        self.shared.retention.first_intact()
    }

    fn first_unexpired_wal(&self) -> u64 {
        self.shared.retention.first_unexpired()
    }

    fn min_fill_time(&self) -> Duration {
        Duration::from_micros(self.shared.min_fill_us.load(Ordering::Relaxed))
    }

    fn set_peer_fill_time(&self, fill_time: Duration) {
        let fill_us = fill_time.as_micros().try_into().unwrap_or(u64::MAX);
        self.shared.peer_fill_us.store(fill_us, Ordering::Relaxed);
    }

    fn flushed_position(&self) -> Result<Position, OpenError> {
        read_flushed_position(&self.shared.dir, &self.shared.tables)
    }

    fn append_entry(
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

    fn read_entries(&self, frames: FrameLocation) -> Result<Vec<Bytes>, StoreError> {
        Ok(read_bodies(&self.shared.dir, frames)?)
    }

    fn index_wal(&self, file: WalExtent) -> Result<Option<WalIndex>, StoreError> {
        Ok(index_wal(&self.shared.dir, file)?)
    }

    fn apply(&self, changes: &[Change], position: Position) -> Result<(), StoreError> {
        let mut wal = self.shared.wal.lock();
        let memtable = self.shared.memtable_with_room(&mut wal, Writer::Replica)?;
        self.shared.apply_to(&memtable, changes);
        wal.applied = position;
        Ok(())
    }

    fn wait_for_room(&self) -> Result<(), StoreError> {
        self.shared.keep_pace();
        let mut work = self.shared.background.lock();
        let waits = |work: &mut super::BackgroundState| {
            work.stop_reason.is_none() && !self.shared.has_room()
        };
        self.shared.changed.wait_while(&mut work, waits);
        work.check()
    }

    fn flush(&self, position: Position) -> Result<(), StoreError> {
        let mut wal = self.shared.wal.lock();
        wal.applied = position;
        wal.reset_to(position);
        drop(wal);
        self.flush_all()
    }

    fn checkpoint(&self) -> Result<Box<dyn CheckpointReader>, StoreError> {
        // `planted::is` injects a bug to test the tests. It is always false in a release.
        if !planted::is(Bug::SnapshotSkipsMemtable) {
            self.flush_all()?;
        }
        let checkpoint = self.shared.tables.checkpoint()?;
        self.shared.snapshots.track(&checkpoint);
        Ok(Box::new(checkpoint))
    }

    fn n_bytes(&self) -> u64 {
        let in_memory: u64 =
            self.shared.memtables.read().newest_first().map(|it| it.n_bytes()).sum();
        in_memory + self.shared.tables.n_bytes()
    }
}
