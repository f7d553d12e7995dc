//! Shell. Implements Raft storage on the engine's tables and WAL and on `copy.json`.

mod log;
mod retention;

use std::cell::{Cell, RefCell};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{
    ConfState, Entry, EntryType, GetEntriesContext, HealthIssue, ReplicaId, Storage as _,
};
use engine::format::{self, StoreMode};
use engine::{
    Change, ColumnFamily, OnFailure, Position, RecoveredLog, ReplicaEngine, StagedCheckpoint,
    Volume, decode_changes, is_no_space,
};
use planted::Bug;
use shell::blocking;
use shell::durable_file::sync_dir;
use shell::rng::{OsRng, Rng as _};
use store::{Durability, MetaKey, OpenError, StoreConfig, StoreError};
use tokio::sync::mpsc::UnboundedSender;

use super::audit::{AUDIT_KEY, Auditor, Digest};
use super::catch_up::{Holds, ReadAhead};
use super::directory::{DirectoryKind, inspect};
use super::earlier_log::EarlierLog;
use super::entries::{LogEntries, barrier, encode_entry, is_membership_change};
use super::files::SnapshotFiles;
use super::fsync_meter::FsyncMeter;
use super::leader::{Proposal, ReplicatedEngine};
use super::metadata::{Content, ReplicaMetadata};
use super::power_loss;
use crate::config::ReplicaAssignment;
use crate::ownership::raise_format;

/// Key of the group's Raft configuration in [`ColumnFamily::Meta`].
const MEMBERS_KEY: &[u8] = b"members";
const NO_SPACE_RETRY: Duration = Duration::from_millis(200);
const MAX_APPLIED_BYTES: u64 = 16 << 20;

/// The durable state of one replica: its Raft log, its term and vote, and the applied data.
pub(crate) struct ReplicaStorage {
    engine: Arc<dyn ReplicaEngine>,
    config: StoreConfig,
    volume: Arc<dyn Volume>,
    metadata: ReplicaMetadata,
    entries: LogEntries,
    /// The position and configuration that the tables held at startup.
    in_tables: (Position, ConfState),
    /// The indexes of the membership changes that were in the log but not the tables at startup.
    membership_changes: Vec<u64>,
    /// The last applied position and the configuration at that position.
    applied: (Position, ConfState),
    holds: RefCell<Holds>,
    read_ahead: RefCell<ReadAhead>,
    earlier_log: RefCell<Option<EarlierLog>>,
    /// The number of the newest WAL file, and the monotonic time at which it was first seen.
    newest_wal: Option<(u64, Duration)>,
    /// How many more bytes raft-rs may take from the log to send them. The last message may exceed
    /// it. raft-rs itself limits only the number of messages, whatever their size.
    pub(crate) sendable_bytes: Cell<u64>,
    /// A received snapshot that raft-rs has yet to accept or reject.
    pub(crate) staged: Option<Box<dyn StagedCheckpoint>>,
    /// The result of the latest audit: a checksum of one range, to compare with other replicas.
    pub(crate) digest: Option<Digest>,
    /// The last log index at startup. Audits up to it are skipped: after a crash, the tables may
    /// already hold changes from entries after the audit, which would cause false mismatches.
    replay_end: u64,
    auditor: Auditor,
    pub(crate) fsyncs: FsyncMeter,
    /// The encoded barrier entry, which changes no data and forces a log sync.
    barrier: Vec<u8>,
}

