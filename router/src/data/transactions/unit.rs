//! Shell. Runs a batch as a unit: each shard executes its part and votes, in one round (ADR 81).
//! If one declines, the requests return to the scheduler, usually for a transaction.

mod division;
mod ending;
mod forecast;
mod voting;

use std::time::Duration;

use futures_util::future::join;
use futures_util::stream::FuturesUnordered;
use ring::Feature;
use runner::Request;
use tokio::sync::oneshot;
use transactions::units::{
    Decline, MAX_MEMBERS, Member, Part, Roster, Step, VOTING_PERIOD, Verdict,
};
use transactions::{Outcome, Priority, TransactionId};

use super::candidacy::{options, yields_to_nominees};
use super::completions::{Completions, finish, in_doubt};
use super::job::Job;
use super::link::StepKind;
use super::memory::Reservation;
use super::routes::Routes;
use super::scheduler::{Batch, Entry, HolderId, PATIENCE};
use super::{Completion, Transactions};
use crate::commands::script_history::Fingerprint;
pub(super) use division::Division;
use ending::Awaited;
pub(super) use ending::Forgotten;
pub(super) use forecast::Forecast;
pub(super) use voting::{Unit, roster};

/// After this many units that were late or met locks, a request queues for its keys instead.
const MAX_ATTEMPTS: u8 = 3;
/// A longer script does better in the router, because each part would carry its text.
const MAX_SCRIPT_BYTES: usize = 4 << 10;
/// A shard might decline a larger request, after it has delayed the other units on its connection.
const MAX_REQUEST_BYTES: usize = 4 << 20;
/// The most that the replies of a part may take. A shard of release 0.6.0 stores no larger receipt.
const MAX_PART_REPLY_BYTES: usize = receipts::MAX_REPLY_BYTES / 16 * 15;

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
            && request.n_bytes() <= MAX_REQUEST_BYTES
            && (!request.has_script()
                || !job.spans_shards
                    // The scripts of a MULTI share their time, which a part does not do.
                    && request.calls().filter(|call| call.spec.is_script()).count() == 1
                    && request.script_bytes() <= MAX_SCRIPT_BYTES
                    && is_known_script())
    }

    /// Whether the shards can execute a request that is too large for a transaction.
    pub(crate) fn suits_large(&self, request: &Request) -> bool {
        let routes = self.routes();
        self.thread.allows(Feature::DatabaseLocks)
            && division::can_divide_large(request, |point| routes.index(point))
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

/// Runs a batch whose requests were all still wanted at `now`, on the router's monotonic clock.
pub(super) async fn run(
    service: &Transactions,
    holder: HolderId,
    batch: Batch<Job>,
    (priority, now): (Priority, Duration),
    mut memory: Reservation,
) {
    let routes = service.routes();
    let planned = plan(service, &routes, &batch.entries, &mut memory);
    let Some((roster, mut division, reply_bytes)) = planned else {
        return leave_to_transaction(service, holder, batch.entries);
    };

    let id = TransactionId(service.random());
    let candidate = options(service, &batch).candidate;
    let (patience, is_atomic) = (service.forecast.borrow().patience(), division.is_atomic());
    let mut answers = FuturesUnordered::new();
    let mut receipts = service.receipts_in_unit(&batch.entries, &division);
    let shares = division.take_shares(reply_bytes, MAX_PART_REPLY_BYTES);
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
            receipts: receipts.get_mut(member).map(std::mem::take).unwrap_or_default(),
            ticket: None,
        };
        let link = &routes.peers[share.shard as usize].durable;
        let answer = link.send(id, Step::Run(part).encode(id), StepKind::Commit);
        answers.push(async move { (member, answer.await) });
    }

    let mut unit = Unit::new(service, id, roster, now);
    let verdict = unit.decide(&mut answers, PATIENCE + patience).await;
    let (roster, has_refused) = (unit.roster.clone(), unit.has_refused.clone());
    let (awaited, is_published) = unit.awaited_steps(division.publisher).unzip();
    // FINISH goes first, so that it arrives before the next request for its keys.
    let finishing = async {
        let awaited = awaited;
        if let (Verdict::Decided(outcome), 2..) = (verdict, roster.members.len()) {
            service.finish_own(id, &roster, &has_refused, (outcome, is_atomic), awaited).await;
        }
    };
    let completing = async {
        let mut entries = batch.entries;
        let completions = match verdict {
            Verdict::Decided(Outcome::Aborted) => unit.after_abort(&mut entries),
            Verdict::Decided(Outcome::Committed) => {
                // Recovery may have committed the unit, and the receipts then have its replies.
                unit.record_all(&mut answers).await;
                if let Some(is_published) = is_published {
                    await_messages(service, holder, is_published).await;
                }
                unit.after_commit(&entries, &division, priority)
            }
            Verdict::Unknown => unit.in_doubt(&entries),
        };
        finish(service, holder, entries, completions);
        drop(memory);
    };
    join(finishing, completing).await;
}

