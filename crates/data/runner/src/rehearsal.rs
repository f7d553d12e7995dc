//! Shell. Runs a batch of requests, in order, on copies of their records.
//!
//! A thread with clients cannot wait for the network. A request that reaches a key without a copy
//! therefore notes the *miss*, guesses that the key does not exist, and goes on, as do the requests
//! after it. One *round* then locks and fetches all that they have missed. A run is *settled* once
//! it and all earlier runs have guessed right. From the first that has not, they are repeated.
//! So is a run whose time has become outdated. A request whose guesses keep failing can instead
//! [wait](Rehearsal::run) for each miss, on a thread of its own.

mod clock;
mod copies;
mod hints;
mod lookahead;
mod misses;
mod pages;
mod round;
mod staging;
mod view;

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use commands::{CommandError, Growth};
use planted::Bug;
use resp::redis::{Reply, is_refusal};
use ring::Point;
use router_protocol::script_report::ScriptReport;
use shell::clock::{since_boot, thread_time};
use shell::rng::SplitMix64;
use store::RecordKey;
use transactions::{Extent, Origins, PubSubCommand, Write};

use crate::exec::exec_abort_reply;
use crate::request::{Body, Request};
use crate::script::Scripts;
use crate::time_limit::TimeLimit;
use clock::{Clock, RunTime};
use copies::Copies;
use misses::Misses;
use round::MAX_PART_KEYS;
use staging::{Savepoint, Staging};
use view::RequestView;

pub use clock::MAX_SKEW_MICROS;
pub use hints::Hints;
pub use round::{Exchange, Fetch, Needs, Responses, Scan, Scanned};

/// After this many rounds, a batch commits the requests that are settled, and defers the others.
const MAX_BATCH_ROUNDS: usize = 12;
/// So it does once one pass over its requests has used this much CPU time.
const MAX_BATCH_TIME: Duration = Duration::from_secs(1);
/// A request that takes this much CPU time ends its batch, so that later ones get a fresh time.
const MAX_SHARED_RUN_TIME: Duration = Duration::from_millis(10);
/// From this round on, a request that still misses values gets those of all its declared keys.
const DECLARED_VALUES_ROUND: usize = 3;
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
    /// It has no effect, because blocked clients go first on one of its keys. Only the first
    /// request gets this, and all others are then deferred.
    Premature,
}

/// The results of a batch.
#[derive(Debug)]
pub struct Finished {
    /// One for each request.
    pub verdicts: Vec<Verdict>,
    /// The last write to each key, in the order of the keys, with the room that it needs.
    pub writes: Vec<(RecordKey, Write, Growth)>,
    /// The clients that want no invalidations for some of those writes.
    pub origins: Origins,
    /// The commands that publish the messages, in order.
    pub messages: Vec<PubSubCommand>,
    /// The keys that the scripts of tracked requests have read, each with its request's index.
    pub tracked: Vec<(usize, RecordKey)>,
    /// The [reports](Scripts::take_report) of the last runs, each with its request's index.
    pub reports: Vec<(usize, Box<ScriptReport>)>,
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
    /// The last request that was repeated only because its time was outdated.
    outdated: Option<usize>,
    is_slow: bool,
    /// Whether some request has NO-TOUCH, so that the runs must list the keys that they touch.
    lists_touched: bool,
}

#[derive(Debug, Default)]
struct Run {
    /// `None` if the run must be repeated even if it has guessed right.
    verdict: Option<Verdict>,
    misses: Misses,
    /// `None` if the run was aborted, so that its time does not matter.
    time: Option<RunTime>,
    tracked: BTreeSet<RecordKey>,
    touched: Option<BTreeSet<RecordKey>>,
    start: Savepoint,
    /// The size of its reply and of all earlier ones.
    reply_bytes: usize,
    /// See [`Scripts::has_undeclared_keys`].
    has_undeclared_keys: bool,
    report: Option<Box<ScriptReport>>,
}

impl Rehearsal {
    /// Returns a rehearsal and the needs of its first round. If these are empty, some shard must
    /// still tell the time. `seed` must be random, because new collections get their IDs from it.
    /// `unix_micros` is the router's time.
    pub fn start(
        requests: Vec<Arc<Request>>,
        budget: Budget,
        seed: u64,
        unix_micros: u64,
        hints: &Hints,
    ) -> (Self, Needs) {
        let needs = hints.first_needs(&requests);
        let mut random = SplitMix64::new(seed);
        let rehearsal = Self {
            n_active: requests.len(),
            runs: Vec::with_capacity(requests.len()),
            lists_touched: requests.iter().any(|request| request.context().is_no_touch),
            requests,
            n_settled: 0,
            copies: Copies::new(Clock::new(unix_micros), needs.keys.len()),
            seed: random.next_u64(),
            staging: Staging::new(random),
            budget,
            missed: Vec::new(),
            unasked: Vec::new(),
            n_rounds: 0,
            outdated: None,
            is_slow: false,
        };
        (rehearsal, needs)
    }

