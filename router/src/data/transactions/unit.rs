//! Shell. Runs a batch as a unit: each shard executes its part and votes, in one round (ADR 81).
//! If one declines, the requests return to the scheduler, usually for an [`attempt`](super::attempt).

mod division;
mod ending;
mod forecast;

use std::pin::pin;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use planted::Bug;
use ring::Feature;
use tokio::sync::oneshot;
use tokio::time::sleep;
use transactions::units::{
    Answer, Decline, Executed, MAX_MEMBERS, Member, Part, Roster, Standing, Step, Tally, Verdict,
};
use transactions::{Failure, Outcome, Priority, Response, TransactionId};

use super::attempt::{options, yields_to_nominees};
use super::batch::{Completions, finish, in_doubt};
use super::job::Job;
use super::link::{self, StepKind};
use super::memory::Reservation;
use super::routes::Routes;
use super::scheduler::{Batch, Entry, HolderId, PATIENCE};
use super::{Completion, Transactions};
use crate::commands::script_history::Fingerprint;
use division::Division;
pub(super) use ending::Forgotten;
use ending::Silence;
pub(super) use forecast::Forecast;

/// After this many units that were late or met locks, a request queues for its keys instead.
const MAX_ATTEMPTS: u8 = 3;
/// A longer script does better in the router, because each part would carry its text.
const MAX_SCRIPT_BYTES: usize = 4 << 10;

impl Transactions {
    /// Whether new batches should be units if they can.
    pub(super) fn tries_units(&self) -> bool {
        self.thread.allows(Feature::Units)
            && !self.forecast.borrow().is_paused(self.thread.clock.monotonic())
    }

    /// Whether a new request is likely to succeed in a unit.
    pub(super) fn suits_unit(&self, job: &Job, routes: &Routes) -> bool {
        let request = &job.request;
        let is_known_script = || {
            let script = Fingerprint::of(request.body().commands(), false);
            script.is_some_and(|script| self.forecast.borrow().suits(script))
        };
        division::can_divide(request, |point| routes.index(point))
            && job.undeclared.is_empty()
            && (!request.has_script()
                || !job.spans_shards
                    && request.script_bytes() <= MAX_SCRIPT_BYTES
                    && is_known_script())
    }

    /// Learns from a transaction which scripts are quick enough for units.
    pub(super) fn observe_scripts(&self, entries: &[Entry<Job>]) {
        for (script, job) in scripts_of(entries) {
            self.forecast.borrow_mut().record_script(script, job.request.execution_time());
        }
    }
}

fn scripts_of(entries: &[Entry<Job>]) -> impl Iterator<Item = (Fingerprint, &Job)> {
    let jobs = entries.iter().map(|entry| &entry.job).filter(|job| job.request.has_script());
    jobs.filter_map(|job| Some((Fingerprint::of(job.request.body().commands(), false)?, job)))
}

/// A unit whose parts have been sent.
struct Unit<'a> {
    service: &'a Transactions,
    id: TransactionId,
    roster: Roster,
    sent_at: Duration,
    tally: Tally,
    /// The results of each member that has voted.
    results: Vec<Option<Vec<Executed>>>,
    /// Whether each member is known not to have voted.
    has_refused: Vec<bool>,
    decline: Option<Decline>,
}

