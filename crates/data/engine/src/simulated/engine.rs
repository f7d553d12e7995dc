//! Shell. The engine of a simulated volume. In place of a flush thread, its callers advance the
//! flushes by a random amount.

use std::io;
use std::ops::Bound;

use bytes::Bytes;

use super::SimulatedVolume;
use super::checkpoint::SimulatedCheckpoint;
use crate::{
    Change, CheckpointReader, ColumnFamily, Engine, FrameLocation, LogPage, LogQuery, OpenError,
    Position, ReadFailures, ReadMode, ReplicaEngine, Scan, Snapshot, StoreError, WalExtent,
    WalIndex, encode_changes,
};

/// How many full memtables may be waiting to be flushed.
const MAX_BACKLOG: u64 = 4;

pub(super) struct SimulatedEngine {
    volume: SimulatedVolume,
    read_failures: ReadFailures,
}

impl SimulatedEngine {
    pub(super) fn new(volume: SimulatedVolume) -> Self {
        Self { volume, read_failures: ReadFailures::default() }
    }

    fn advance_flushes(&self) {
        let mut state = self.volume.0.lock();
        let n_left = state.random.below(MAX_BACKLOG + 1);
        state.lsm.flush(n_left as usize);
    }

    fn flush_all(&self) {
        self.volume.0.lock().lsm.rotate();
        self.volume.wait_for_fsync();
        self.volume.0.lock().lsm.flush(0);
    }
}

impl Engine for SimulatedEngine {
    fn read(&self, cf: ColumnFamily, key: &[u8], _: ReadMode) -> Result<Option<Bytes>, StoreError> {
        Ok(self.volume.0.lock().lsm.applied.tables.get(cf, key))
    }

    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        Box::new(self.volume.0.lock().lsm.applied.tables.range(cf, from, to).map(Ok))
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        Ok(Box::new(self.volume.0.lock().lsm.applied.tables.clone()))
    }

    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        let mut body = Vec::new();
        encode_changes(changes, &mut body);
        let last = self.last_position();
        // Rotate first if necessary, so that the frame is in the file of its memtable.
        self.apply(&[], last)?;
        self.append_entry(last.next(), &body, sync)?;
        if sync {
            self.sync()?;
        }
        self.apply(changes, last.next())
    }

    fn sync(&self) -> Result<(), StoreError> {
        let end = self.volume.0.lock().lsm.wal_end;
        self.volume.wait_for_fsync();
        self.volume.0.lock().lsm.sync_until(end);
        Ok(())
    }

    fn read_log(&self, query: LogQuery) -> Result<Option<LogPage>, StoreError> {
        Ok(self.volume.0.lock().lsm.read_log(query))
    }

    fn manage_space(&self, _: bool) -> Result<(), StoreError> {
        self.advance_flushes();
        Ok(())
    }

    fn free_bytes(&self) -> Result<u64, StoreError> {
        Ok(self.volume.0.lock().free_bytes)
    }

    fn read_failures(&self) -> ReadFailures {
        self.read_failures.clone()
    }
}

impl ReplicaEngine for SimulatedEngine {
    fn last_position(&self) -> Position {
        self.volume.0.lock().lsm.last
    }

    fn retain_wals_from(&self, first: u64) {
        self.volume.0.lock().lsm.first_retained_wal = first;
    }

    fn hold_wals_from(&self, first: u64, _: bool) {
        self.volume.0.lock().lsm.first_held_wal = Some(first);
    }

    /// The caller has to cope with files that vanish unannounced, so none is announced.
    fn first_intact_wal(&self) -> u64 {
        0
    }

    fn flushed_position(&self) -> Result<Position, OpenError> {
        Ok(self.volume.0.lock().lsm.flushed.position)
    }

    fn append_entry(
        &self,
        position: Position,
        body: &[u8],
        _: bool,
    ) -> Result<FrameLocation, StoreError> {
        Ok(self.volume.0.lock().lsm.append(position, Bytes::copy_from_slice(body)))
    }

    fn read_entries(&self, frames: FrameLocation) -> Result<Vec<Bytes>, StoreError> {
        let bodies = self.volume.0.lock().lsm.read(frames);
        bodies.ok_or_else(|| StoreError::Io(io::ErrorKind::NotFound.into()))
    }

    fn index_wal(&self, file: WalExtent) -> Result<Option<WalIndex>, StoreError> {
        Ok(self.volume.0.lock().lsm.index_wal(file.number))
    }

    fn apply(&self, changes: &[Change], position: Position) -> Result<(), StoreError> {
        self.volume.0.lock().lsm.apply(changes, position);
        self.advance_flushes();
        Ok(())
    }

    fn wait_for_room(&self) -> Result<(), StoreError> {
        Ok(())
    }

    fn flush(&self, position: Position) -> Result<(), StoreError> {
        let mut state = self.volume.0.lock();
        state.lsm.applied.position = position;
        state.lsm.last = position;
        drop(state);
        self.flush_all();
        Ok(())
    }

    fn checkpoint(&self) -> Result<Box<dyn CheckpointReader>, StoreError> {
        self.flush_all();
        Ok(Box::new(SimulatedCheckpoint::of(&self.volume.0.lock().lsm.flushed)))
    }

    fn n_bytes(&self) -> u64 {
        let state = self.volume.0.lock();
        state.lsm.applied.tables.puts().map(|put| put.n_bytes() as u64).sum()
    }
}
