//! Pure. A shard's side of a unit: what each step does to its locks, votes and markers (ADR 81).

use std::mem;
use std::time::Duration;

use invariant::invariant;
use planted::Bug;
use ring::Point;
use store::{RecordKey, VoteLog};

use super::Participant;
use crate::effects::StepError;
use crate::locks::exclusive;
use crate::message::{Access, DatabaseLock, LockMode, Outcome, Ticket, TransactionId, Write};
use crate::nominations::{MAX_NOMINATIONS, Nomination};
use crate::records::{ABANDONED_AFTER, Owner};
use crate::units::votes::{Record, State, replay};
use crate::units::{Ballot, MARKER_LIFETIME, Part, Report, Roster, Standing, VOTING_PERIOD, Vote};

/// How long a wait is remembered after its end, in case its part has yet to be looked at again.
const WAIT_RETENTION: Duration = Duration::from_secs(60);

/// What a part may do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// No lock is in its way, so it may be executed.
    Run,
    /// It has a place in the queues. Its connection is woken when it should ask again.
    Wait,
    /// It must decline.
    GiveUp,
}

/// A part that has had to wait, and has not been answered yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiting {
    until: Duration,
    /// Whether its unit has been aborted or retracted meanwhile.
    is_cancelled: bool,
}

impl<W: Copy + Ord> Participant<W> {
    /// Loads the votes and markers. Returns false if the log is damaged, so that any key may have
    /// a vote.
    pub fn load_votes(&mut self, log: &mut VoteLog, now: Duration) -> bool {
        let Some(records) = log.take_loaded().and_then(replay) else { return false };
        for record in records.into_iter().filter(|_| !planted::is(Bug::VotesNotLoaded)) {
            self.votes.load(log, record, now);
        }
        for (id, indexed) in self.votes.undecided() {
            let Some(vote) = indexed.vote() else { continue };
            vote.all_locks().for_each(|(point, mode)| self.locks.add_stored(*id, point, mode));
            self.locks.store_databases(*id, vote.demand());
        }
        true
    }

    /// Whether the limits on memory and on the log allow another vote.
    pub fn has_room_for_vote(&self, log: &VoteLog) -> bool {
        self.index.n_bytes + self.votes.n_bytes < self.limits.intent_bytes && !log.is_full()
    }

    /// Decides whether a part can have all of these distinct `locks` now, and wounds the younger
    /// tickets if so. Unless it waits, the caller must [end](Self::end_part) it.
    pub fn admit_part(
        &mut self,
        id: TransactionId,
        part: &Part,
        (locks, access): (&[(Point, LockMode)], Access),
        waiter: W,
        now: Duration,
    ) -> Turn {
        let waiting = self.waiting.get(&id).copied();
        if waiting.is_some_and(|it| it.is_cancelled) || self.votes.get(id).is_some() {
            return Turn::GiveUp;
        }
        if waiting.is_none() && part.candidate.is_some_and(|it| it.is_willing) {
            for point in exclusive(locks) {
                self.contention.record_request(point, self.locks.has_writer(point), now);
            }
        }
        if self.locks.admit_part(id, part.priority, (locks, access)) {
            self.record_grants(part.candidate, part.priority, exclusive(locks), waiter, now);
            return Turn::Run;
        }
        let until = waiting.map_or(now + part.patience.min(VOTING_PERIOD), |it| it.until);
        let is_foreign =
            |it: &Nomination| part.candidate.is_none_or(|own| own.worker != it.nominee.worker);
        // The holder of a database may be waiting for this unit's vote on another shard, and would
        // keep all of that database's writers waiting too.
        if until <= now
            || part.roster.members.len() > 1 && self.locks.excludes(access)
            || !self.locks.has_room(locks.len(), self.limits.lock_bytes)
            || part.yields && self.nominations_of(locks, now).iter().any(is_foreign)
        {
            return Turn::GiveUp;
        }
        self.waiting.insert(id, Waiting { until, is_cancelled: false });
        self.locks.queue_part(id, part.priority, (locks.to_vec(), access), waiter, until);
        Turn::Wait
    }

    /// Notes that a part is being answered.
    pub fn end_part(&mut self, id: TransactionId) {
        if self.waiting.remove(&id).is_some() {
            self.locks.end(id);
        }
    }

