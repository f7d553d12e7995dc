//! Shell. Makes one attempt at a batch that holds locks, and decides what becomes of its requests.

use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{OptionFuture, join};
use resp::Protocol;
use resp::redis::Reply;
use runner::Verdict;
use tokio::time::sleep;
use transactions::units::Verdict::{Decided, Unknown};
use transactions::{CommitOutcome, LockMode, Outcome, Priority};

use super::attempt::{AbortReason, Attempt, Conclusion};
use super::cause::Cause;
use super::commit::Committer;
use super::completions::{Completions, finish, in_doubt};
use super::job::{Job, is_obsolete};
use super::memory::Reservation;
use super::retries::after_abort;
use super::scheduler::{Batch, Entry, HolderId};
use super::unit::Unit;
use super::{Completion, Transactions, probe};
use crate::commands::spanning::DatabaseRequest;

/// How long requests stand back when blocked clients go first on one of their keys.
const WAITERS_TURN: Duration = Duration::from_millis(1);

/// How an attempt has ended.
enum AttemptOutcome {
    Committed(Completions),
    /// The first requests, of this number, may have committed. Names the shard that is silent.
    Unknown(usize, String),
    Aborted(AbortReason),
    /// The first request must wait for blocked clients.
    Premature,
}

/// An attempt that has ended, and the steps that free its keys.
struct Ended<'a> {
    outcome: AttemptOutcome,
    committer: Option<Committer<'a>>,
    unit: Option<Box<Unit<'a>>>,
}

pub(super) async fn run(
    service: Rc<Transactions>,
    holder: HolderId,
    batch: Batch<Job>,
    priority: Priority,
    mut memory: Reservation,
) {
    let (Ended { outcome, committer, unit }, is_tracked) = {
        let attempt = Attempt::new(&service, holder, &batch, priority);
        let executing = async {
            match batch.entries.first().and_then(|entry| entry.job.on_databases.as_ref()) {
                Some(kind) => Box::pin(execute_alone(&service, &attempt, kind, &mut memory)).await,
                None => execute(&service, &attempt, &mut memory).await,
            }
        };
        tokio::select! {
            biased;
            ended = executing => (ended, attempt.is_tracked.get()),
            never = attempt.renew() => match never {},
        }
    };
    let mut entries = batch.entries;
    let is_committed = matches!(outcome, AttemptOutcome::Committed(_));
    let (mut finishing, mut committer) = (unit.as_deref().map(Unit::finish), committer);
    // The replies wait for the steps that free a database, or that send invalidations.
    if is_committed && (is_tracked || entries.iter().any(|it| it.job.on_databases.is_some())) {
        OptionFuture::from(finishing.take()).await;
    }
    if is_committed && is_tracked {
        OptionFuture::from(committer.take().map(Committer::clean_up)).await;
    }
    let cleaning_up = OptionFuture::from(committer.map(Committer::clean_up));
    let completing = async {
        conclude(&service, holder, &mut entries, outcome, priority, unit.as_deref());
        drop(memory);
        cleaning_up.await;
    };
    // FINISH goes first, so that it arrives before the next request for its keys.
    join(OptionFuture::from(finishing), completing).await;
}

/// Completes or requeues the requests.
fn conclude(
    service: &Rc<Transactions>,
    holder: HolderId,
    entries: &mut Vec<Entry<Job>>,
    outcome: AttemptOutcome,
    priority: Priority,
    unit: Option<&Unit<'_>>,
) {
    let (mut obstacle, is_premature) = (None, matches!(outcome, AttemptOutcome::Premature));
    let completions = match outcome {
        AttemptOutcome::Committed(completions) => {
            service.observe_scripts(entries);
            record_commit(service, &completions, priority, unit.is_some());
            completions
        }
        AttemptOutcome::Unknown(n_run, shard) => in_doubt(service, entries, n_run, &shard),
        AttemptOutcome::Premature => {
            for Entry { job, may_be_unit, .. } in entries.iter_mut() {
                job.stands_back = !job.request.is_woken();
                job.is_delayed |= job.stands_back;
                *may_be_unit = false;
            }
            entries.iter().map(|_| None).collect()
        }
        AttemptOutcome::Aborted(reason) => {
            tracing::trace!(?reason, n_requests = entries.len(), "an attempt has failed");
            if unit.is_some() {
                entries.iter_mut().for_each(|entry| entry.job.may_vote = false);
            }
            let completions = after_abort(service, entries, &reason);
            if let AbortReason::Blocked { key, cause: Some(cause), .. } = reason {
                let only_reads = entries.iter().all(|it| !it.exclusive.contains(&key.point()));
                let mode = if only_reads { LockMode::Shared } else { LockMode::Exclusive };
                obstacle = Some((key, mode, cause, would_be_forwarded(service, entries)));
            }
            completions
        }
    };
    finish(service, holder, std::mem::take(entries), completions);
    if let Some((key, mode, cause, yields)) = obstacle {
        probe::start(service, key, mode, cause, yields);
    }
    if is_premature {
        stand_back(service);
    }
}

