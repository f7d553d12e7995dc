//! Shell. Runs a batch of requests, in order, on copies of their records.
//!
//! Commands and scripts cannot wait for the network. A request that reaches a key without a copy
//! therefore notes the *miss*, guesses that the key does not exist, and goes on, as do the requests
//! after it. One *round* then locks and fetches all that they have missed. A run is *settled* once
//! it and all earlier runs have guessed right. From the first that has not, they are repeated.

mod copies;
mod hints;
mod misses;
mod pages;
mod staging;
mod view;

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use commands::{CommandError, Growth};
use planted::Bug;
use resp::Command;
use resp::redis::Reply;
use ring::Point;
use shell::clock::thread_time;
use shell::rng::SplitMix64;
use store::RecordKey;
use transactions::{Extent, Grant, Lock, Write};

use crate::exec::exec_abort_reply;
use crate::request::{Body, Request};
use crate::script::Scripts;
use crate::time_limit::TimeLimit;
use copies::Copies;
use misses::{BOOKKEEPING_BYTES, Misses};
use staging::{Mark, Staging};
use view::View;

pub use hints::Hints;

/// After this many rounds, a batch commits the requests that are settled, and defers the others.
const MAX_BATCH_ROUNDS: usize = 12;
/// So it does once one pass over its requests has used this much CPU time.
const MAX_BATCH_TIME: Duration = Duration::from_secs(1);
/// The most rounds for one request. A script needs one for each key in a chain of references.
const MAX_ROUNDS: usize = 1_000;
/// From this round on, a request that still misses values gets those of all its declared keys.
const DECLARED_VALUES_ROUND: usize = 3;
/// All runs of a request together may take this many times its limit on CPU time.
const MAX_TIME_FACTOR: u32 = 24;
/// A round asks for this many missed keys at a time, so that shards serve other clients in between.
const MAX_PART_KEYS: usize = 8_192;
/// The limit of [`Rehearsal::run_briefly`]. It is noticed after about twice this time.
const BRIEF_TIME: Duration = Duration::from_millis(5);

const REMEDY: &str = "nothing was applied; do less at once, or give the keys the same hash tag";

/// What a whole batch may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Maximum size of the copies, in bytes.
    pub max_fetched_bytes: usize,
    /// Maximum size of the writes and the messages, in bytes.
    pub max_written_bytes: usize,
}

/// What the next round must ask the shards for. The fields are those of a [`Lock`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// Keys to lock and fetch.
    pub keys: Vec<(RecordKey, Extent)>,
    /// Keys whose WATCH version is wanted.
    pub watched: Vec<RecordKey>,
    /// Pages to fetch. One must not be requested before its head, if that is among the keys.
    pub pages: Vec<RecordKey>,
    /// Pub/sub commands, which any shard can answer.
    pub queries: Vec<Command>,
}

/// The state of a rehearsal after a pass over its requests.
#[derive(Debug)]
pub enum Progress {
    /// It needs another round, or the next part of a large one.
    Needs(Needs),
    /// It can be [finished](Rehearsal::finish).
    Done,
}

/// What has become of a request. It holds only if the transaction commits.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The reply that a shard with all the keys would send.
    Reply(Reply),
    /// It has no effect, because it exceeds a limit even on its own. Holds the error for a request
    /// that cannot be split. Only the first request gets this, and all others are then deferred.
    TooLarge(Reply),
    /// It has no effect, and belongs in the next batch, as do all later ones. Never the first.
    Deferred,
}

/// The results of a batch.
#[derive(Debug)]
pub struct Finished {
    /// One for each request.
    pub verdicts: Vec<Verdict>,
    /// The last write to each key, in the order of the keys, with the room that it needs.
    pub writes: Vec<(RecordKey, Write, Growth)>,
    /// The commands that publish the messages, in order.
    pub messages: Vec<Command>,
}

/// One attempt at a batch. Its copies are valid for as long as the attempt holds its locks.
#[derive(Debug)]
pub struct Rehearsal {
    requests: Vec<Arc<Request>>,
    /// The requests from this one on are deferred.
    n_active: usize,
    /// The latest runs of the first requests.
    runs: Vec<Run>,
    n_settled: usize,
    copies: Copies,
    staging: Staging,
    budget: Budget,
    seed: u64,
    /// The keys that requests have missed, each with the index of its request.
    missed: Vec<(usize, Point)>,
    /// The keys that the current round has yet to ask for.
    unasked: Vec<(RecordKey, Extent)>,
    /// The rounds after the first.
    n_rounds: usize,
    /// The CPU time of the passes that were not brief.
    cpu_time: Duration,
    is_slow: bool,
    has_dropped_values: bool,
}

#[derive(Debug)]
struct Run {
    /// `None` if the run must be repeated even if it has guessed right.
    verdict: Option<Verdict>,
    misses: Misses,
    start: Mark,
    /// The size of its reply and of all earlier ones.
    reply_bytes: usize,
}