    /// The nominations that go with the answer to a part.
    pub fn nominations_of(&self, locks: &[(Point, LockMode)], now: Duration) -> Vec<Nomination> {
        let points = locks.iter().take_while(|_| !self.contention.is_empty());
        let all = points.filter_map(|(point, _)| self.contention.nomination(*point, now));
        all.take(MAX_NOMINATIONS).collect()
    }

    /// Consumes a ticket that holds a lock on whole databases, and returns that lock.
    pub fn take_database_lock(
        &mut self,
        id: TransactionId,
        ticket: Ticket,
    ) -> Option<DatabaseLock> {
        let lock = self.database_lock_of(id, ticket);
        self.locks.end(id);
        lock
    }

    /// The lock on whole databases that a ticket holds.
    pub fn database_lock_of(&mut self, id: TransactionId, ticket: Ticket) -> Option<DatabaseLock> {
        self.locks.attempt(id).filter(|attempt| attempt.ticket == Some(ticket))?;
        self.locks.database_lock_of(id)
    }

    /// Consumes the ticket of a ballot. Returns the vote that must be [logged](Self::vote) at once,
    /// or `None` if the ticket has ended.
    ///
    /// # Errors
    /// Fails if the ballot writes without a lock.
    pub fn accept_ballot(
        &mut self,
        id: TransactionId,
        Ballot { roster, ticket, writes, flush, receipts, .. }: Ballot,
        now_ms: u64,
    ) -> Result<Option<(Roster, Vote)>, StepError> {
        let database_lock = self.database_lock_of(id, ticket).filter(|_| flush.is_some());
        let Some(attempt) = self.locks.attempt(id) else { return Ok(None) };
        let access = Access { databases: attempt.databases, writes: true };
        // A collection may have changed only in its pages.
        let has_pages = writes.iter().any(|(key, _)| key.as_page().is_some());
        let heads = exclusive(&attempt.held).take_while(|_| has_pages);
        let locks = heads.map(|point| (point, LockMode::Exclusive)).collect();
        if self.consume(id, ticket, &writes, None, now_ms)?.is_none() {
            return Ok(None);
        }
        if flush.is_some() && !database_lock.is_some_and(|lock| lock.is_exclusive) {
            return Err(StepError::NotLocked);
        }
        let vote =
            Vote { writes, locks, access, database_lock, flush, receipts, ..Vote::default() };
        Ok(self.votes.get(id).is_none().then_some((roster, vote)))
    }

    /// Logs the vote of a part that has just had its [turn](Turn::Run) on `connection`, which has
    /// this `session`. Its locks hold until the outcome is known. Its age counts from `now`.
    pub fn vote(
        &mut self,
        log: &mut VoteLog,
        id: TransactionId,
        (roster, vote): (Roster, Vote),
        (connection, session): (W, u64),
        now: Duration,
    ) {
        invariant!(self.votes.get(id).is_none(), "OneOutcome: a part votes once");
        invariant!(
            vote.all_locks().all(|(point, _)| !self.locks.blocks_reads(point)),
            "Held: a vote has no key that another transaction holds exclusively"
        );
        for (point, mode) in vote.all_locks() {
            if mode == LockMode::Exclusive {
                self.locks.revoke_readers(point, None);
            }
            self.locks.add_stored(id, point, mode);
        }
        self.locks.store_databases(id, vote.demand());
        let owner = Owner { connection: Some(connection), deadline: now + ABANDONED_AFTER };
        self.votes.store(log, id, Record { roster, session, state: State::Voted(vote) }, owner);
    }

    /// The undecided vote of a unit.
    pub fn vote_of(&self, id: TransactionId) -> Option<&Vote> {
        self.votes.get(id)?.vote()
    }

    /// Executes FINISH. Returns the vote to apply in the same batch.
    #[must_use]
    pub fn finish_unit(
        &mut self,
        log: &mut VoteLog,
        id: TransactionId,
        outcome: Outcome,
    ) -> Option<Vote> {
        self.cancel_wait(id);
        let (mut record, owner) = self.votes.take_vote(log, id)?;
        let next = if outcome == Outcome::Committed { State::Committed } else { State::Aborted };
        let State::Voted(vote) = mem::replace(&mut record.state, next) else { return None };
        self.locks.unstore_databases(id, vote.demand());
        let n_released: usize =
            vote.all_locks().map(|(point, _)| self.locks.remove_stored(id, point)).sum();
        invariant!(
            n_released == vote.all_locks().count(),
            "Held: a vote keeps its locks until its outcome"
        );
        self.votes.store(log, id, record, owner);
        (outcome == Outcome::Committed).then_some(vote)
    }

