//! Pure. A router's side of the protocol, from the moment at which an attempt holds all its locks.
//! It chooses each round of requests from the results of the previous one.

use std::mem;

use commands::Growth;
use planted::Bug;
use ring::Point;
use store::RecordKey;

use crate::message::{Origins, Outcome, PubSubCommand, Request, Response, Ticket, Write, slot_of};
use crate::wire::write_bytes;

/// One shard's share of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part<S> {
    /// The shard that has granted the locks.
    pub shard: S,
    /// The ticket of those locks.
    pub ticket: Ticket,
    /// The writes to their keys. Empty if they were only read.
    pub writes: Vec<(RecordKey, Write)>,
    /// What the writes add to the disk.
    pub growth: Growth,
}

/// Why a request got no [`Response`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure<E> {
    /// The step was not executed, and never will be.
    Refused(E),
    /// The step may have been executed, or may still be.
    Unknown(E),
}

/// The result of an attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommitOutcome<E> {
    /// The reads are confirmed and the writes committed, so clients may get their replies.
    Committed,
    /// Nothing has changed, and another attempt may succeed.
    Conflict,
    /// Nothing has changed, because the origin of a forwarded request has given up on it.
    Fenced,
    /// Nothing has changed, because a step failed with this error.
    Failed(E),
    /// The attempt may have committed, and must not be repeated.
    Unknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Preparing,
    Committing,
    Resolving,
    Finishing(Outcome),
    Forgetting,
    Done,
}

/// Commits, aborts or recovers one attempt. `S` names a shard, and `E` is the caller's error.
///
/// Call [`Self::requests`] and [`Self::advance`] in turn. The steps after COMMIT are repeated until
/// they succeed. The caller may give up at any time, which leaves the rest to recovery.
#[derive(Debug)]
pub struct Commit<S, E> {
    phase: Phase,
    home: Point,
    /// The requests that present tickets. Each is sent at most once.
    prepares: Vec<(S, Request)>,
    commit: Option<(S, Request)>,
    /// The shards that may still have a ticket. The home shard is last.
    holders: Vec<S>,
    /// The slots that may still have intents.
    slots: Vec<Point>,
    origins: Origins,
    /// The slots of each FINISH in the current round.
    finishing: Vec<Vec<Point>>,
    /// Whether COMMIT got no response, and there has been no outcome since.
    is_in_doubt: bool,
    outcome: Option<CommitOutcome<E>>,
    retries: u32,
}

impl<S: Clone + PartialEq, E> Commit<S, E> {
    /// Commits an attempt that holds all its locks. Every shard that has given it a ticket needs a
    /// part, and `messages` need at least one.
    pub fn new(parts: Vec<Part<S>>, messages: Vec<PubSubCommand>, origins: Origins) -> Self {
        Self::with_home(None, parts, messages, origins)
    }

    /// Like [`Self::new`], but `at_home` may be one more part, whose shard then commits and
    /// publishes. If it has no writes, it needs an exclusive lock in the first slot of the ring.
    pub fn with_home(
        at_home: Option<Part<S>>,
        mut parts: Vec<Part<S>>,
        messages: Vec<PubSubCommand>,
        origins: Origins,
    ) -> Self {
        // The home shard stores its writes once instead of twice, so it should have the most.
        parts.sort_by_cached_key(|part| part.writes.iter().map(write_bytes).sum::<usize>());
        let at_home = at_home
            .or_else(|| parts.pop_if(|part| !part.writes.is_empty() || !messages.is_empty()));
        if planted::is(Bug::ReadsNotConfirmed) {
            parts.retain(|part| !part.writes.is_empty());
        }
        let first_write = at_home.as_ref().and_then(|part| part.writes.first());
        let home = first_write.map_or(Point::MIN, |(key, _)| slot_of(key.point()));
        let intents = parts.iter().flat_map(|part| &part.writes);
        let mut slots: Vec<Point> = intents.map(|(key, _)| slot_of(key.point())).collect();
        slots.sort_unstable();
        slots.dedup();

        let mut this = Self::starting(Phase::Preparing, home, slots.clone());
        for Part { shard, ticket, writes, growth } in parts {
            this.holders.push(shard.clone());
            this.prepares.push((shard, Request::Prepare { ticket, home, writes, growth }));
        }
        if let Some(Part { shard, ticket, writes, growth }) = at_home {
            let origins = origins.in_slots(|slot| slots.binary_search(slot).is_err());
            let request =
                Request::Commit { ticket, home, writes, growth, slots, messages, origins };
            this.holders.push(shard.clone());
            this.commit = Some((shard, request));
        }
        this.origins = origins;
        if this.prepares.is_empty() {
            this.advance(Vec::new());
        }
        this
    }