/// Divides the requests among their shards, and reserves the memory for that. Also returns the room
/// for long replies, in bytes.
fn plan(
    service: &Transactions,
    routes: &Routes,
    entries: &[Entry<Job>],
    memory: &mut Reservation,
) -> Option<(Roster, Division, usize)> {
    let requests = entries.iter().map(|entry| &*entry.job.request);
    let division = Division::of(requests, |point| routes.index(point))?;
    let roster = roster(routes, division.shards(), service).ok()?;
    let expected_bytes = 2 * entries.iter().map(|entry| entry.reply_bytes).sum::<usize>();
    let fits =
        roster.members.len() <= MAX_MEMBERS && memory.try_grow(division.n_bytes() + expected_bytes);
    fits.then_some((roster, division, expected_bytes.max(memory.free_bytes)))
}

fn leave_to_transaction(service: &Transactions, holder: HolderId, mut entries: Vec<Entry<Job>>) {
    entries.iter_mut().for_each(|entry| entry.may_be_unit = false);
    let completions = entries.iter().map(|_| None).collect();
    finish(service, holder, entries, completions);
}

/// Frees the keys of a committed unit, and waits until its messages and invalidations are
/// delivered. Otherwise the reply, or a message that follows it, could overtake them.
async fn await_messages(service: &Transactions, holder: HolderId, sent: oneshot::Receiver<()>) {
    service.scheduler.borrow_mut().release_keys(holder);
    service.start_waiting();
    let _ = sent.await;
}

impl Unit<'_> {
    /// The steps that send messages or invalidations, if any, and the signal of their end.
    fn awaited_steps(&self, publisher: Option<usize>) -> Option<(Awaited, oneshot::Receiver<()>)> {
        let is_committed = self.verdict() == Verdict::Decided(Outcome::Committed);
        if !is_committed || publisher.is_none() && !self.has_listeners.contains(&true) {
            return None;
        }
        let listeners = self.has_listeners.iter().enumerate();
        let members = listeners.map(|(index, it)| *it || publisher == Some(index)).collect();
        let first = publisher.filter(|member| self.has_listeners[*member]);
        let (sender, receiver) = oneshot::channel();
        Some((Awaited { members, first, sender }, receiver))
    }

    fn after_commit(
        &mut self,
        entries: &[Entry<Job>],
        division: &Division,
        priority: Priority,
    ) -> Completions {
        let thread = &self.service.thread;
        let Some(replies) = self.replies(entries, division) else { return self.in_doubt(entries) };
        let latency = thread.clock.monotonic().saturating_sub(self.sent_at);
        self.service.forecast.borrow_mut().record_commit(latency);
        let micros = thread.clock.unix_micros().saturating_sub(priority.started_micros);
        thread.counters.transactions.record_batch(entries.len(), Duration::from_micros(micros));
        thread.counters.transactions.units.add(1);
        replies.into_iter().map(|reply| Some(Completion::Ran(reply))).collect()
    }

    fn in_doubt(&self, entries: &[Entry<Job>]) -> Completions {
        in_doubt(self.service, entries, entries.len(), &self.silent_shard())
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
        // A part that has taken so long itself would only be late again.
        let is_slow = service.thread.clock.monotonic() > self.sent_at + VOTING_PERIOD;
        let may_retry = decline == Decline::Conflict || decline == Decline::Late && !is_slow;
        for Entry { job, may_be_unit, .. } in entries.iter_mut() {
            job.n_units += 1;
            job.has_waited |= decline == Decline::Conflict;
            *may_be_unit = may_retry && job.n_units < MAX_ATTEMPTS;
        }
        if entries.iter().any(|entry| !entry.may_be_unit) {
            forecast.record_fallback(service.thread.clock.monotonic());
            service.thread.counters.transactions.unit_fallbacks.add(1);
        }
        entries.iter().map(|_| None).collect()
    }
}
