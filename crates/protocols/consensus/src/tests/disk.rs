//! An in-memory disk for a replica. It outlives the process, which can crash before any write or
//! sync. A power cut discards unsynced writes.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

use judge::random::Random;
use raft::eraftpb::{ConfState, Entry, EntryType, HardState, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Result, Storage, StorageError};

use crate::{LastEntry, Log, ReplicaId};

/// A handle to a disk. Clones share the same contents.
#[derive(Clone)]
pub(super) struct Disk(Rc<RefCell<Files>>);

#[derive(Default)]
struct Files {
    /// Whether appends return before they are synced.
    is_everysec: bool,
    /// How many more writes and syncs succeed.
    crashes_after: Option<u32>,
    /// Always durable.
    snapshot: Snapshot,
    /// The entry that precedes the first log entry.
    before: LastEntry,
    /// What the process reads.
    cached: Content,
    /// What survives a power cut.
    durable: Content,
    /// The appends since the last sync.
    unsynced: Vec<Entry>,
}

#[derive(Clone, Default)]
struct Content {
    state: HardState,
    log: Vec<Entry>,
}

impl Content {
    fn put(&mut self, entry: Entry) {
        self.log.truncate(self.log.partition_point(|it| it.index < entry.index));
        self.log.push(entry);
    }
}

impl Files {
    /// Fails if the process should crash here. Called before each write and each sync.
    fn step(&mut self) -> io::Result<()> {
        if let Some(n_left) = &mut self.crashes_after {
            *n_left = n_left.checked_sub(1).ok_or(io::ErrorKind::Interrupted)?;
        }
        Ok(())
    }

    fn store(&mut self, state: HardState) -> io::Result<()> {
        self.step()?;
        self.cached.state = state.clone();
        self.step()?;
        self.durable.state = state;
        Ok(())
    }

    fn sync_log(&mut self) {
        self.unsynced.drain(..).for_each(|entry| self.durable.put(entry));
    }

    fn last_of(&self, content: &Content) -> LastEntry {
        content.log.last().map_or(self.before, |entry| (entry.term, entry.index))
    }

    fn entry(&self, index: u64) -> Option<&Entry> {
        self.cached.log.get(index.checked_sub(self.before.1 + 1)? as usize)
    }
}

impl Disk {
    /// Creates a disk with the group's initial voters.
    pub(super) fn new(group: &[ReplicaId]) -> Self {
        let mut files = Files::default();
        files.snapshot.mut_metadata().mut_conf_state().voters = group.to_vec();
        Self(Rc::new(RefCell::new(files)))
    }

    pub(super) fn with_everysec(self, is_everysec: bool) -> Self {
        self.0.borrow_mut().is_everysec = is_everysec;
        self
    }

    /// Fails every write and sync after the next `n_steps`. `None` disables the fault.
    pub(super) fn crash_after(&self, n_steps: Option<u32>) {
        self.0.borrow_mut().crashes_after = n_steps;
    }

    /// Opens the disk for a new process, which syncs everything that it finds.
    pub(super) fn open(&self) -> Self {
        let files = &mut *self.0.borrow_mut();
        files.sync_log();
        files.durable.state = files.cached.state.clone();
        self.clone()
    }

    /// Discards unsynced writes, except possibly the hard state and a prefix of the entries.
    pub(super) fn cut_power(&self, random: &mut Random) {
        let files = &mut *self.0.borrow_mut();
        let n_kept = random.below(files.unsynced.len() as u32 + 1);
        files.unsynced.truncate(if random.once_in(2) { 0 } else { n_kept as usize });
        files.sync_log();
        if random.once_in(2) {
            files.durable.state = files.cached.state.clone();
        }
        files.cached = files.durable.clone();
    }

    /// The hard state and last index that would survive a power cut.
    pub(super) fn durable(&self) -> (HardState, u64) {
        let files = self.0.borrow();
        (files.durable.state.clone(), files.last_of(&files.durable).1)
    }

    pub(super) fn last_entry(&self) -> LastEntry {
        let files = self.0.borrow();
        files.last_of(&files.cached)
    }

    /// The register's value in the snapshot.
    pub(super) fn value(&self) -> u64 {
        self.0.borrow().snapshot.data[..].try_into().map(u64::from_be_bytes).unwrap_or_default()
    }