    /// Takes the results of a round.
    pub fn absorb(&mut self, responses: Responses) {
        self.copies.absorb(responses);
    }

    /// Runs the requests that are not settled. With `fetch`, they wait for what they miss.
    pub fn run(&mut self, scripts: &mut Scripts, fetch: Option<Fetch<'_>>) -> Progress {
        if let Some(needs) = self.continue_round() {
            return Progress::Needs(needs);
        }
        loop {
            self.pass(scripts, None, fetch);
            if let Some(progress) = self.plan_round() {
                return progress;
            }
        }
    }

    /// For how many rounds the first request has gone on alone. Each repeats it from its start, so
    /// it should soon wait instead.
    pub const fn n_solo_rounds(&self) -> usize {
        self.n_rounds.saturating_sub(MAX_BATCH_ROUNDS)
    }

    /// Whether the shards' clocks differ too much for a request to have a single time.
    pub fn has_skewed_clocks(&self) -> bool {
        self.copies.clock.is_skewed()
    }

    /// How long the locks must still be held, so that no later request gets an earlier time. `now`
    /// is on the router's monotonic clock.
    pub fn commit_wait(&self, now: Duration) -> Duration {
        self.copies.clock.commit_wait(now)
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
        self.pass(scripts, Some(BRIEF_TIME), None);
        self.plan_round()
    }