/// Runs a batch whose requests were all still wanted at `now`, on the router's monotonic clock.
pub(super) async fn run(
    service: &Transactions,
    holder: HolderId,
    mut batch: Batch<Job>,
    (priority, now): (Priority, Duration),
    mut memory: Reservation,
) {
    let routes = service.routes();
    let requests = batch.entries.iter().map(|entry| &*entry.job.request);
    let planned = Division::of(requests, |point| routes.index(point))
        .and_then(|division| Some((roster(&routes, &division, service)?, division)))
        .filter(|(_, division)| memory.try_grow(division.n_bytes()));
    let Some((roster, mut division)) = planned else {
        batch.entries.iter_mut().for_each(|entry| entry.may_be_unit = false);
        let completions = batch.entries.iter().map(|_| None).collect();
        return finish(service, holder, batch.entries, completions);
    };

    let id = TransactionId(service.random());
    let candidate = options(service, &batch).candidate;
    let patience = service.forecast.borrow().patience();
    let is_atomic = division.is_atomic();
    let mut answers = FuturesUnordered::new();
    let shares = division.take_shares(memory.free_bytes);
    for (member, (share, Member { incarnation, .. })) in shares.zip(&roster.members).enumerate() {
        let part = Part {
            roster: roster.clone(),
            priority,
            deadline_ms: service.forecast.borrow().deadline_ms(*incarnation, now),
            patience,
            is_atomic,
            candidate,
            yields: yields_to_nominees(candidate, &batch),
            documents: service.thread.router.settings.documents(),
            max_reply_bytes: share.max_reply_bytes,
            commands: share.commands,
        };
        let link = &routes.peers[share.shard as usize].durable;
        let answer = link.send(id, Step::Run(part).encode(id), StepKind::Commit);
        answers.push(async move { (member, answer.await) });
    }

    let mut unit = Unit::new(service, id, roster, now);
    let verdict = unit.decide(&mut answers, PATIENCE + patience).await;
    let (roster, has_refused) = (unit.roster.clone(), unit.has_refused.clone());
    let (published, is_published) = oneshot::channel();
    // FINISH goes first, so that it arrives before the next request for its keys.
    let finishing = async {
        let published = published;
        if let (Verdict::Decided(outcome), 2..) = (verdict, roster.members.len()) {
            let published = division.publisher.map(|member| (member, published));
            service.finish_own(id, &roster, &has_refused, (outcome, is_atomic), published).await;
        }
    };
    let completing = async {
        let mut entries = batch.entries;
        let completions = match verdict {
            Verdict::Decided(Outcome::Aborted) => unit.after_abort(&mut entries),
            Verdict::Decided(Outcome::Committed) => {
                // Recovery may have committed the unit, and the receipts then have its replies.
                while let Some((member, answer)) = answers.next().await {
                    unit.record(member, answer);
                }
                if division.publisher.is_some() {
                    // Otherwise a message that is published after the reply could overtake these.
                    service.scheduler.borrow_mut().release_keys(holder);
                    service.start_waiting();
                    let _ = is_published.await;
                }
                unit.after_commit(&entries, &division, &routes, priority)
            }
            Verdict::Unknown => unit.in_doubt(&entries, &routes),
        };
        finish(service, holder, entries, completions);
        drop(memory);
    };
    join(finishing, completing).await;
}

/// Returns `None` if a shard is not known to be answering. A part can only vote on a connection
/// that has existed before any other part could vote, so that recovery can close its session.
fn roster(routes: &Routes, division: &Division, service: &Transactions) -> Option<Roster> {
    let document = routes.table.document.as_deref()?;
    let member = |shard| {
        let peer = routes.peers.get(shard as usize)?;
        peer.durable.open();
        peer.check(PATIENCE, service.thread.now())
            .ok()
            .filter(|()| document.lists(&peer.shard().name))?;
        Some(Member {
            incarnation: peer.shard().incarnation?.0,
            session: peer.durable.session()?.0,
        })
    };
    let members = Vec::from_iter(division.shards().map(member));
    let members: Vec<Member> = members.into_iter().collect::<Option<_>>()?;
    (members.len() <= MAX_MEMBERS).then_some(Roster { ring_epoch: document.epoch, members })
}

impl<'a> Unit<'a> {
    fn new(service: &'a Transactions, id: TransactionId, roster: Roster, now: Duration) -> Self {
        let n_members = roster.members.len();
        Self {
            service,
            id,
            roster,
            sent_at: now,
            tally: Tally::new(n_members),
            results: vec![None; n_members],
            has_refused: vec![false; n_members],
            decline: None,
        }
    }

    /// Waits for the votes. After a lost reply or `timeout`, it retracts them, so that a shard that
    /// is down keeps no key of another shard locked.
    async fn decide(
        &mut self,
        answers: &mut FuturesUnordered<impl Future<Output = (usize, link::Answer)>>,
        timeout: Duration,
    ) -> Verdict {
        let may_retract = self.roster.members.len() > 1;
        let mut timer = pin!(sleep(timeout));
        loop {
            tokio::select! {
                biased;
                answer = answers.next() => {
                    let Some((member, answer)) = answer else { break };
                    self.record(member, answer);
                }
                () = &mut timer, if may_retract && !planted::is(Bug::UnitWaitsForever) => break,
            }
            if let Some(verdict) = self.tally.verdict() {
                return verdict;
            }
        }
        if may_retract { Box::pin(self.retract(answers)).await } else { Verdict::Unknown }
    }

