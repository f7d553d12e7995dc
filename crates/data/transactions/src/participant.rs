//! Pure. A shard's side of the protocol: what each step does to its locks, intents and decisions.

mod steps;
mod units;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use planted::Bug;
use ring::{DatabaseSet, Point};
use store::TransactionRecordKind::{Decision, Intent};
use store::{RecordKey, TransactionRecord};

use crate::effects::{Effects, StepError};
use crate::locks::{Admission, Demand, LOCK_BYTES, LockTable, Wake, exclusive};
use crate::message::{Access, Lock, LockMode, Priority, Ticket, TransactionId, Write, slot_of};
use crate::nominations::{Candidate, Contention, MAX_NOMINATIONS, Nomination, WorkerId};
use crate::records::{ABANDONED_AFTER, Abandoned, Index, Owner, Stored};
use crate::units::votes::Votes;

pub use units::Turn;

/// The memory that transactions may use on a shard, in bytes. Attempts that do not fit beside the
/// others are revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// For locks, at [`LOCK_BYTES`] each.
    pub lock_bytes: usize,
    /// For intents, decisions and votes. One request may exceed it, so that a large one cannot
    /// starve.
    pub intent_bytes: usize,
}

/// What a shard currently keeps for transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The attempts that hold or await locks.
    pub tickets: usize,
    /// The intents, of which an attempt has one for each slot.
    pub intents: usize,
    /// The decisions.
    pub decisions: usize,
    /// The undecided votes of units.
    pub votes: usize,
    /// The markers of committed units.
    pub markers: usize,
    /// The intents and decisions that cannot be read.
    pub damaged_records: usize,
}

/// The transactions of one shard. `W` names a router's connection, for wake-ups. A [`Duration`] is
/// a time on the shard's monotonic clock.
///
/// Before each step, the shard must check its lease, [`Request::points`] and [`Request::growth`].
#[derive(Debug)]
pub struct Participant<W> {
    limits: Limits,
    locks: LockTable<W>,
    index: Index<W>,
    votes: Votes<W>,
    waiting: BTreeMap<TransactionId, units::Waiting>,
    contention: Contention,
    /// The connections of the workers that may be nominees.
    candidates: Vec<(W, WorkerId)>,
}

impl<W: Copy + Ord> Participant<W> {
    /// Starts without any records. [Load](Self::load) those of a range before serving it.
    pub fn new(limits: Limits) -> Self {
        let contention = Contention::default();
        Self {
            limits,
            locks: LockTable::new(),
            index: Index::new(),
            votes: Votes::new(),
            waiting: BTreeMap::new(),
            contention,
            candidates: vec![],
        }
    }

