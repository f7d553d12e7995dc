//! Shell. Implements Raft storage on the engine's tables and WAL and on `copy.json`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use consensus::{
    ConfState, CopyId, Entry, EntryType, GetEntriesContext, HardState, Log, RaftError, RaftResult,
    RaftState, Snapshot, Storage, StorageError, Trouble,
};
use engine::durable_file::sync_dir;
use engine::format::{self, ENGINE_DIR, Use};
use engine::{
    Change, DiskEngine, Engine as _, Logged, OnFailure, Position, Staging, Table, decode_changes,
    fatal, is_no_space, require_tables,
};
use planted::Bug;
use shell::rng::{OsRng, Rng as _};
use store::{Durability, OpenError, StoreConfig, StoreError};
use tokio::sync::mpsc::UnboundedSender;

use super::audit::{self, AUDIT_KEY, Digest};
use super::directory::{self, Holds, INCOMING_DIR, NEXT_ENGINE_DIR, holds};
use super::entries::{Entries, barrier, body_of, entry_of, is_membership_change};
use super::files::CopyFiles;
use super::leader::{CopiedEngine, Proposal};
use super::power_cut;
use super::remembered::{Content, Remembered};
use crate::config::Seat;

/// Key of the group's Raft configuration in [`Table::Meta`].
const MEMBERS_KEY: &[u8] = b"members";
/// Older WAL files that are retained for peers that fall behind.
const N_KEPT_JOURNALS: u64 = 4;
/// WAL files retained for a snapshot's receiver. A larger store retains up to its own size.
const N_HELD_JOURNALS: u64 = 64;
const NO_SPACE_RETRY: Duration = Duration::from_millis(200);
const MAX_APPLIED_BYTES: u64 = 16 << 20;

/// The durable state of one replica: its Raft log, its term and vote, and the applied data.
pub(crate) struct CopyDisk {
    engine: Arc<DiskEngine>,
    config: StoreConfig,
    dir: PathBuf,
    remembered: Remembered,
    entries: Entries,
    /// The position and configuration that the tables held at startup.
    in_tables: (Position, ConfState),
    /// The indexes of the membership changes that were in the log but not the tables at startup.
    membership_changes: Vec<u64>,
    /// The last applied position and the configuration at that position.
    applied: (Position, ConfState),
    /// The snapshot index of each replica that is catching up. Later entries are retained for it.
    held: RefCell<BTreeMap<CopyId, u64>>,
    /// A received snapshot that raft-rs has yet to accept or reject.
    pub(crate) staged: Option<Staging>,
    /// The result of the latest audit.
    pub(crate) digest: Option<Digest>,
    /// Audits up to this index are skipped: after a crash, the tables may already hold changes from
    /// later entries in that range, which would cause false mismatches.
    replays_until: u64,
    /// The upper half of the point at which the next audit starts.
    next_audit: u64,
    barrier: Vec<u8>,
}

