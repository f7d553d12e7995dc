//! Shell. The storage traits through which Raft reads and writes a replica's log.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use consensus::{
    Entry, GetEntriesContext, HardState, Log, RaftError, RaftResult, RaftState, ReplicaId,
    Snapshot, Storage, StorageError,
};
use engine::{Position, fatal};
use planted::Bug;
use store::Durability;

use super::retention::read_span;
use super::{ReplicaStorage, to_io};
use crate::replication::storage::entries::decode_entry;
use crate::replication::storage::metadata::{Content, ReplicaMetadata};
use crate::replication::storage::spans::Span;

impl Log for ReplicaStorage {
    fn snapshot_index(&self) -> u64 {
        self.in_tables.0.index
    }

    fn membership_changes(&self) -> Vec<u64> {
        self.membership_changes.clone()
    }

    fn stored_commit(&self) -> u64 {
        self.metadata.committed
    }

    fn store_vote(&mut self, term: u64, vote: ReplicaId) -> io::Result<()> {
        (self.metadata.term, self.metadata.vote) = (term, vote);
        self.metadata.store(&*self.volume)
    }

    fn store_commit(&mut self, index: u64) -> io::Result<()> {
        self.metadata.committed = index;
        self.metadata.store(&*self.volume)
    }

    fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        let should_sync = self.config.durability == Durability::Always
            || entries.iter().any(|entry| *entry.data == self.barrier);
        for entry in entries {
            self.fsyncs.n_unsynced_bytes += entry.data.len();
            self.append_entry(entry.clone(), should_sync)?;
        }
        if should_sync { self.sync() } else { Ok(()) }
    }

    fn sync(&mut self) -> io::Result<()> {
        self.fsyncs.measure(|| self.engine.sync()).map_err(to_io)
    }

    /// The staged files replace the tables and the log at the next start. They record their own
    /// last applied position, so the snapshot's metadata is not needed.
    fn install(&mut self, _: &Snapshot) -> io::Result<()> {
        let staged = self.staged.take().ok_or_else(|| io::Error::other("no snapshot is staged"))?;
        staged.install()?;
        self.metadata.content = Content::Initialized;
        self.metadata.store(&*self.volume)
    }
}

impl Storage for ReplicaStorage {
    fn initial_state(&self) -> RaftResult<RaftState> {
        let ReplicaMetadata { term, vote, .. } = self.metadata;
        let last = self.entries.last_index();
        let commit = if planted::is(Bug::CommitTailAtStart) { last } else { self.snapshot_index() };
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
        let is_for_sending = context.can_async();
        if is_for_sending && self.sendable_bytes.get() == 0 {
            // raft-rs asks again after the follower's next response.
            return Err(RaftError::Store(StorageError::LogTemporarilyUnavailable));
        }
        let max_bytes = max_size.into().unwrap_or(u64::MAX);
        let mut n_bytes = 0;
        let mut entries = Vec::new();
        while let Some(index) = Some(low + entries.len() as u64).filter(|index| *index < high) {
            let frame_bytes = self.entries.location(index).map(|(_, frame)| frame.n_plain_bytes);
            // One span of flushed entries makes a message by itself.
            if !entries.is_empty() && frame_bytes.is_none_or(|it| n_bytes + it > max_bytes) {
                break;
            }
            if let Some(entry) = self.entries.recent(index) {
                n_bytes += frame_bytes.unwrap_or(0);
                entries.push(entry.clone());
                continue;
            }
            let room = max_bytes.saturating_sub(n_bytes);
            let (span, bodies) = self.read(index..high, room, is_for_sending)?;
            n_bytes += span.frames.n_plain_bytes;
            let read = (span.first_index..high).zip(bodies).skip_while(|(at, _)| *at < index);
            let term = span.last.term;
            entries.extend(read.map(|(index, body)| decode_entry(Position { index, term }, body)));
        }
        if is_for_sending {
            self.sendable_bytes.update(|left| left.saturating_sub(n_bytes));
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> RaftResult<u64> {
        let is_compacted = index < self.entries.first_index();
        let reason = if is_compacted { StorageError::Compacted } else { StorageError::Unavailable };
        self.entries.term(index).ok_or(RaftError::Store(reason))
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
        let may_reach = self.earlier_log.borrow_mut().as_mut().is_some_and(|it| it.request(to));
        if may_reach || position.index < index {
            return Err(RaftError::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        self.holds.borrow_mut().insert_for_snapshot(to, position.index);
        let mut snapshot = Snapshot::default();
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (position.index, position.term);
        metadata.set_conf_state(members.clone());
        Ok(snapshot)
    }
}

impl ReplicaStorage {
    /// Returns a span that includes the first of these entries, and the bodies of all its entries.
    fn read(
        &self,
        indexes: Range<u64>,
        max_bytes: u64,
        is_for_sending: bool,
    ) -> RaftResult<(Span, Vec<Bytes>)> {
        let compacted = || RaftError::Store(StorageError::Compacted);
        let flushed = self.entries.first_index()..=self.entries.last_flushed_index();
        if is_for_sending && flushed.contains(&indexes.start) {
            let read = self.read_ahead.borrow_mut().take(&self.entries.flushed, indexes.start);
            return read.ok_or(RaftError::Store(StorageError::LogTemporarilyUnavailable));
        }
        let span = self.entries.span(indexes, max_bytes).ok_or_else(compacted)?;
        let bodies = read_span(&*self.engine, span).map_err(|error| {
            // Return `Compacted`, so that the peer gets a snapshot. raft-rs panics on an I/O error.
            if !is_for_sending {
                fatal(&error);
            }
            self.engine.read_failures().record(&error);
            compacted()
        })?;
        Ok((span, bodies))
    }
}