    /// Changes the limits for further transactions.
    pub const fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Whether plain commands may ignore transactions altogether.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.locks.is_empty() && self.index.damaged.is_empty()
    }

    /// Whether no command may write the key at `point`.
    #[inline]
    pub fn is_locked(&self, point: Point) -> bool {
        !self.is_idle() && (self.locks.blocks_writes(point) || self.index.is_closed(point))
    }

    /// Whether a [locked](Self::is_locked) key may still be read, because its locks are shared.
    pub fn allows_reads(&self, point: Point) -> bool {
        !self.locks.blocks_reads(point) && !self.index.is_closed(point)
    }

    /// Whether a lock on the whole `database` keeps a plain command from running.
    #[inline]
    pub fn locks_database(&self, database: Option<u8>, writes: bool) -> bool {
        !self.locks.is_empty()
            && self.locks.excludes(Access { databases: database.into_iter().collect(), writes })
    }

    /// Whether anyone holds a lock on a whole database.
    pub fn has_database_lock(&self) -> bool {
        self.locks.excludes(Access { databases: DatabaseSet::ALL, writes: true })
    }

    /// Notes that a plain command was refused for another reason than a lock on its key. `waiter`
    /// is woken when a lock on a database ends, or by [`Self::wake_set_aside`].
    pub fn set_aside(&mut self, point: Point, waiter: W) {
        self.locks.set_aside(point, waiter);
    }

    /// Wakes the commands that were [set aside](Self::set_aside) for a key.
    pub fn wake_set_aside(&mut self, point: Point) {
        self.locks.wake_set_aside(point);
    }

    /// Notes that a plain command was refused. Once the key is free, `waiter` is woken, and no
    /// transaction gets the key for up to [`MAX_RESERVATION`](crate::MAX_RESERVATION).
    pub fn note_refused(&mut self, point: Point, waiter: W) {
        if !self.index.is_closed(point) {
            self.locks.add_refused(point, waiter);
        }
    }

    /// Notes that a plain command of `waiter` has run, which ends its reservation.
    #[inline]
    pub fn note_served(&mut self, point: Point, waiter: W) {
        if !self.locks.is_empty() {
            self.locks.end_reservation(point, waiter);
        }
    }

    /// Notes that a key was written or removed, which revokes its soft and shared locks. That
    /// spares the attempt whose own `fetch` has removed an expired key.
    #[inline]
    pub fn note_written(&mut self, point: Point, fetch: Option<TransactionId>) {
        if !self.locks.is_empty() && !planted::is(Bug::SoftLockSurvivesWrite) {
            self.locks.revoke_readers(point, fetch);
        }
    }

    /// Locks all keys of the request, or none. `fresh` is a random ticket, which is used if the
    /// attempt has none. A granted request may be repeated.
    ///
    /// # Errors
    /// Fails if the attempt has too many keys, or if one may have an unreadable intent.
    pub fn lock(
        &mut self,
        id: TransactionId,
        lock: &Lock,
        waiter: W,
        fresh: Ticket,
        now: Duration,
    ) -> Result<Admission, StepError> {
        let points = self.locks.missing(id, lock);
        if points.iter().any(|(point, _)| self.index.is_closed(*point)) {
            return Err(StepError::Damaged);
        }
        let n_held = self.locks.attempt(id).map(|attempt| attempt.held.len());
        let max_keys = (self.limits.lock_bytes / LOCK_BYTES).saturating_sub(1);
        if n_held.unwrap_or(0) + points.len() > max_keys {
            return Err(StepError::TooManyKeys(max_keys));
        }
        let n_awaited = self.locks.n_awaited(id);
        let n_added = usize::from(n_held.is_none()) + points.len().saturating_sub(n_awaited);
        if self.locks.n_bytes() + n_added * LOCK_BYTES > self.limits.lock_bytes {
            // Waiting for memory while holding locks could deadlock.
            self.locks.end(id);
            return Ok(Admission::Revoked);
        }
        let candidate = lock.options.candidate;
        if n_awaited == 0 && candidate.is_some_and(|it| it.is_willing) {
            for point in exclusive(&points) {
                self.contention.record_request(point, self.locks.has_writer(point), now);
            }
        }
        let admission = self.locks.acquire(id, lock, points, waiter, fresh, now);
        if let Some(attempt) = self.locks.attempt(id).filter(|_| !self.contention.is_empty()) {
            let granted = attempt.held.get(n_held.unwrap_or(0)..).unwrap_or_default();
            let granted = Vec::from_iter(exclusive(granted));
            self.record_grants(candidate, lock.priority, granted, waiter, now);
        }
        Ok(admission)
    }

    /// Lets exclusive locks count toward nominations.
    fn record_grants(
        &mut self,
        candidate: Option<Candidate>,
        priority: Priority,
        points: impl IntoIterator<Item = Point>,
        waiter: W,
        now: Duration,
    ) {
        let Some(candidate) = candidate.filter(|_| !self.contention.is_empty()) else { return };
        for point in points {
            self.contention.record_grant(point, candidate, priority.started_micros, now);
        }
        if self.candidates.iter().all(|(connection, _)| *connection != waiter) {
            self.candidates.push((waiter, candidate.worker));
        }
    }

    /// Ends the tickets and nominations of a connection that has closed. Returns whether it has
    /// left any records, which count as [abandoned](Self::abandoned) from now on.
    pub fn disconnect(&mut self, closed: W) -> bool {
        self.locks.end_where(|attempt| attempt.connection == closed);
        for (_, worker) in self.candidates.extract_if(.., |(connection, _)| *connection == closed) {
            self.contention.dismiss(worker);
        }
        self.index.abandon(closed) | self.votes.abandon(closed)
    }

    /// The nominations that go with the response to a request for locks.
    pub fn nominations(&self, lock: &Lock, now: impl FnOnce() -> Duration) -> Vec<Nomination> {
        if lock.options.candidate.is_none() || self.contention.is_empty() {
            return Vec::new();
        }
        let now = now();
        let all = lock.points().filter_map(|point| self.contention.nomination(point, now));
        all.take(MAX_NOMINATIONS).collect()
    }

    /// The Unix time at which to judge the expiry of a locked key: `now_ms` of the first call for
    /// this lock. A key thus neither expires between two fetches nor comes back to life.
    pub fn fetched_at_ms(&mut self, id: TransactionId, point: Point, now_ms: u64) -> u64 {
        self.locks.fetched_at_ms(id, point, now_ms)
    }

    /// Notes what a grant has revealed: writes of `batch`, and live keys under soft or shared locks
    /// of which the first expires at `expiry_ms`. Others can see that, so it ends the ticket.
    pub fn note_fetched(&mut self, id: TransactionId, batch: u64, expiry_ms: Option<u64>) {
        if let Some(attempt) = self.locks.attempt(id) {
            attempt.fetched_batch = attempt.fetched_batch.max(batch);
            attempt.first_expiry_ms = attempt.first_expiry_ms.min(expiry_ms.unwrap_or(u64::MAX));
        }
    }

    /// Indexes the encoded copy, because the original keeps a connection's whole buffer alive.
    fn store(
        &mut self,
        record: TransactionRecord,
        stored: &Stored,
        owner: Owner<W>,
    ) -> (TransactionRecord, Option<Bytes>) {
        let value = Some(stored.encode());
        self.reindex(record, value.clone(), owner);
        (record, value)
    }

    fn delete(&mut self, record: TransactionRecord, effects: &mut Effects) -> Option<Stored> {
        let is_damaged = self.index.damaged.contains(&record);
        let stored = self.unindex(record);
        if is_damaged || stored.is_some() {
            effects.records.push((record, None));
        }
        stored
    }

    fn unindex(&mut self, record: TransactionRecord) -> Option<Stored> {
        let stored = self.index.remove(record)?;
        for (key, _) in stored.writes() {
            self.locks.remove_stored(TransactionId(record.id), key.point());
        }
        self.locks.unstore_databases(TransactionId(record.id), demand_of(&stored));
        Some(stored)
    }

    /// Indexes a stored record, whose `value` is `None` if it could not be read. Returns false if
    /// it is damaged. A damaged intent locks its whole slot.
    pub fn load(&mut self, record: TransactionRecord, value: Option<Bytes>, now: Duration) -> bool {
        let unknown = Owner { connection: None, deadline: now + ABANDONED_AFTER };
        self.reindex(record, value, self.index.owner(record).unwrap_or(unknown))
    }

    fn reindex(
        &mut self,
        record: TransactionRecord,
        value: Option<Bytes>,
        owner: Owner<W>,
    ) -> bool {
        self.unindex(record);
        let Some(stored) = self.index.insert(record, value, owner) else { return false };
        for (key, _) in stored.writes() {
            self.locks.add_stored(TransactionId(record.id), key.point(), LockMode::Exclusive);
        }
        self.locks.store_databases(TransactionId(record.id), demand_of(stored));
        true
    }

    /// Drops the records of slots that the shard no longer owns from memory.
    pub fn unload(&mut self, covers: impl Fn(Point) -> bool) {
        let records: Vec<_> = self.records().filter(|record| covers(record.slot)).collect();
        for record in records {
            self.unindex(record);
        }
    }

    /// Ends the attempts that hold or await a covered key. Call it when a range freezes or closes.
    pub fn revoke(&mut self, covers: impl Fn(Point) -> bool) {
        if !planted::is(Bug::TicketSurvivesHandoff) {
            self.locks.revoke(covers);
        }
    }

    /// Ends the attempts that hold whole databases. Call it when any range freezes or closes.
    pub fn revoke_databases(&mut self) {
        if !planted::is(Bug::DatabaseLockSurvivesHandoff) {
            self.locks.revoke_databases();
        }
    }

    /// Ends the attempts that may hold a covered key of this database, which is being flushed.
    pub fn revoke_in(&mut self, database: u8, covers: impl Fn(Point) -> bool) {
        self.locks.end_where(|attempt| {
            attempt.databases.contains(database) && attempt.held.iter().any(|it| covers(it.0))
        });
    }

    /// Orders a flush after the prepared attempts, by turning their writes to its keys into
    /// removals. Returns the changed records, which belong in the batch of the flush.
    #[must_use]
    pub fn flush_intents(
        &mut self,
        includes: impl Fn(&RecordKey) -> bool,
    ) -> Vec<(TransactionRecord, Bytes)> {
        self.index.flush(includes)
    }

    /// All intents and decisions, including damaged ones.
    pub fn records(&self) -> impl Iterator<Item = TransactionRecord> {
        self.index.records()
    }

    /// The intents and decisions that cannot be read.
    pub fn damaged(&self) -> &[TransactionRecord] {
        &self.index.damaged
    }

    /// Drops one record from memory, whatever the outcome of its attempt.
    pub fn discard(&mut self, record: TransactionRecord) {
        self.unindex(record);
    }

    /// The points that have an exclusive lock or a readable intent.
    pub fn locked_points(&self) -> impl Iterator<Item = Point> {
        self.locks.exclusive_points().chain(self.intent_keys().map(RecordKey::point))
    }

    /// The memory of the locks and records, in bytes.
    pub fn n_bytes(&self) -> usize {
        self.locks.n_bytes() + self.index.n_bytes + self.votes.n_bytes
    }

    /// The keys and pages that intents and votes would write.
    pub fn intent_keys(&self) -> impl Iterator<Item = &RecordKey> {
        let votes = self.votes.undecided().filter_map(|(_, indexed)| indexed.vote());
        self.index.intent_keys().chain(votes.flat_map(|vote| &vote.writes).map(|(key, _)| key))
    }

    /// What finishing an attempt would write to a slot.
    pub fn intent_writes(&self, id: TransactionId, slot: Point) -> Vec<(RecordKey, Write)> {
        self.index.get(intent(id, slot)).map(|it| it.writes().to_vec()).unwrap_or_default()
    }

    /// The attempts whose records have reached [`ABANDONED_AFTER`]. If
    /// there are too many for one report, the next call continues with the others.
    pub fn abandoned(&mut self, now: Duration) -> Vec<Abandoned> {
        self.index.abandoned(now)
    }

    /// The IDs of the attempts that have a decision. At any instant, the intents with the IDs that
    /// some shard returns are committed, and no others are.
    pub fn decisions(&self) -> impl Iterator<Item = u64> {
        let decisions = self.records().filter(|record| record.kind == Decision);
        decisions.map(|record| record.id).filter(|_| !planted::is(Bug::BarrierOmitsDecisions))
    }

    /// Whether [`Self::poll`] is due before its deadline.
    #[inline]
    pub fn needs_poll(&self) -> bool {
        self.locks.needs_poll()
    }

    /// When [`Self::poll`] is due at the latest.
    pub fn next_deadline(&self) -> Option<Duration> {
        self.locks.next_deadline()
    }

    /// Ends the tickets and reservations that have expired, and returns whom to wake.
    pub fn poll(&mut self, now: Duration) -> Vec<(W, Wake)> {
        self.locks.poll(now)
    }

    /// Counts the tickets and the records.
    pub fn usage(&self) -> Usage {
        let count = |kind| self.records().filter(|record| record.kind == kind).count();
        Usage {
            tickets: self.locks.n_attempts(),
            intents: count(Intent),
            decisions: count(Decision),
            votes: self.votes.undecided().len(),
            markers: self.votes.markers().len(),
            damaged_records: self.index.damaged.len(),
        }
    }
}

fn demand_of(stored: &Stored) -> Demand {
    let databases = stored.writes().iter().filter_map(|(key, _)| key.database()).collect();
    Demand { access: Access { databases, writes: true }, lock: None }
}

fn intent(id: TransactionId, slot: Point) -> TransactionRecord {
    TransactionRecord { kind: Intent, id: id.0, slot: slot_of(slot) }
}
