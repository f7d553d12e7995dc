//! Pure. Votes and markers: their entries in the log, and a shard's copy of them in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use planted::Bug;
use ring::{ClusterVersion, Point, RingRange};
use store::{Position, RecordKey, VoteLog};

use super::Roster;
use crate::codec::{Codec, Sink, encoded_bytes, enum_codec, struct_codec};
use crate::forwarding::Receipt;
use crate::locks::Demand;
use crate::message::{Access, DatabaseLock, LockMode, PubSubCommand, TransactionId, Write};
use crate::records::{ABANDONED_AFTER, MAX_REPORTED_ATTEMPTS, OVERHEAD_BYTES, Owner};

/// The age at which a marker's session is closed, because its router will not forget it.
pub const MARKER_LIFETIME: Duration = Duration::from_secs(30);

/// One shard's share of FLUSHDB or FLUSHALL.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Flush {
    /// `None` stands for all of them.
    pub database: Option<u8>,
    /// Those for which the shard has granted its lock.
    pub ranges: Vec<RingRange>,
}

/// A shard's promise to apply its part if all other shards of the unit vote too.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vote {
    /// What to apply. Each key is locked exclusively.
    pub writes: Vec<(RecordKey, Write)>,
    /// The locks on the other keys of the part.
    pub locks: Vec<(Point, LockMode)>,
    /// What to publish along with the writes.
    pub messages: Vec<PubSubCommand>,
    /// How it uses its databases.
    pub access: Access,
    /// A lock that it holds in place of those on its keys.
    pub database_lock: Option<DatabaseLock>,
    /// What to flush.
    pub flush: Option<Flush>,
    /// The receipts to store along with the writes.
    pub receipts: Vec<Receipt>,
    /// Whether recovery has counted it, so that its router may no longer retract it.
    pub is_pinned: bool,
}

impl Vote {
    pub(crate) fn all_locks(&self) -> impl Iterator<Item = (Point, LockMode)> {
        let written = self.writes.iter().map(|(key, _)| (key.point(), LockMode::Exclusive));
        let others = self.locks.iter().filter(|_| !planted::is(Bug::VoteWithoutReadLocks));
        written.chain(others.copied()).take_while(|_| self.database_lock.is_none())
    }

    pub(crate) const fn demand(&self) -> Demand {
        Demand { access: self.access, lock: self.database_lock }
    }
}

/// What a shard stores for a unit. The latest entry for an ID supersedes the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) roster: Roster,
    /// The session of this shard's part.
    pub(crate) session: u64,
    pub(crate) state: State,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Voted(Vote),
    /// This is the marker.
    Committed,
    Aborted,
}

enum_codec!(State { 0 => Voted(vote), 1 => Committed, 2 => Aborted, });
struct_codec!(Flush { database, ranges });
struct_codec!(Vote { writes, locks, messages, access, database_lock, flush, receipts, is_pinned });
struct_codec!(Record { roster, session, state });

/// A unit that a router should recover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The unit.
    pub id: TransactionId,
    /// Its shards.
    pub roster: Roster,
}

#[derive(Debug)]
pub(crate) struct Indexed<W> {
    pub(crate) record: Record,
    pub(crate) owner: Owner<W>,
    position: Position,
    n_bytes: usize,
}

impl<W> Indexed<W> {
    pub(crate) const fn vote(&self) -> Option<&Vote> {
        if let State::Voted(vote) = &self.record.state { Some(vote) } else { None }
    }
}

/// All votes and markers of a shard.
#[derive(Debug)]
pub(crate) struct Votes<W> {
    undecided: BTreeMap<TransactionId, Indexed<W>>,
    markers: BTreeMap<TransactionId, Indexed<W>>,
    pub(crate) n_bytes: usize,
    /// The ID at which the next report starts, so that stuck units do not hide the others.
    next_reported: u64,
}

/// Returns the latest record of each unit in the segments of a log, or `None` if one is malformed.
pub(crate) fn replay(
    segments: Vec<(Position, Bytes)>,
) -> Option<BTreeMap<TransactionId, (Position, Record)>> {
    let mut records = BTreeMap::new();
    for (position, mut entries) in segments {
        while !entries.is_empty() {
            let (id, record) = Codec::read(&mut entries)?;
            records.insert(id, (position, record));
        }
    }
    Some(records)
}

impl<W: Copy + Ord> Votes<W> {
    pub(crate) const fn new() -> Self {
        Self { undecided: BTreeMap::new(), markers: BTreeMap::new(), n_bytes: 0, next_reported: 0 }
    }

    pub(crate) fn get(&self, id: TransactionId) -> Option<&Indexed<W>> {
        self.undecided.get(&id).or_else(|| self.markers.get(&id))
    }

    pub(crate) fn undecided(&self) -> impl ExactSizeIterator<Item = (&TransactionId, &Indexed<W>)> {
        self.undecided.iter()
    }

    pub(crate) fn markers(&self) -> impl ExactSizeIterator<Item = &Indexed<W>> {
        self.markers.values()
    }