impl ReplicaStorage {
    /// Bootstraps a group with the unreplicated store on `volume` as its only voter.
    pub(crate) fn bootstrap(
        volume: &dyn Volume,
        assignment: ReplicaAssignment,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<(), OpenError> {
        let metadata =
            ReplicaMetadata::new(assignment.new_replica_id(), assignment, Content::Initialized);
        let engine = volume.open_unreplicated(config, on_failure)?;
        let members = ConfState { voters: vec![metadata.replica], ..ConfState::default() };
        engine
            .commit(&[members_change(&members)], true)
            // Flush at term 1, because Raft takes term 0 to mean an empty log.
            .and_then(|()| engine.flush(Position { term: 1, ..engine.last_position() }))
            .map_err(to_io)
            .and_then(|()| metadata.store(volume))
            .map_err(|error| OpenError::from_io(volume.path(), error))
    }

    /// Opens the replica of this group and host, or creates an empty one if there is none.
    pub(crate) fn open_or_create(
        volume: Arc<dyn Volume>,
        assignment: &ReplicaAssignment,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<Self, OpenError> {
        let dir = volume.path();
        let io_error = |error| OpenError::from_io(dir, error);
        let misplaced =
            |found: &str| Err(OpenError::Misplaced { path: dir.into(), found: found.into() });
        let mut id = assignment.new_replica_id();
        match inspect(&*volume)? {
            DirectoryKind::Replica(found) if found == *assignment => {
                return Self::open(volume, config, on_failure);
            }
            DirectoryKind::Replica(found) if found.group == assignment.group => {
                return misplaced(&format!("the replica of host {}", found.host));
            }
            DirectoryKind::Replica(_) => {
                return misplaced("a replica of another cluster, shard or former group");
            }
            DirectoryKind::Unreplicated => return misplaced("an unreplicated store"),
            DirectoryKind::EmptyReplica => {
                if planted::is(Bug::WipedReplicaKeepsId) {
                    id = ReplicaMetadata::load(&*volume)?.map_or(id, |previous| previous.replica);
                }
                // Start afresh with a new ID: the old one may have acknowledged entries now lost.
                volume.remove().map_err(io_error)?;
            }
            DirectoryKind::Nothing => {}
        }
        volume.create()?;
        ReplicaMetadata::new(id, assignment.clone(), Content::Empty)
            .store(&*volume)
            .map_err(io_error)?;
        Self::open(volume, config, on_failure)
    }

    /// Opens the replica on `volume`, regardless of its group and host.
    pub(crate) fn open(
        volume: Arc<dyn Volume>,
        config: StoreConfig,
        on_failure: &OnFailure,
    ) -> Result<Self, OpenError> {
        let dir = volume.path();
        let metadata = ReplicaMetadata::load(&*volume)?;
        let metadata = metadata.ok_or_else(|| OpenError::corrupt(dir, "it holds no replica"))?;
        let (engine, RecoveredLog { flushed_position, entries, marked, has_retained_files }) =
            volume.open_replica(config, on_failure, is_membership_change)?;
        let newest_file = entries.last().map(|(_, frame)| frame.wal_number);
        let entries = LogEntries::recovered(flushed_position, entries);
        let first_file = entries.wal_file_of(entries.first_index()).or(newest_file);
        let earlier_log = first_file
            .filter(|_| has_retained_files)
            .map(|number| EarlierLog::before(&entries.flushed, number));
        let membership_changes = entries.surviving_indexes(marked, flushed_position.index);
        let members = engine.get(ColumnFamily::Meta, MEMBERS_KEY);
        let members = members.map_err(|it| OpenError::corrupt(dir, it.to_string()))?;
        let members = members.map(consensus::decode_members).transpose();
        let members = members.map_err(|it| OpenError::corrupt(dir, it.to_string()))?;
        let in_tables = (flushed_position, members.unwrap_or_default());
        Ok(Self {
            engine,
            config,
            volume,
            metadata,
            replay_end: entries.last_index(),
            entries,
            applied: in_tables.clone(),
            in_tables,
            membership_changes,
            holds: RefCell::default(),
            read_ahead: RefCell::default(),
            earlier_log: RefCell::new(earlier_log),
            newest_wal: None,
            sendable_bytes: Cell::new(0),
            staged: None,
            digest: None,
            auditor: Auditor::starting_at(OsRng.next_u64()),
            fsyncs: FsyncMeter::default(),
            barrier: barrier(),
        })
    }

    pub(crate) const fn id(&self) -> ReplicaId {
        self.metadata.replica
    }

    /// Applies the entire log and converts the directory to an unreplicated store, which the caller
    /// must then reopen.
    pub(crate) fn convert_to_unreplicated(&mut self) -> io::Result<()> {
        let last = self.entries.last_index();
        while self.applied.0.index < last {
            let next = self.applied.0.index + 1;
            let context = GetEntriesContext::empty(false);
            let entries = self.entries(next, last + 1, Some(MAX_APPLIED_BYTES), context);
            let entries = entries.map_err(io::Error::other)?;
            self.apply(&entries, None).map_err(to_io)?;
        }
        self.engine.retain_wals_from(u64::MAX);
        self.engine.flush(self.applied.0).map_err(to_io)?;
        format::finish_creation(self.volume.path(), StoreMode::Unreplicated)
            .map_err(io::Error::other)?;
        ReplicaMetadata::remove(&*self.volume)?;
        sync_dir(self.volume.path())
    }

    /// The term and index of the last log entry.
    pub(crate) fn last_entry(&self) -> (u64, u64) {
        let index = self.entries.last_index();
        (self.entries.term(index).unwrap_or_default(), index)
    }

    /// The size of the entries that are cached in memory, in bytes.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.entries.cached_bytes() + self.read_ahead.borrow().n_bytes() as usize
    }

    /// Whether the replica has yet to receive its first snapshot.
    pub(crate) fn is_empty(&self) -> bool {
        self.metadata.content == Content::Empty
    }

    /// Marks the replica as empty, so that the next start deletes its data and generates a new ID.
    pub(crate) fn mark_empty(&mut self) -> io::Result<()> {
        self.metadata.content = Content::Empty;
        self.metadata.store(&*self.volume)
    }

    /// Creates the engine that the shard uses while this replica is the leader.
    pub(crate) fn engine(&self, proposals: UnboundedSender<Proposal>) -> ReplicatedEngine {
        let (disk, durability) = (Arc::clone(&self.engine), self.config.durability);
        let (lease, reads, peer_free_bytes) = Default::default();
        ReplicatedEngine { disk, durability, proposals, lease, reads, peer_free_bytes }
    }

    /// Returns a handle for sending and receiving snapshots.
    pub(crate) fn files(&self) -> SnapshotFiles {
        SnapshotFiles {
            engine: Arc::clone(&self.engine),
            volume: Arc::clone(&self.volume),
            reserve_bytes: self.config.disk_reserve_bytes,
            is_empty: self.is_empty(),
            refused_since: Arc::default(),
        }
    }

    /// Returns an audit entry, which makes every replica checksum the next part of the ring.
    /// There is none while the budget for background reads is used up.
    pub(crate) fn next_audit_entry(&mut self) -> Option<Vec<u8>> {
        self.auditor.next_entry(self.engine.n_bytes())
    }

    /// Reclaims space if the volume is full. Returns the free bytes and any problem with the disk.
    pub(crate) fn maintain(&self) -> Result<(u64, Option<HealthIssue>), StoreError> {
        let free_bytes = self.engine.free_bytes()?;
        let is_full = free_bytes < self.config.disk_reserve_bytes + self.engine.headroom_bytes();
        match self.engine.manage_space(is_full) {
            Err(error) if error.is_no_space() => {}
            managed => managed?,
        }
        let is_unreadable = self.engine.read_failures().count().get() > 0;
        let health_issue = is_unreadable.then_some(HealthIssue::Unreadable);
        Ok((free_bytes, health_issue.or(is_full.then_some(HealthIssue::DiskFull))))
    }

    /// Raises the store's format if the decisions call for it. Returns whether it is the newest.
    pub(crate) fn raise_format(&self) -> bool {
        let decisions = self.engine.get(ColumnFamily::Meta, MetaKey::Decisions.key());
        raise_format(self.volume.path(), decisions)
    }

    /// Whether a power loss may have destroyed entries that this replica acknowledged.
    pub(crate) fn may_have_lost_entries(&self) -> io::Result<bool> {
        power_loss::is_detected(&*self.volume)
    }

    /// Syncs the log and records that no acknowledged entry is missing. Under `everysec`, this also
    /// arms the detection of a later power loss.
    pub(crate) fn mark_intact(&self) -> io::Result<()> {
        self.engine.sync().map_err(to_io)?;
        power_loss::update_marker(&*self.volume, self.config.durability)
    }

    /// Syncs the log and records a clean shutdown.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.engine.sync().map_err(to_io)?;
        power_loss::update_marker(&*self.volume, Durability::Always)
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
                let decoded = decode_changes(entry.data.clone());
                let unknown = || StoreError::Corrupt("a log entry cannot be decoded".into());
                let decoded = decoded.ok_or_else(unknown)?;
                match &decoded[..] {
                    [Change::Put(ColumnFamily::Meta, key, part)] if key == AUDIT_KEY => {
                        self.compute_digest(entry.index, part, &mut changes)?;
                    }
                    _ if changes.is_empty() => changes = decoded,
                    _ => changes.extend(decoded),
                }
            }
        }
        changes.extend(members.as_ref().map(members_change));
        let position = Position { index: last.index, term: last.term };
        self.engine.apply(&changes, position)?;
        self.entries.release_applied(position.index);
        self.applied.0 = position;
        self.applied.1 = members.unwrap_or_else(|| std::mem::take(&mut self.applied.1));
        Ok(())
    }

    /// Applies the changes that precede the audit at `index`, then computes its checksum.
    fn compute_digest(
        &mut self,
        index: u64,
        part: &Bytes,
        before: &mut Vec<Change>,
    ) -> Result<(), StoreError> {
        if index > self.replay_end {
            // The position advances only with the last entry, atomically with the configuration.
            self.engine.apply(&std::mem::take(before), self.applied.0)?;
            let checksum = self.auditor.checksum(&*self.engine, part);
            self.digest = checksum.map(|checksum| Digest { index, checksum });
        }
        Ok(())
    }

    /// Returns how long writes must at least take to fill a memtable here, and paces commits by
    /// the same figure of another replica.
    pub(crate) fn exchange_fill_time(&self, of_peer: Duration) -> Duration {
        self.engine.set_peer_fill_time(of_peer);
        self.engine.min_fill_time()
    }

    fn append_entry(&mut self, entry: Entry, should_sync: bool) -> io::Result<()> {
        let (position, body) =
            (Position { index: entry.index, term: entry.term }, encode_entry(&entry));
        let mut is_logged = false;
        let location = loop {
            match self.engine.append_entry(position, &body, should_sync) {
                // This blocks the Raft loop, so the other replicas continue without this one.
                Err(StoreError::Io(error)) if is_no_space(&error) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        tracing::warn!(%error, "no space for the Raft log; retrying");
                    }
                    blocking::sleep(NO_SPACE_RETRY);
                }
                written => break written.map_err(to_io)?,
            }
        };
        if planted::is(Bug::UncommittedInTables) {
            self.engine
                .apply(&decode_changes(body).unwrap_or_default(), position)
                .map_err(to_io)?;
        }
        self.entries.push(entry, location);
        Ok(())
    }
}

fn members_change(members: &ConfState) -> Change {
    Change::Put(ColumnFamily::Meta, MEMBERS_KEY.into(), consensus::encode_members(members).into())
}

fn to_io(error: StoreError) -> io::Error {
    match error {
        StoreError::Io(error) => error,
        error => io::Error::other(error),
    }
}