impl Rehearsal {
    /// Returns a rehearsal and the needs of its first round. If these are empty, some shard must
    /// still tell the time. `seed` must be random, because new collections get their IDs from it.
    pub fn start(
        requests: Vec<Arc<Request>>,
        budget: Budget,
        seed: u64,
        hints: &Hints,
    ) -> (Self, Needs) {
        let needs = hints.first_needs(&requests);
        let mut random = SplitMix64::new(seed);
        let rehearsal = Self {
            n_active: requests.len(),
            runs: Vec::with_capacity(requests.len()),
            requests,
            n_settled: 0,
            copies: Copies::with_capacity(needs.keys.len()),
            seed: random.next_u64(),
            staging: Staging::new(random),
            budget,
            missed: Vec::new(),
            unasked: Vec::new(),
            n_rounds: 0,
            cpu_time: Duration::ZERO,
            is_slow: false,
            has_dropped_values: false,
        };
        (rehearsal, needs)
    }

    /// Takes a shard's response to its part of a round.
    pub fn absorb(&mut self, lock: &Lock, grant: Grant) {
        if self.n_rounds == 0 {
            self.copies.now_ms = self.copies.now_ms.max(grant.now_ms);
            self.copies.notified_classes = self.copies.notified_classes | grant.notified_classes;
        }
        self.copies.absorb(lock, grant);
    }

    /// Runs the requests that are not settled. Call it once all grants have been absorbed.
    pub fn run(&mut self, scripts: &mut Scripts) -> Progress {
        if let Some(needs) = self.continue_round() {
            return Progress::Needs(needs);
        }
        let started = thread_time();
        loop {
            self.pass(scripts, None);
            if let Some(progress) = self.plan_round() {
                self.cpu_time += thread_time().saturating_sub(started);
                return progress;
            }
        }
    }

    /// Like [`Self::run`], for a thread that also serves clients. Returns `None` after some
    /// milliseconds of CPU time, and `run` must then take over.
    pub fn run_briefly(&mut self, scripts: &mut Scripts) -> Option<Progress> {
        if let Some(needs) = self.continue_round() {
            return Some(Progress::Needs(needs));
        }
        if self.is_slow {
            return None;
        }
        self.pass(scripts, Some(BRIEF_TIME));
        self.plan_round()
    }

    /// The memory of the copies, the writes and the replies, in bytes.
    pub fn n_bytes(&self) -> usize {
        let n_records = self.copies.records.len() + self.staging.n_records();
        let content_bytes = self.copies.n_bytes() + self.staging.n_bytes() + self.reply_bytes();
        content_bytes + n_records * BOOKKEEPING_BYTES
    }

    /// The ascending indexes of the requests that have declared or missed a key at such a point.
    pub fn needing(&self, matches: impl Fn(Point) -> bool) -> Vec<usize> {
        let requests = self.requests.iter().enumerate();
        let declared = requests.flat_map(|(index, request)| {
            request.keys().iter().map(move |key| (index, key.point()))
        });
        let all = declared.chain(self.missed.iter().copied());
        let mut indexes: Vec<_> =
            all.filter_map(|(index, point)| matches(point).then_some(index)).collect();
        indexes.sort_unstable();
        indexes.dedup();
        indexes
    }

    /// Returns the results of the settled requests, and defers the others.
    pub fn finish(mut self, hints: &mut Hints) -> Finished {
        self.discard_from(self.n_settled);
        hints.learn(&self.requests, &self.copies, &self.staging);
        let mut verdicts: Vec<_> = self.runs.into_iter().map_while(|run| run.verdict).collect();
        verdicts.resize(self.requests.len(), Verdict::Deferred);
        self.staging.finish(verdicts)
    }

    fn reply_bytes(&self) -> usize {
        self.runs.last().map_or(0, |run| run.reply_bytes)
    }

    /// Settles the runs that have guessed right.
    fn settle(&mut self) {
        while let Some(Run { verdict: Some(_), misses, .. }) = self.runs.get(self.n_settled)
            && (self.copies.confirms(misses)
                || planted::is(Bug::CommitWithMisses) && misses.pages.is_empty())
        {
            self.n_settled += 1;
        }
    }

    fn discard_from(&mut self, index: usize) {
        if let Some(run) = self.runs.get(index) {
            self.staging.roll_back(run.start);
            self.runs.truncate(index);
        }
    }

    /// Runs the unsettled requests for as long as time and memory last.
    fn pass(&mut self, scripts: &mut Scripts, brief_time: Option<Duration>) {
        self.settle();
        self.discard_from(self.n_settled);
        let mut time_limit = TimeLimit::new(brief_time.unwrap_or(MAX_BATCH_TIME));
        time_limit.start();
        let mut missed_bytes = 0;
        while self.runs.len() < self.n_active {
            let run = self.run_next(scripts, brief_time);
            missed_bytes += run.misses.n_bytes;
            let is_cut_short = run.verdict.is_none() && run.misses.is_empty();
            self.runs.push(run);
            self.settle();
            let is_full = self.reply_bytes() + missed_bytes > self.budget.max_fetched_bytes / 2;
            if is_cut_short || is_full || time_limit.check().is_err() {
                if self.n_settled == self.runs.len() && (is_full || brief_time.is_none()) {
                    self.n_active = self.n_settled;
                }
                break;
            }
        }
    }