    /// Takes a snapshot of the state applied up to index `applied`.
    pub(super) fn write_snapshot(&self, value: u64, applied: u64, members: ConfState) {
        let term = self.term(applied).unwrap();
        let files = &mut *self.0.borrow_mut();
        files.sync_log();
        files.snapshot.data = value.to_be_bytes().to_vec().into();
        let metadata = files.snapshot.mut_metadata();
        (metadata.index, metadata.term) = (applied, term);
        metadata.set_conf_state(members);
    }

    /// Drops the entries that the snapshot covers.
    pub(super) fn compact(&self) {
        let files = &mut *self.0.borrow_mut();
        let metadata = files.snapshot.get_metadata();
        files.before = (metadata.term, metadata.index);
        for content in [&mut files.cached, &mut files.durable] {
            content.log.retain(|entry| entry.index > metadata.index);
        }
    }
}

impl Log for Disk {
    fn snapshot_index(&self) -> u64 {
        self.0.borrow().snapshot.get_metadata().index
    }

    fn membership_changes(&self) -> Vec<u64> {
        let files = self.0.borrow();
        let changes = files.cached.log.iter().filter(|it| it.entry_type != EntryType::EntryNormal);
        changes.map(|entry| entry.index).filter(|index| *index > self.snapshot_index()).collect()
    }

    fn stored_commit(&self) -> u64 {
        self.0.borrow().cached.state.commit
    }

    fn store_vote(&mut self, term: u64, vote: ReplicaId) -> io::Result<()> {
        let commit = self.stored_commit();
        self.0.borrow_mut().store(HardState { term, vote, commit, ..HardState::default() })
    }

    fn store_commit(&mut self, commit: u64) -> io::Result<()> {
        assert!(commit <= self.durable().1, "the commit index is on disk before its entries");
        let files = &mut *self.0.borrow_mut();
        files.store(HardState { commit, ..files.cached.state.clone() })
    }

    fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        for entry in entries {
            let files = &mut *self.0.borrow_mut();
            assert!(entry.term <= files.durable.state.term, "an entry is on disk before its term");
            files.step()?;
            files.cached.put(entry.clone());
            files.unsynced.push(entry.clone());
        }
        let is_everysec = self.0.borrow().is_everysec;
        if is_everysec { Ok(()) } else { self.sync() }
    }

    fn sync(&mut self) -> io::Result<()> {
        let files = &mut *self.0.borrow_mut();
        files.step().map(|()| files.sync_log())
    }

    fn install(&mut self, snapshot: &Snapshot) -> io::Result<()> {
        let (files, metadata) = (&mut *self.0.borrow_mut(), snapshot.get_metadata());
        assert!(metadata.term <= files.durable.state.term, "a snapshot is on disk before its term");
        files.step()?;
        (files.snapshot, files.before) = (snapshot.clone(), (metadata.term, metadata.index));
        (files.cached.log, files.durable.log, files.unsynced) = Default::default();
        Ok(())
    }
}

impl Storage for Disk {
    fn initial_state(&self) -> Result<RaftState> {
        let files = self.0.borrow();
        let hard_state = HardState { commit: self.snapshot_index(), ..files.cached.state.clone() };
        Ok(RaftState::new(hard_state, files.snapshot.get_metadata().get_conf_state().clone()))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        _max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        let files = self.0.borrow();
        let entries = (low..high).map(|index| files.entry(index).cloned());
        entries.collect::<Option<_>>().ok_or(Error::Store(StorageError::Compacted))
    }

    fn term(&self, index: u64) -> Result<u64> {
        let files = self.0.borrow();
        let before = (index == files.before.1).then_some(files.before.0);
        let term = files.entry(index).map(|entry| entry.term).or(before);
        term.ok_or(Error::Store(StorageError::Compacted))
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.0.borrow().before.1 + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last_entry().1)
    }

    fn snapshot(&self, index: u64, _to: u64) -> Result<Snapshot> {
        let missing = Error::Store(StorageError::SnapshotTemporarilyUnavailable);
        let is_new = self.snapshot_index() >= index.max(1);
        if is_new { Ok(self.0.borrow().snapshot.clone()) } else { Err(missing) }
    }
}