    fn cancel_wait(&mut self, id: TransactionId) {
        if let Some(waiting) = self.waiting.get_mut(&id) {
            waiting.is_cancelled = true;
            self.locks.end(id);
        }
    }

    /// Executes RETRACT. Returns `None` if the shard has neither a vote nor a marker. The caller
    /// must then keep a part that has not arrived from voting.
    pub fn retract(&mut self, log: &mut VoteLog, id: TransactionId) -> Option<Standing> {
        self.cancel_wait(id);
        Some(match self.votes.get(id)?.vote() {
            None => Standing::Committed,
            Some(vote) if vote.is_pinned && !planted::is(Bug::PinnedVoteIsRetracted) => {
                Standing::Pinned
            }
            Some(_) => {
                let _ = self.finish_unit(log, id, Outcome::Aborted);
                Standing::Missing
            }
        })
    }

    /// Executes QUERY. `None` means the same as for [`Self::retract`].
    pub fn query(&mut self, log: &mut VoteLog, id: TransactionId) -> Option<Standing> {
        self.cancel_wait(id);
        let Some(vote) = self.votes.get(id)?.vote() else { return Some(Standing::Committed) };
        if !vote.is_pinned {
            self.votes.edit(log, id, |vote| vote.is_pinned = true);
        }
        Some(Standing::Pinned)
    }

    /// Drops a marker, unless `is_needed` holds for its session.
    pub fn forget_unit(
        &mut self,
        log: &mut VoteLog,
        id: TransactionId,
        is_needed: impl FnOnce(u64) -> bool,
    ) {
        if self.votes.get(id).is_some_and(|it| !is_needed(it.record.session)) {
            self.votes.take_marker(log, id);
        }
    }

    /// Like [`Self::flush_intents`], for the votes.
    pub fn flush_votes(&mut self, log: &mut VoteLog, includes: impl Fn(&RecordKey) -> bool) {
        let is_hit = |(key, write): &(RecordKey, Write)| includes(key) && *write != Write::Remove;
        let votes = self.votes.undecided().filter_map(|(id, it)| Some((*id, it.vote()?)));
        let hit = votes.filter(|(_, vote)| vote.writes.iter().any(is_hit));
        for id in Vec::from_iter(hit.map(|(id, _)| id)) {
            self.votes.edit(log, id, |vote| {
                vote.writes.iter_mut().filter(|it| is_hit(it)).for_each(|it| it.1 = Write::Remove);
            });
        }
    }

    /// Whether an undecided vote locks a covered key.
    pub fn has_vote_in(&self, covers: impl Fn(Point) -> bool) -> bool {
        let mut votes = self.votes.undecided().filter_map(|(_, indexed)| indexed.vote());
        votes.any(|it| it.database_lock.is_some() || it.all_locks().any(|(point, _)| covers(point)))
    }

    /// Makes the votes that have receipts for a session count as abandoned. Returns whether there
    /// are any.
    pub fn abandon_votes_for(&mut self, session: u64) -> bool {
        let has_receipt = |vote: &Vote| vote.receipts.iter().any(|it| it.session == session);
        self.votes.abandon_where(|indexed| indexed.vote().is_some_and(has_receipt))
    }

    /// The sessions of the markers that have reached [`MARKER_LIFETIME`].
    pub fn neglected_sessions(&self, now: Duration) -> impl Iterator<Item = u64> {
        let old = self.votes.markers().filter(move |it| it.owner.deadline + MARKER_LIFETIME <= now);
        old.map(|indexed| indexed.record.session)
    }

    /// Does the periodic work, and returns the units to recover: those with an old vote, and those
    /// with a marker whose session is not `is_known` any more.
    pub fn abandoned_units(
        &mut self,
        log: &mut VoteLog,
        now: Duration,
        is_known: impl Fn(u64) -> bool,
    ) -> Vec<Report> {
        self.waiting.retain(|_, waiting| now < waiting.until + WAIT_RETENTION);
        self.votes.compact(log, now);
        self.votes.report(now, is_known)
    }
}