/// Takes the requests that must let blocked clients go first out of the scheduler for a moment.
/// Those clients' attempts may be waiting for the same keys in this very worker.
fn stand_back(service: &Rc<Transactions>) {
    let diverted = service.scheduler.borrow_mut().divert(service.thread.now(), |queue| {
        queue.front().filter(|entry| entry.job.stands_back).map(|_| ((), queue.len()))
    });
    for (holder, (), mut entries) in diverted {
        let service = Rc::clone(service);
        service.n_batches.update(|n| n + 1);
        service.tasks.clone().spawn_local(async move {
            sleep(WAITERS_TURN).await;
            entries.iter_mut().for_each(|entry| entry.job.stands_back = false);
            let completions = entries.iter().map(|_| None).collect();
            finish(&service, holder, entries, completions);
        });
    }
}

/// Whether these requests would go to another worker if that were the nominee of one of their keys.
fn would_be_forwarded(service: &Transactions, entries: &[Entry<Job>]) -> bool {
    entries.iter().all(|entry| entry.job.may_be_forwarded)
        && service.directory.borrow().own_since(entries.iter().flat_map(Entry::points)).is_none()
}

/// Releases all that an attempt may hold.
fn release<'a>(
    service: &'a Transactions,
    attempt: &Attempt<'_, '_>,
    outcome: AttemptOutcome,
    unit: Option<Box<Unit<'a>>>,
) -> Ended<'a> {
    Ended { outcome, committer: Some(Committer::new(service, attempt.id, attempt.abort())), unit }
}

/// Rehearses the requests on copies, and commits their writes.
async fn execute<'a>(
    service: &'a Transactions,
    attempt: &Attempt<'a, '_>,
    memory: &mut Reservation,
) -> Ended<'a> {
    let abort = |reason| release(service, attempt, AttemptOutcome::Aborted(reason), None);
    let (verdicts, mut effects) = match attempt.rehearse(memory).await {
        Ok(rehearsed) => rehearsed,
        Err(reason) => return abort(reason),
    };
    let entries = &attempt.batch.entries;
    if verdicts.first() == Some(&Verdict::Premature) {
        return release(service, attempt, AttemptOutcome::Premature, None);
    }
    // A blocked client that has left during the wait for locks would lose what it pops.
    if attempt.may_yield() && attempt.jobs().any(|job| is_obsolete(service, job))
        || !service.may_commit(entries, &verdicts)
    {
        return abort(AbortReason::Obsolete);
    }
    let completions: Completions = verdicts.into_iter().map(completion_of).collect();
    let n_run = completions.iter().take_while(|it| matches!(it, Some(Completion::Ran(_)))).count();
    let mut receipts = service.receipts_for(entries, &completions);
    let roster = attempt.voters(&effects);
    let (commit, ballots) = match roster {
        Some(roster) => (effects.take_readers(), Some((roster, effects))),
        None => (effects.into_commit(), None),
    };
    let mut committer = Committer::new(service, attempt.id, commit);
    if ballots.is_none() {
        committer.carry(std::mem::take(&mut receipts));
    }
    let decided = committer.decide().await;
    let reason = match (decided, ballots) {
        (CommitOutcome::Committed, Some((roster, effects))) => {
            let unit = attempt.vote(roster, effects, receipts).await;
            return after_votes(service, attempt, unit, n_run, completions);
        }
        (CommitOutcome::Committed, None) => {
            let outcome = AttemptOutcome::Committed(completions);
            return Ended { outcome, committer: Some(committer), unit: None };
        }
        (CommitOutcome::Unknown, _) => {
            let home = committer.home.as_deref().unwrap_or_default().to_owned();
            let outcome = AttemptOutcome::Unknown(n_run, home);
            return Ended { outcome, committer: Some(committer), unit: None };
        }
        (CommitOutcome::Fenced, _) => {
            service.withdraw_all(entries);
            (AbortReason::Obsolete, false)
        }
        (CommitOutcome::Conflict, rest) => (AbortReason::Retry(Cause::Conflicts), rest.is_some()),
        (CommitOutcome::Failed(fault), rest) => (fault.into(), rest.is_some()),
    };
    match reason {
        // No intent exists, and the writers have yet to hear of the abort.
        (reason, true) => abort(reason),
        (reason, false) => Ended {
            outcome: AttemptOutcome::Aborted(reason),
            committer: Some(committer),
            unit: None,
        },
    }
}

