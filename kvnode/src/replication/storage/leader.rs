//! Shell. The storage engine as the leader's shard sees it: reads return committed data, and a
//! commit completes once a quorum has stored it.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;

use bytes::Bytes;
use engine::{
    Change, ColumnFamily, Engine, LazyValue, Lease, LogPage, LogQuery, OnCommit, RawScan,
    ReadFailures, ReadMode, ReplicaEngine, RetainedLog, Scan, Snapshot, Summary, TableStatistics,
    encode_changes,
};
use parking_lot::Mutex;
use planted::Bug;
use shell::memory::MemoryBudget;
use store::{Durability, Pacer, StoreError};
use tokio::sync::mpsc::UnboundedSender;

use super::entries::barrier;
use super::read_watch::ReadWatch;

/// An entry to propose to the Raft group.
pub(crate) struct Proposal {
    pub(crate) entry: Vec<u8>,
    /// Called once the entry is committed and applied on this replica.
    pub(crate) done: OnCommit,
}

/// An [`Engine`] that reads from the local disk and writes through Raft.
pub(crate) struct ReplicatedEngine {
    pub(super) disk: Arc<dyn ReplicaEngine>,
    pub(super) durability: Durability,
    pub(super) proposals: UnboundedSender<Proposal>,
    pub(crate) lease: Arc<Lease>,
    pub(crate) reads: ReadWatch,
    /// The free bytes that the other connected voters have reported.
    pub(crate) peer_free_bytes: Mutex<Vec<u64>>,
}

impl ReplicatedEngine {
    fn propose(&self, entry: Vec<u8>, mut done: OnCommit) -> Result<(), StoreError> {
        if planted::is(Bug::AckBeforeCommit) {
            std::mem::replace(&mut done, Box::new(|| ()))();
        }
        self.proposals.send(Proposal { entry, done }).map_err(|_| stopped_error())
    }
}

/// Starts a commit and blocks until its callback has run.
fn wait_for(start: impl FnOnce(OnCommit) -> Result<(), StoreError>) -> Result<(), StoreError> {
    let (done, is_done) = sync_channel(1);
    start(Box::new(move || done.send(()).unwrap_or_default()))?;
    shell::blocking::receive(&is_done).map_err(|_| stopped_error())
}

fn stopped_error() -> StoreError {
    StoreError::Stopped("the replica has stopped".to_owned())
}

impl Engine for ReplicatedEngine {
    fn read(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        self.reads.track(|| self.disk.read(cf, key, mode))
    }

    fn preload(&self, cf: ColumnFamily, keys: &[&[u8]]) {
        self.disk.preload(cf, keys);
    }

    fn scan(&self, cf: ColumnFamily, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        self.disk.scan(cf, from, to)
    }

    fn read_summary(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Summary>, StoreError> {
        self.reads.track(|| self.disk.read_summary(cf, key, mode))
    }

    fn scan_lazy(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> RawScan<LazyValue> {
        self.disk.scan_lazy(cf, from, to)
    }

    /// Only entries that the group has committed are applied to the disk, and a commit completes
    /// only after it has been applied.
    fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        self.disk.snapshot()
    }

    fn commit(&self, changes: &[Change], sync: bool) -> Result<(), StoreError> {
        self.disk.wait_for_room()?;
        if planted::is(Bug::ClockLimitNotInLog)
            && matches!(changes, [Change::Put(_, key, _)] if key == "version limit")
        {
            return self.disk.apply(changes, self.disk.last_position());
        }
        wait_for(|done| self.begin_commit(changes, sync, done))
    }

    fn begin_commit(&self, changes: &[Change], _: bool, done: OnCommit) -> Result<(), StoreError> {
        let mut entry = Vec::new();
        encode_changes(changes, &mut entry);
        self.propose(entry, done)
    }

    fn sync(&self) -> Result<(), StoreError> {
        match self.durability {
            // Every commit has already been synced.
            Durability::Always => Ok(()),
            Durability::EverySec => wait_for(|done| self.propose(barrier(), done)),
        }
    }

    fn read_log(&self, query: LogQuery) -> Result<Option<LogPage>, StoreError> {
        self.disk.read_log(query)
    }

    fn retained_log(&self) -> RetainedLog {
        self.disk.retained_log()
    }

    fn can_commit_now(&self) -> bool {
        self.disk.can_commit_now()
    }

    fn lease(&self) -> Option<&Arc<Lease>> {
        Some(&self.lease)
    }

    fn charge_memtables_to(&self, budget: &MemoryBudget) {
        self.disk.charge_memtables_to(budget);
    }

    fn table_statistics(&self) -> TableStatistics {
        self.disk.table_statistics()
    }

    fn headroom_bytes(&self) -> u64 {
        self.disk.headroom_bytes()
    }

    /// The space available on a quorum. Writes are accepted while one of three disks is full. If
    /// two are full, writes are rejected before they can stall the group.
    fn free_bytes(&self) -> Result<u64, StoreError> {
        let mut per_voter = self.peer_free_bytes.lock().clone();
        per_voter.push(self.disk.free_bytes()?);
        per_voter.sort_unstable();
        Ok(per_voter[(per_voter.len() - 1) / 2])
    }

    fn pacer(&self) -> Pacer {
        self.disk.pacer()
    }

    /// Followers do not report what is left of their reserves. They store the same data as the
    /// leader, so its own reserve stands for theirs once it is in use too.
    fn available_bytes(&self) -> Result<u64, StoreError> {
        match self.free_bytes()? {
            0 if self.disk.free_bytes()? == 0 => self.disk.available_bytes(),
            on_quorum => Ok(on_quorum),
        }
    }

    fn read_failures(&self) -> ReadFailures {
        self.disk.read_failures()
    }
}