    /// Releases the locks, and the places in queues, of an attempt that has not begun to commit.
    /// There is no outcome.
    pub fn abort(shards: Vec<S>) -> Self {
        let phase = Phase::Finishing(Outcome::Aborted);
        Self { holders: shards, ..Self::starting(phase, Point::MIN, Vec::new()) }
    }

    /// Completes an [abandoned](crate::Abandoned) attempt if it has committed, and otherwise
    /// discards its intents in `slots`. There is no outcome.
    pub fn recover(home: Point, slots: Vec<Point>) -> Self {
        if planted::is(Bug::IntentsTimeOut) && !slots.is_empty() {
            return Self::starting(Phase::Finishing(Outcome::Aborted), home, slots);
        }
        Self::starting(Phase::Resolving, home, slots)
    }

    const fn starting(phase: Phase, home: Point, slots: Vec<Point>) -> Self {
        Self {
            phase,
            home,
            prepares: Vec::new(),
            commit: None,
            holders: Vec::new(),
            slots,
            origins: Origins(Vec::new()),
            finishing: Vec::new(),
            is_in_doubt: false,
            outcome: None,
            retries: 0,
        }
    }

    /// Returns the outcome once, as soon as it is known. Requests may remain.
    pub fn take_outcome(&mut self) -> Option<CommitOutcome<E>> {
        self.outcome.take()
    }

    /// How often the next round has failed already. Back off unless this is 0.
    pub const fn retries(&self) -> u32 {
        self.retries
    }

    /// The next round, given the current owner of each slot. Send each request at most once. An
    /// empty round is the end.
    pub fn requests(&mut self, owner: impl Fn(Point) -> S) -> Vec<(S, Request)> {
        let home = self.home;
        match self.phase {
            Phase::Preparing => mem::take(&mut self.prepares),
            Phase::Committing => self.commit.take().into_iter().collect(),
            Phase::Resolving => vec![(owner(home), Request::Resolve { home })],
            Phase::Finishing(outcome) => self.finishes(outcome, owner),
            Phase::Forgetting => vec![(owner(home), Request::Forget { home })],
            Phase::Done => Vec::new(),
        }
    }

    /// Holders are told only once, because their tickets also expire.
    fn finishes(&mut self, outcome: Outcome, owner: impl Fn(Point) -> S) -> Vec<(S, Request)> {
        let mut groups: Vec<(S, Vec<Point>)> =
            self.holders.drain(..).map(|shard| (shard, Vec::new())).collect();
        for slot in self.slots.drain(..) {
            let owner = owner(slot);
            match groups.iter_mut().find(|(shard, _)| *shard == owner) {
                Some((_, slots)) => slots.push(slot),
                None => groups.push((owner, vec![slot])),
            }
        }
        self.finishing = groups.iter().map(|(_, slots)| slots.clone()).collect();
        let finish = |(shard, mut slots): (S, Vec<Point>)| {
            slots.sort_unstable();
            let origins = self.origins.in_slots(|slot| slots.binary_search(slot).is_ok());
            (shard, Request::Finish { outcome, slots, origins })
        };
        groups.into_iter().map(finish).collect()
    }

    /// Takes one result for each request of the round, in the same order.
    pub fn advance(&mut self, mut results: Vec<Result<Response, Failure<E>>>) {
        let next = match self.phase {
            Phase::Preparing => self.after_prepare(results),
            Phase::Committing => self.after_commit(results.pop()),
            Phase::Resolving => self.after_resolve(results.pop().and_then(Result::ok)),
            Phase::Finishing(outcome) => self.after_finish(outcome, &results),
            Phase::Forgetting if results.iter().any(Result::is_err) => Phase::Forgetting,
            Phase::Forgetting | Phase::Done => Phase::Done,
        };
        self.retries = if next == self.phase { self.retries.saturating_add(1) } else { 0 };
        self.phase = next;
    }