impl CopyDisk {
    /// Bootstraps a group with the unreplicated store in `dir` as its only voter.
    pub(crate) fn found(
        dir: &Path,
        seat: Seat,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<(), OpenError> {
        let remembered = Remembered::new(seat.draw_id(), seat, Content::Whole);
        let engine = DiskEngine::open(&dir.join(ENGINE_DIR), config, on_failure)?;
        let members = ConfState { voters: vec![remembered.copy], ..ConfState::default() };
        engine
            .commit(&[members_change(&members)], true)
            // Flush at term 1, because Raft takes term 0 to mean an empty log.
            .and_then(|()| engine.flush(Position { term: 1, ..engine.last_position() }))
            .map_err(to_io)
            .and_then(|()| remembered.store(dir))
            .map_err(|error| OpenError::from_io(dir, error))
    }

    /// Opens the replica of this group and host, or creates an empty one if there is none.
    pub(crate) fn join(
        dir: &Path,
        seat: &Seat,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<Self, OpenError> {
        let io_error = |error| OpenError::from_io(dir, error);
        let misplaced =
            |found: &str| Err(OpenError::Misplaced { path: dir.into(), found: found.into() });
        let mut id = seat.draw_id();
        match holds(dir)? {
            Holds::Copy(found) if found == *seat => return Self::open(dir, config, on_failure),
            Holds::Copy(found) if found.group == seat.group => {
                return misplaced(&format!("the replica of host {}", found.host));
            }
            Holds::Copy(_) => {
                return misplaced("a replica of another cluster, shard or former group");
            }
            Holds::Alone => return misplaced("an unreplicated store"),
            Holds::EmptyCopy => {
                if planted::is(Bug::EmptiedCopyKeepsName) {
                    id = Remembered::load(dir)?.map_or(id, |former| former.copy);
                }
                // The previous replica may have acknowledged entries that are now lost.
                directory::remove(dir).map_err(io_error)?;
            }
            Holds::Nothing => {}
        }
        format::prepare(dir, Use::Copied)?;
        Remembered::new(id, seat.clone(), Content::Empty).store(dir).map_err(io_error)?;
        Self::open(dir, config, on_failure)
    }

    /// Opens the replica in `dir`, regardless of its group and host.
    pub(crate) fn open(
        dir: &Path,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<Self, OpenError> {
        let remembered = Remembered::load(dir)?;
        let remembered =
            remembered.ok_or_else(|| OpenError::damaged(dir, "it holds no replica"))?;
        directory::finish_filling(dir).map_err(|error| OpenError::from_io(dir, error))?;
        let (found, engine_dir) = (format::prepare(dir, Use::Copied)?, dir.join(ENGINE_DIR));
        require_tables(&engine_dir, found.tables)?;
        let (engine, Logged { in_tables, entries, marked }) =
            DiskEngine::open_copied(&engine_dir, config, on_failure, is_membership_change)?;
        if !found.is_newest {
            format::finish_creation(dir, Use::Copied)?;
        }
        let entries = Entries::recovered(in_tables, entries);
        let membership_changes = entries.still_there(marked, in_tables.index);
        let members = engine.get(Table::Meta, MEMBERS_KEY);
        let members = members.map_err(|it| OpenError::damaged(dir, it.to_string()))?;
        let members = members.map(consensus::decode_members).transpose();
        let members = members.map_err(|it| OpenError::damaged(dir, it.to_string()))?;
        let in_tables = (in_tables, members.unwrap_or_default());
        Ok(Self {
            engine: Arc::new(engine),
            config,
            dir: dir.to_owned(),
            remembered,
            replays_until: entries.last_index(),
            entries,
            applied: in_tables.clone(),
            in_tables,
            membership_changes,
            held: RefCell::default(),
            staged: None,
            digest: None,
            next_audit: OsRng.next_u64(),
            barrier: barrier(),
        })
    }

    pub(crate) const fn id(&self) -> CopyId {
        self.remembered.copy
    }

    /// Applies the entire log and converts the directory to an unreplicated store, which the caller
    /// must then reopen.
    pub(crate) fn become_alone(&mut self) -> io::Result<()> {
        let last = self.entries.last_index();
        while self.applied.0.index < last {
            let next = self.applied.0.index + 1;
            let context = GetEntriesContext::empty(false);
            let entries = self.entries(next, last + 1, Some(MAX_APPLIED_BYTES), context);
            let entries = entries.map_err(io::Error::other)?;
            self.apply(&entries, None).map_err(to_io)?;
        }
        self.engine.keep_journals(u64::MAX);
        self.engine.flush(self.applied.0).map_err(to_io)?;
        format::finish_creation(&self.dir, Use::Alone).map_err(io::Error::other)?;
        Remembered::remove(&self.dir)
    }

    /// The term and index of the last log entry.
    pub(crate) fn last_entry(&self) -> (u64, u64) {
        let index = self.entries.last_index();
        (self.entries.term(index).unwrap_or_default(), index)
    }

    /// Whether the replica has yet to receive its first snapshot.
    pub(crate) fn is_empty(&self) -> bool {
        self.remembered.content == Content::Empty
    }

    /// Marks the replica as empty, so that the next start deletes its data and generates a new ID.
    pub(crate) fn forget(&mut self) -> io::Result<()> {
        self.remembered.content = Content::Empty;
        self.remembered.store(&self.dir)
    }

    /// Creates the engine that the shard uses while this replica is the leader.
    pub(crate) fn engine(&self, proposals: UnboundedSender<Proposal>) -> CopiedEngine {
        let (disk, durability) = (Arc::clone(&self.engine), self.config.durability);
        let (lease, reads, free_elsewhere) = Default::default();
        CopiedEngine { disk, durability, proposals, lease, reads, free_elsewhere }
    }

    /// Returns a handle for sending and receiving snapshots.
    pub(crate) fn files(&self) -> CopyFiles {
        let (engine, incoming) = (Arc::clone(&self.engine), self.dir.join(INCOMING_DIR));
        CopyFiles { engine, incoming, reserve_bytes: self.config.disk_reserve_bytes }
    }

    /// Returns an audit entry, which makes every replica checksum the next part of the ring.
    pub(crate) fn audit(&mut self) -> Vec<u8> {
        audit::entry(&mut self.next_audit, self.engine.n_bytes())
    }

    /// Reclaims space if the volume is full. Returns the free bytes and any problem with the disk.
    pub(crate) fn maintain(&self) -> Result<(u64, Option<Trouble>), StoreError> {
        let free_bytes = self.engine.free_bytes()?;
        let is_full = free_bytes < self.config.disk_reserve_bytes + self.engine.work_bytes();
        match self.engine.manage_space(is_full) {
            Err(error) if error.is_no_space() => {}
            managed => managed?,
        }
        let is_unreadable = self.engine.read_failures().count().get() > 0;
        let trouble = is_unreadable.then_some(Trouble::Unreadable);
        Ok((free_bytes, trouble.or(is_full.then_some(Trouble::DiskFull))))
    }

    /// Whether a power loss may have destroyed entries that this replica acknowledged.
    pub(crate) fn may_have_forgotten(&self) -> io::Result<bool> {
        power_cut::has_happened(&self.dir)
    }

    /// Syncs the log and records that no acknowledged entry is missing. Under `everysec`, this also
    /// arms the detection of a later power loss.
    pub(crate) fn vouch(&self) -> io::Result<()> {
        self.engine.sync().map_err(to_io)?;
        power_cut::expect(&self.dir, self.config.durability)
    }

    /// Syncs the log and records a clean shutdown.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.engine.sync().map_err(to_io)?;
        power_cut::expect(&self.dir, Durability::Always)
    }

    /// Applies committed entries. If they change the configuration, `members` is the final one.
    pub(crate) fn apply(
        &mut self,
        committed: &[Entry],
        members: Option<ConfState>,
    ) -> Result<(), StoreError> {
        let Some(last) = committed.last() else { return Ok(()) };
        let mut changes = Vec::new();
        for entry in committed.iter().filter(|it| it.entry_type == EntryType::EntryNormal) {
            if !entry.data.is_empty() && *entry.data != self.barrier {
                let made = decode_changes(entry.data.clone());
                let unknown = || StoreError::Corrupt("a log entry cannot be decoded".into());
                let made = made.ok_or_else(unknown)?;
                match &made[..] {
                    [Change::Put(Table::Meta, key, part)] if key == AUDIT_KEY => {
                        self.take_digest(entry.index, part, &mut changes)?;
                    }
                    _ => changes.extend(made),
                }
            }
        }
        changes.extend(members.as_ref().map(members_change));
        let position = Position { index: last.index, term: last.term };
        self.engine.apply(&changes, position)?;
        self.applied.0 = position;
        self.applied.1 = members.unwrap_or_else(|| std::mem::take(&mut self.applied.1));
        Ok(())
    }

    /// Applies the changes that precede the audit at `index`, then computes its checksum.
    fn take_digest(
        &mut self,
        index: u64,
        part: &[u8],
        before: &mut Vec<Change>,
    ) -> Result<(), StoreError> {
        if index > self.replays_until {
            // The position advances only with the last entry, atomically with the configuration.
            self.engine.apply(&std::mem::take(before), self.applied.0)?;
            // The engine has already recorded any read failure.
            let checksum = audit::checksum(&*self.engine, part).ok();
            self.digest = checksum.map(|checksum| Digest { index, checksum });
        }
        Ok(())
    }

    /// Discards the WAL files that are no longer needed. Entries after a snapshot are retained for
    /// as long as its receiver is among the lagging replicas.
    pub(crate) fn let_go(&mut self, lag: &[CopyId]) -> Result<(), StoreError> {
        let in_tables =
            self.engine.in_tables().map_err(|it| StoreError::Corrupt(it.to_string()))?;
        let journal_of = |index| self.entries.place(index).map(|(_, place)| place.journal);
        let Some(newest) = journal_of(self.entries.last_index()) else { return Ok(()) };
        let mut first = journal_of(in_tables.index + 1).unwrap_or(newest);
        first = first.min(newest.saturating_sub(N_KEPT_JOURNALS));
        let held = self.held.get_mut();
        held.retain(|copy, _| lag.contains(copy));
        if let Some(held) = held.values().filter_map(|index| journal_of(*index + 1)).min() {
            let most = N_HELD_JOURNALS.max(self.engine.n_bytes() / self.config.memtable_bytes);
            first = first.min(held.max(newest.saturating_sub(most)));
        }
        self.entries.forget_before(first);
        self.engine.keep_journals(first);
        Ok(())
    }

    fn log(&mut self, entry: Entry, syncs: bool) -> io::Result<()> {
        let (position, body) = (Position { index: entry.index, term: entry.term }, body_of(&entry));
        let mut is_told = false;
        let place = loop {
            match self.engine.log_entry(position, &body, syncs) {
                // This blocks the Raft loop, so the other replicas continue without this one.
                Err(StoreError::Io(error)) if is_no_space(&error) => {
                    if !std::mem::replace(&mut is_told, true) {
                        tracing::warn!(%error, "no space for the Raft log; retrying");
                    }
                    std::thread::sleep(NO_SPACE_RETRY);
                }
                written => break written.map_err(to_io)?,
            }
        };
        if planted::is(Bug::UncommittedInTables) {
            self.engine
                .apply(&decode_changes(body).unwrap_or_default(), position)
                .map_err(to_io)?;
        }
        self.entries.push(entry, place);
        Ok(())
    }
}

fn members_change(members: &ConfState) -> Change {
    Change::Put(Table::Meta, MEMBERS_KEY.into(), consensus::encode_members(members).into())
}

fn to_io(error: StoreError) -> io::Error {
    match error {
        StoreError::Io(error) => error,
        error => io::Error::other(error),
    }
}

impl Log for CopyDisk {
    fn in_tables(&self) -> u64 {
        self.in_tables.0.index
    }

    fn membership_changes(&self) -> Vec<u64> {
        self.membership_changes.clone()
    }

    fn stored_commit(&self) -> u64 {
        self.remembered.committed
    }

    fn store_vote(&mut self, term: u64, vote: CopyId) -> io::Result<()> {
        (self.remembered.term, self.remembered.vote) = (term, vote);
        self.remembered.store(&self.dir)
    }

    fn store_commit(&mut self, index: u64) -> io::Result<()> {
        self.remembered.committed = index;
        self.remembered.store(&self.dir)
    }

    fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        let syncs = self.config.durability == Durability::Always
            || entries.iter().any(|entry| *entry.data == self.barrier);
        for entry in entries {
            self.log(entry.clone(), syncs)?;
        }
        if syncs { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> io::Result<()> {
        self.engine.sync().map_err(to_io)
    }

    /// The staged files replace the tables and the log at the next start. They record their own
    /// last applied position, so the snapshot's metadata is not needed.
    fn install(&mut self, _: &Snapshot) -> io::Result<()> {
        let staged = self.staged.take().ok_or_else(|| io::Error::other("no snapshot is staged"))?;
        staged.keep_as(&self.dir.join(NEXT_ENGINE_DIR))?;
        sync_dir(&self.dir)?;
        self.remembered.content = Content::Whole;
        self.remembered.store(&self.dir)
    }
}

impl Storage for CopyDisk {
    fn initial_state(&self) -> RaftResult<RaftState> {
        let Remembered { term, vote, .. } = self.remembered;
        let last = self.entries.last_index();
        let commit = if planted::is(Bug::TailCountsAtStart) { last } else { self.in_tables() };
        let hard_state = HardState { term, vote, commit, ..HardState::default() };
        Ok(RaftState { hard_state, conf_state: self.in_tables.1.clone() })
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        context: GetEntriesContext,
    ) -> RaftResult<Vec<Entry>> {
        let (max_bytes, mut n_bytes) = (max_size.into().unwrap_or(u64::MAX), 0);
        let mut entries = Vec::new();
        for index in low..high {
            let entry = match self.entries.recent(index) {
                Some(entry) => entry.clone(),
                None => {
                    let place = self.entries.place(index);
                    let (term, place) = place.ok_or(RaftError::Store(StorageError::Compacted))?;
                    let body = self.engine.read_entry(place).map_err(|error| {
                        // raft-rs panics on any other error. The peer gets a snapshot instead.
                        if !context.can_async() {
                            fatal(&error);
                        }
                        self.engine.read_failures().note(&error);
                        RaftError::Store(StorageError::Compacted)
                    })?;
                    entry_of(Position { index, term }, body)
                }
            };
            n_bytes += entry.data.len() as u64;
            if n_bytes > max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry);
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> RaftResult<u64> {
        let is_gone = index < self.entries.first_index();
        let why = if is_gone { StorageError::Compacted } else { StorageError::Unavailable };
        self.entries.term(index).ok_or(RaftError::Store(why))
    }

    fn first_index(&self) -> RaftResult<u64> {
        Ok(self.entries.first_index())
    }

    fn last_index(&self) -> RaftResult<u64> {
        Ok(self.entries.last_index())
    }

    /// Returns only the metadata of the applied state. The files are transferred separately.
    fn snapshot(&self, index: u64, to: u64) -> RaftResult<Snapshot> {
        let (position, members) = (self.applied.0, &self.applied.1);
        if position.index < index {
            return Err(RaftError::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        self.held.borrow_mut().insert(to, position.index);
        let mut tables = Snapshot::default();
        let about = tables.mut_metadata();
        (about.index, about.term) = (position.index, position.term);
        about.set_conf_state(members.clone());
        Ok(tables)
    }
}