    async fn retract(
        &mut self,
        answers: &mut FuturesUnordered<impl Future<Output = (usize, link::Answer)>>,
    ) -> Verdict {
        self.tally.start_retracting();
        let (service, id, roster) = (self.service, self.id, self.roster.clone());
        let retract = async |(index, member): (usize, &Member)| {
            (index, service.ask(id, &roster, member, Step::Retract(member.session)).await)
        };
        let mut standings: FuturesUnordered<_> =
            roster.members.iter().enumerate().map(retract).collect();
        loop {
            tokio::select! {
                biased;
                Some((member, answer)) = answers.next() => self.record(member, answer),
                Some((member, answer)) = standings.next() => match answer {
                    Ok(Response::Unit(Answer::Stands(it))) => self.tally.on_standing(member, it),
                    Err(Silence::Lost | Silence::Retired) => {
                        self.tally.on_standing(member, Standing::Forgotten);
                    }
                    Ok(_) | Err(Silence::TimedOut) => {}
                },
                else => return Verdict::Unknown,
            }
            if let Some(verdict) = self.tally.verdict() {
                return verdict;
            }
        }
    }

    /// Takes note of the answer to a part.
    fn record(&mut self, member: usize, answer: link::Answer) {
        let service = self.service;
        service.learn(&answer.nominations);
        let observe_clock = |now_ms| {
            let interval = self.sent_at..service.thread.clock.monotonic();
            let incarnation = self.roster.members[member].incarnation;
            service.forecast.borrow_mut().observe_clock(incarnation, now_ms, interval);
        };
        let decline = match answer.result {
            Ok(Response::Unit(Answer::Voted { now_ms, results })) => {
                observe_clock(now_ms);
                self.results[member] = Some(results);
                return self.tally.on_vote();
            }
            Ok(Response::Unit(Answer::Declined { now_ms, reason })) => {
                observe_clock(now_ms);
                reason
            }
            Err(Failure::Refused(_)) => Decline::Unfit,
            Ok(_) | Err(Failure::Unknown(_)) => return,
        };
        self.decline.get_or_insert(decline);
        self.has_refused[member] = true;
        self.tally.on_refusal();
    }

    fn after_commit(
        &mut self,
        entries: &[Entry<Job>],
        division: &Division,
        routes: &Routes,
        priority: Priority,
    ) -> Completions {
        let thread = &self.service.thread;
        if self.results.contains(&None) {
            return self.in_doubt(entries, routes);
        }
        let results = self.results.iter_mut().filter_map(Option::take).collect();
        let requests = entries.iter().map(|entry| &*entry.job.request);
        let Some(replies) = division.merge(requests, results) else {
            return self.in_doubt(entries, routes);
        };
        let latency = thread.clock.monotonic().saturating_sub(self.sent_at);
        self.service.forecast.borrow_mut().record_commit(latency);
        let micros = thread.clock.unix_micros().saturating_sub(priority.started_micros);
        thread.counters.transactions.record_batch(entries.len(), Duration::from_micros(micros));
        thread.counters.transactions.units.add(1);
        replies.into_iter().map(|reply| Some(Completion::Ran(reply))).collect()
    }

    /// Fails the requests, and names a shard whose results are missing.
    fn in_doubt(&self, entries: &[Entry<Job>], routes: &Routes) -> Completions {
        let mut members = self.roster.members.iter().zip(&self.results);
        let silent = members.find(|(_, results)| results.is_none());
        let peer = silent.and_then(|(member, _)| routes.peer_of(member.incarnation));
        in_doubt(self.service, entries, entries.len(), peer.map_or("", |peer| &peer.shard().name))
    }

    /// Decides how each request tries again.
    fn after_abort(&self, entries: &mut [Entry<Job>]) -> Completions {
        let service = self.service;
        let decline = self.decline.unwrap_or(Decline::Unfit);
        let mut forecast = service.forecast.borrow_mut();
        match decline {
            Decline::Script => scripts_of(entries).for_each(|(it, _)| forecast.reject_script(it)),
            Decline::Conflict => {
                service.record_conflict(entries.iter().flat_map(|it| it.job.request.keys()));
                service.thread.counters.transactions.retries.add(1);
            }
            Decline::Late | Decline::Unfit => {}
        }
        for Entry { job, may_be_unit, .. } in entries.iter_mut() {
            job.n_units += 1;
            job.has_waited |= decline == Decline::Conflict;
            *may_be_unit =
                matches!(decline, Decline::Late | Decline::Conflict) && job.n_units < MAX_ATTEMPTS;
        }
        if entries.iter().any(|entry| !entry.may_be_unit) {
            forecast.record_fallback(service.thread.clock.monotonic());
            service.thread.counters.transactions.unit_fallbacks.add(1);
        }
        entries.iter().map(|_| None).collect()
    }
}