    /// Logs and indexes the record of a unit that has none.
    pub(crate) fn store(
        &mut self,
        log: &mut VoteLog,
        id: TransactionId,
        record: Record,
        owner: Owner<W>,
    ) {
        let entry = (id, record);
        let n_bytes = encoded_bytes(&entry, ClusterVersion::NEWEST);
        let is_logged = entry.1.state != State::Committed || !planted::is(Bug::FinishedVoteReturns);
        let position = log.append(n_bytes, |out| {
            if is_logged {
                entry.write(out);
            }
        });
        self.index(log, id, Indexed { record: entry.1, owner, position, n_bytes });
    }

    /// Indexes a record that has been [replayed](replay).
    pub(crate) fn load(
        &mut self,
        log: &mut VoteLog,
        (id, (position, record)): (TransactionId, (Position, Record)),
        now: Duration,
    ) {
        log.keep(position);
        let owner = Owner { connection: None, deadline: now + ABANDONED_AFTER };
        let n_bytes = encoded_bytes(&record, ClusterVersion::NEWEST);
        self.index(log, id, Indexed { record, owner, position, n_bytes });
    }

    fn index(&mut self, log: &mut VoteLog, id: TransactionId, mut indexed: Indexed<W>) {
        let n_locks = indexed.vote().map_or(0, |vote| vote.writes.len() + vote.locks.len());
        indexed.n_bytes += (1 + n_locks) * OVERHEAD_BYTES;
        let index = match indexed.record.state {
            State::Voted(_) => &mut self.undecided,
            State::Committed if !planted::is(Bug::FinishLeavesNoMarker) => &mut self.markers,
            State::Committed | State::Aborted => return log.release(indexed.position),
        };
        self.n_bytes += indexed.n_bytes;
        index.insert(id, indexed);
    }

    /// Removes a vote. The caller must [store](Self::store) its successor in the same batch.
    pub(crate) fn take_vote(
        &mut self,
        log: &mut VoteLog,
        id: TransactionId,
    ) -> Option<(Record, Owner<W>)> {
        self.undecided.remove(&id).map(|indexed| self.release(log, indexed))
    }

    pub(crate) fn take_marker(
        &mut self,
        log: &mut VoteLog,
        id: TransactionId,
    ) -> Option<(Record, Owner<W>)> {
        self.markers.remove(&id).map(|indexed| self.release(log, indexed))
    }

    fn release(&mut self, log: &mut VoteLog, indexed: Indexed<W>) -> (Record, Owner<W>) {
        log.release(indexed.position);
        self.n_bytes -= indexed.n_bytes;
        (indexed.record, indexed.owner)
    }

    /// Changes a vote without changing its locks, and logs it again.
    pub(crate) fn edit(&mut self, log: &mut VoteLog, id: TransactionId, edit: impl Fn(&mut Vote)) {
        let taken = self.take_vote(log, id).or_else(|| self.take_marker(log, id));
        let Some((mut record, owner)) = taken else { return };
        if let State::Voted(vote) = &mut record.state {
            edit(vote);
        }
        self.store(log, id, record, owner);
    }

    /// Moves the records that hold up the log to its end.
    pub(crate) fn compact(&mut self, log: &mut VoteLog, now: Duration) {
        let is_old = |it: &Indexed<W>| it.owner.deadline <= now && log.is_far_behind(it.position);
        let old = self.undecided.iter().chain(&self.markers).filter(|(_, it)| is_old(it));
        for id in Vec::from_iter(old.map(|(id, _)| *id)) {
            self.edit(log, id, |_| {});
        }
    }

    /// Makes the votes of a connection count as abandoned. Returns whether it has any.
    pub(crate) fn abandon(&mut self, connection: W) -> bool {
        self.abandon_where(|indexed| indexed.owner.connection == Some(connection))
    }

    /// Makes some votes count as abandoned. Returns whether there are any.
    pub(crate) fn abandon_where(&mut self, matches: impl Fn(&Indexed<W>) -> bool) -> bool {
        let chosen = self.undecided.values_mut().filter(|indexed| matches(indexed));
        chosen.map(|indexed| indexed.owner.deadline = Duration::ZERO).count() > 0
    }

    /// The old votes, and the markers whose session is not `is_known` any more.
    pub(crate) fn report(&mut self, now: Duration, is_known: impl Fn(u64) -> bool) -> Vec<Report> {
        let votes = self.undecided.iter().filter(|(_, it)| it.owner.deadline <= now);
        let markers = self.markers.iter().filter(|(_, it)| !is_known(it.record.session));
        let mut old = Vec::from_iter(votes.chain(markers));
        old.sort_unstable_by_key(|(id, _)| id.0.wrapping_sub(self.next_reported));
        if let Some((next, _)) = old.get(MAX_REPORTED_ATTEMPTS) {
            self.next_reported = next.0;
        }
        let old = old.into_iter().take(MAX_REPORTED_ATTEMPTS);
        old.map(|(id, it)| Report { id: *id, roster: it.record.roster.clone() }).collect()
    }
}