    /// The memory of the copies, the writes and the replies, in bytes.
    pub fn n_bytes(&self) -> usize {
        self.copies.memory_bytes() + self.staging.memory_bytes() + self.reply_bytes()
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

    /// The ascending indexes of the requests that have written a key without an exclusive lock.
    pub fn unlocked_writers(&self) -> Vec<usize> {
        let runs = self.runs.iter().enumerate().skip(self.n_settled);
        runs.filter(|(_, run)| !run.misses.written.is_empty()).map(|(index, _)| index).collect()
    }

    /// If some request has NO-TOUCH, the locked keys that count as accessed all the same.
    pub fn touched(&self) -> BTreeSet<&RecordKey> {
        let runs = self.runs.iter().take(self.n_settled);
        let keys = runs.filter_map(|run| run.touched.as_ref()).flatten();
        keys.filter(|key| self.copies.records.contains_key(*key)).collect()
    }

    /// Returns the results of the settled requests, and defers the others.
    pub fn finish(mut self, hints: &mut Hints) -> Finished {
        self.discard_from(self.n_settled);
        hints.learn(&self.requests, &self.copies, &self.staging);
        let runs = self.runs.iter().enumerate();
        let tracked =
            runs.flat_map(|(index, run)| run.tracked.iter().map(move |key| (index, key.clone())));
        let tracked = tracked.collect();
        let runs = self.runs.iter_mut().enumerate();
        let reports = runs.filter_map(|(index, run)| Some((index, run.report.take()?))).collect();
        let mut verdicts: Vec<_> = self.runs.into_iter().map_while(|run| run.verdict).collect();
        verdicts.resize(self.requests.len(), Verdict::Deferred);
        self.staging.finish(verdicts, tracked, reports)
    }

    fn reply_bytes(&self) -> usize {
        self.runs.last().map_or(0, |run| run.reply_bytes)
    }

    /// Settles the runs that have guessed right. Returns the time of the next one, if only that
    /// keeps it from being settled.
    fn settle(&mut self) -> Option<RunTime> {
        while let Some(Run { verdict: Some(_), misses, time, .. }) = self.runs.get(self.n_settled)
            && (self.copies.confirms(misses)
                || planted::is(Bug::CommitWithMisses) && misses.pages.is_empty())
        {
            if time.is_some_and(|time| !self.copies.clock.is_current(&time)) {
                return *time;
            }
            self.n_settled += 1;
        }
        None
    }

    fn discard_from(&mut self, index: usize) {
        if let Some(run) = self.runs.get(index) {
            self.staging.roll_back(run.start);
            self.runs.truncate(index);
        }
    }

    /// Runs the unsettled requests for as long as time and memory last.
    fn pass(
        &mut self,
        scripts: &mut Scripts,
        brief_time: Option<Duration>,
        fetch: Option<Fetch<'_>>,
    ) {
        if let Some(time) = self.settle()
            && self.outdated.replace(self.n_settled) == Some(self.n_settled)
        {
            self.copies.clock.skip_ahead(&time);
        }
        self.discard_from(self.n_settled);
        let mut time_limit = TimeLimit::new(brief_time.unwrap_or(MAX_BATCH_TIME));
        time_limit.start();
        let mut missed_bytes = 0;
        while self.runs.len() < self.n_active {
            let started = self.is_slow.then(thread_time);
            let run = self.run_next(scripts, brief_time, fetch);
            if started.is_some_and(|started| thread_time() > started + MAX_SHARED_RUN_TIME) {
                self.n_active = self.n_active.min(self.runs.len() + 1);
            }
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

    fn run_next(
        &mut self,
        scripts: &mut Scripts,
        brief_time: Option<Duration>,
        fetch: Option<Fetch<'_>>,
    ) -> Run {
        let index = self.runs.len();
        let request = &*self.requests[index];
        let start = self.staging.begin();
        let supervisor = Arc::clone(scripts.supervisor());
        let mut view = RequestView::new(
            (request, &supervisor),
            self.copies.clock.start_run(index),
            &mut self.copies,
            &mut self.staging,
            self.budget,
            SplitMix64::new(self.seed.wrapping_add(index as u64)),
            brief_time.unwrap_or(request.limits.max_transaction_time),
        );
        if let Some(fetch) = fetch {
            view.wait_with(fetch);
        }
        view.touched = self.lists_touched.then(BTreeSet::new);
        let context = *request.context();
        scripts.start_request();
        scripts.audit_keys(request.audited_keys.as_ref());
        let started = since_boot();
        let result = supervisor.check_client(context.client).and_then(|()| view.execute(scripts));
        request.add_execution_time(since_boot().saturating_sub(started));
        let RequestView { misses, time, tracked, touched, is_premature, .. } = view;
        let time = result.is_ok().then_some(time);
        if result.is_err() {
            self.staging.roll_back(start);
            scripts.roll_back_report();
        }
        let reply_bytes = self.reply_bytes() + result.as_ref().map_or(0, Reply::n_bytes);
        let verdict = match result {
            Ok(reply) => Some(Verdict::Reply(reply)),
            Err(CommandError::Limit(_)) if brief_time.is_some() => {
                self.is_slow = true;
                None
            }
            Err(_) if index > self.n_settled || !misses.is_empty() => None,
            Err(_) if is_premature => {
                self.n_active = self.n_settled.max(1);
                (self.n_settled == 0).then_some(Verdict::Premature)
            }
            Err(error @ CommandError::TooLarge(_)) => self.overflow(error),
            Err(error) => {
                supervisor.record_abort(context, request.body().commands(), &error.to_string());
                Some(Verdict::Reply(abort_reply(request, error)))
            }
        };
        if matches!(&verdict, Some(Verdict::Reply(Reply::Error(it))) if is_refusal(it.as_bytes())) {
            self.defer_pipeline(index);
        }
        let has_undeclared_keys = scripts.has_undeclared_keys();
        let run = Run { verdict, misses, time, tracked, touched, start, ..Run::default() };
        Run { reply_bytes, has_undeclared_keys, report: scripts.take_report(), ..run }
    }

    /// Ends the batch before the next request of the client whose request at `index` was refused.
    /// That client's worker decides whether it may still run.
    fn defer_pipeline(&mut self, index: usize) {
        let client_of = |index: usize| self.requests.get(index).map(|it| it.context().client);
        let next = (index + 1..self.n_active).find(|later| client_of(*later) == client_of(index));
        self.n_active = next.unwrap_or(self.n_active);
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
        if fits && (self.n_settled == 0 || self.n_rounds < MAX_BATCH_ROUNDS) {
            return Some(Progress::Needs(self.next_round()));
        }
        let error = CommandError::too_large(format!(
            "ERR a transaction across shards may read at most {max_bytes} bytes; {REMEDY}"
        ));
        let error = if first.has_undeclared_keys { error.with_undeclared_keys() } else { error };
        self.discard_from(self.n_settled);
        let verdict = self.overflow(error);
        if verdict.is_some() && !self.copies.has_dropped_values {
            // Values that were fetched for other requests, or just in case, must not count.
            self.copies.drop_values();
            return None;
        }
        let start = self.staging.begin();
        let reply_bytes = self.reply_bytes();
        self.runs.push(Run { verdict, start, reply_bytes, ..Run::default() });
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
        if self.n_rounds >= DECLARED_VALUES_ROUND && !self.copies.has_dropped_values {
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