/// Runs a request that locks whole databases.
async fn execute_alone<'a>(
    service: &'a Transactions,
    attempt: &Attempt<'a, '_>,
    kind: &DatabaseRequest,
    memory: &mut Reservation,
) -> Ended<'a> {
    let ran = |reply| vec![Some(Completion::Ran(reply))];
    match attempt.run_on_databases(kind, memory).await {
        Err(reason) => release(service, attempt, AttemptOutcome::Aborted(reason), None),
        Ok(Conclusion::Listed(reply)) => {
            release(service, attempt, AttemptOutcome::Committed(ran(encode(&reply))), None)
        }
        Ok(Conclusion::Voted(unit, None)) => {
            after_votes(service, attempt, unit, 1, ran(encode(&Reply::Ok)))
        }
        Ok(Conclusion::Voted(mut unit, Some(division))) => {
            let replies = unit.replies(&attempt.batch.entries, &division);
            let reply = replies.and_then(|mut replies| replies.pop());
            after_votes(service, attempt, unit, 1, reply.map(ran).unwrap_or_default())
        }
    }
}

/// Without `completions`, the replies have been lost.
fn after_votes<'a>(
    service: &'a Transactions,
    attempt: &Attempt<'_, '_>,
    unit: Box<Unit<'a>>,
    n_run: usize,
    completions: Completions,
) -> Ended<'a> {
    let outcome = match unit.verdict() {
        Decided(Outcome::Committed) if !completions.is_empty() => {
            let outcome = AttemptOutcome::Committed(completions);
            return Ended { outcome, committer: None, unit: Some(unit) };
        }
        Decided(Outcome::Committed) | Unknown => {
            AttemptOutcome::Unknown(n_run, unit.silent_shard())
        }
        Decided(Outcome::Aborted) => AttemptOutcome::Aborted(unit.fault().into()),
    };
    release(service, attempt, outcome, Some(unit))
}

fn completion_of(verdict: Verdict) -> Option<Completion> {
    match verdict {
        Verdict::Reply(reply) => Some(Completion::Ran(encode(&reply))),
        Verdict::TooLarge(error) => Some(Completion::TooLarge(encode(&error))),
        Verdict::Deferred | Verdict::Premature => None,
    }
}

fn record_commit(service: &Transactions, all: &Completions, priority: Priority, has_votes: bool) {
    let thread = &service.thread;
    if let n_requests @ 1.. = all.iter().filter(|it| matches!(it, Some(Completion::Ran(_)))).count()
    {
        let micros = thread.clock.unix_micros().saturating_sub(priority.started_micros);
        thread.counters.transactions.record_batch(n_requests, Duration::from_micros(micros));
        thread.counters.transactions.voted.add(usize::from(has_votes));
    }
}

fn encode(reply: &Reply) -> Bytes {
    let mut frame = BytesMut::with_capacity(reply.n_bytes());
    reply.encode(&mut frame, Protocol::Resp3WithResp2Nulls);
    frame.freeze()
}