    fn run_next(&mut self, scripts: &mut Scripts, brief_time: Option<Duration>) -> Run {
        let index = self.runs.len();
        let request = &*self.requests[index];
        let start = self.staging.begin();
        let mut view = View::new(
            request,
            &mut self.copies,
            &mut self.staging,
            self.budget,
            SplitMix64::new(self.seed.wrapping_add(index as u64)),
            brief_time.unwrap_or(request.limits.max_transaction_time),
        );
        let result = view.execute(scripts);
        let misses = view.into_misses();
        if result.is_err() {
            self.staging.roll_back(start);
        }
        let reply_bytes = self.reply_bytes() + result.as_ref().map_or(0, Reply::n_bytes);
        let verdict = match result {
            Ok(reply) => Some(Verdict::Reply(reply)),
            Err(CommandError::Limit(_)) if brief_time.is_some() => {
                self.is_slow = true;
                None
            }
            Err(_) if index > self.n_settled || !misses.is_empty() => None,
            Err(error @ CommandError::TooLarge(_)) => self.overflow(error),
            Err(error) => Some(Verdict::Reply(abort_reply(request, error))),
        };
        Run { verdict, misses, start, reply_bytes }
    }

    /// Ends the batch at its first unsettled request. Returns that request's verdict, unless it may
    /// do better at the start of another batch.
    fn overflow(&mut self, error: CommandError) -> Option<Verdict> {
        self.n_active = self.n_settled.max(1);
        let request = self.requests.first().filter(|_| self.n_settled == 0)?;
        Some(Verdict::TooLarge(abort_reply(request, error)))
    }

    /// Decides what follows a pass. Returns `None` if that is another pass.
    fn plan_round(&mut self) -> Option<Progress> {
        if self.n_settled == self.n_active {
            return Some(Progress::Done);
        }
        let first = self.runs.get(self.n_settled).filter(|run| !run.misses.is_empty())?;
        let max_bytes = self.budget.max_fetched_bytes;
        let fits = self.copies.n_bytes() + first.misses.n_bytes <= max_bytes;
        let max_rounds = if self.n_settled == 0 { MAX_ROUNDS } else { MAX_BATCH_ROUNDS };
        let max_time = self.requests[self.n_settled].limits.max_transaction_time * MAX_TIME_FACTOR;
        if fits && self.n_rounds < max_rounds && self.cpu_time <= max_time {
            return Some(Progress::Needs(self.next_round()));
        }
        self.discard_from(self.n_settled);
        let verdict = self.overflow(CommandError::too_large(if fits {
            format!("ERR a transaction across shards follows too long a chain of keys; {REMEDY}")
        } else {
            format!("ERR a transaction across shards may read at most {max_bytes} bytes; {REMEDY}")
        }));
        if verdict.is_some() && !fits && !self.has_dropped_values {
            // Values that were fetched for other requests, or just in case, must not count.
            self.has_dropped_values = true;
            self.copies.drop_values();
            return None;
        }
        let start = self.staging.begin();
        let reply_bytes = self.reply_bytes();
        self.runs.push(Run { verdict, misses: Misses::default(), start, reply_bytes });
        self.settle();
        Some(Progress::Done)
    }

    /// Collects the misses of the first unsettled run, and of as many others as there is room for.
    fn next_round(&mut self) -> Needs {
        self.n_rounds += 1;
        let room = self.budget.max_fetched_bytes.saturating_sub(self.copies.n_bytes());
        let mut all = Misses::default();
        for (index, Run { misses, .. }) in self.runs.iter().enumerate().skip(self.n_settled) {
            if index > self.n_settled && all.n_bytes + misses.n_bytes > room / 2 {
                break;
            }
            self.missed.extend(misses.keys().map(|(key, _)| (index, key.point())));
            all.merge(misses);
        }
        if self.n_rounds >= MAX_BATCH_ROUNDS {
            // The later requests would be repeated in each further round.
            self.n_active = self.n_settled + 1;
            self.discard_from(self.n_active);
        }
        if self.n_rounds >= DECLARED_VALUES_ROUND && !self.has_dropped_values {
            self.copies.read_values_ahead(self.requests[self.n_settled].keys(), &mut all, room / 2);
        }
        self.copies.read_ahead(&mut all, room / 2);
        let needs = all.into_needs();
        self.unasked = needs.keys;
        Needs { keys: self.next_keys(), ..needs }
    }

    fn continue_round(&mut self) -> Option<Needs> {
        if self.unasked.is_empty() || self.copies.n_bytes() > self.budget.max_fetched_bytes {
            self.unasked = Vec::new();
            return None;
        }
        Some(Needs { keys: self.next_keys(), ..Needs::default() })
    }

    fn next_keys(&mut self) -> Vec<(RecordKey, Extent)> {
        self.unasked.split_off(self.unasked.len().saturating_sub(MAX_PART_KEYS))
    }
}

fn abort_reply(request: &Request, error: CommandError) -> Reply {
    match request.body() {
        Body::Exec(_) if error.aborts() => exec_abort_reply(error),
        _ => error.into_reply(),
    }
}