    fn after_prepare(&mut self, results: Vec<Result<Response, Failure<E>>>) -> Phase {
        let n_prepares = self.holders.len() - usize::from(self.commit.is_some());
        let n_confirmed = results.iter().filter(|it| matches!(it, Ok(Response::Done))).count();
        let mut answered = results.iter().map(Result::is_ok);
        self.holders.retain(|_| answered.next() != Some(true));
        if n_confirmed != n_prepares {
            // COMMIT will never be sent, so it does not matter what became of a PREPARE.
            self.commit = None;
            return self.conclude(match results.into_iter().find_map(Result::err) {
                Some(Failure::Refused(error) | Failure::Unknown(error)) => {
                    CommitOutcome::Failed(error)
                }
                None => CommitOutcome::Conflict,
            });
        }
        if self.commit.is_some() {
            Phase::Committing
        } else {
            self.conclude(CommitOutcome::Committed)
        }
    }

    fn after_commit(&mut self, result: Option<Result<Response, Failure<E>>>) -> Phase {
        match result {
            Some(Ok(Response::Done)) => self.conclude(CommitOutcome::Committed),
            Some(Ok(Response::Revoked)) => {
                self.holders.clear();
                self.conclude(CommitOutcome::Conflict)
            }
            Some(Ok(Response::Fenced)) => self.conclude(CommitOutcome::Fenced),
            Some(Err(Failure::Refused(error))) => self.conclude(CommitOutcome::Failed(error)),
            // Without intents there is no decision to ask for.
            _ if self.slots.is_empty() => self.conclude(unknown()),
            _ => {
                self.holders.clear();
                self.is_in_doubt = true;
                Phase::Resolving
            }
        }
    }

    /// Records the outcome, and returns the phase that cleans up after it.
    fn conclude(&mut self, outcome: CommitOutcome<E>) -> Phase {
        if !matches!(self.outcome.insert(outcome), CommitOutcome::Committed) {
            return Phase::Finishing(Outcome::Aborted);
        }
        self.holders.clear();
        if self.slots.is_empty() { Phase::Done } else { Phase::Finishing(Outcome::Committed) }
    }

    fn end_doubt(&mut self, outcome: CommitOutcome<E>) {
        if mem::take(&mut self.is_in_doubt) {
            self.outcome = Some(outcome);
        }
    }

    fn after_resolve(&mut self, response: Option<Response>) -> Phase {
        match response {
            Some(Response::Decided(slots)) => {
                self.end_doubt(CommitOutcome::Committed);
                self.slots = slots;
                Phase::Finishing(Outcome::Committed)
            }
            // It has aborted, or another router has completed it and left nothing to discard.
            Some(Response::Undecided) => Phase::Finishing(Outcome::Aborted),
            _ => Phase::Resolving,
        }
    }

    fn after_finish(
        &mut self,
        outcome: Outcome,
        results: &[Result<Response, Failure<E>>],
    ) -> Phase {
        for (index, slots) in mem::take(&mut self.finishing).into_iter().enumerate() {
            match results.get(index) {
                Some(Ok(Response::Done)) => {}
                // A decision would have outlived this intent, so there never was one.
                Some(Ok(Response::Discarded)) => self.end_doubt(CommitOutcome::Conflict),
                _ if planted::is(Bug::DecisionForgottenEarly) => {}
                _ => self.slots.extend(slots),
            }
        }
        if !self.slots.is_empty() {
            return Phase::Finishing(outcome);
        }
        self.end_doubt(unknown());
        match outcome {
            Outcome::Committed => Phase::Forgetting,
            Outcome::Aborted => Phase::Done,
        }
    }
}

fn unknown<E>() -> CommitOutcome<E> {
    if planted::is(Bug::RetryUnknownCommit) {
        CommitOutcome::Conflict
    } else {
        CommitOutcome::Unknown
    }
}
