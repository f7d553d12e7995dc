//! Shell. Makes one attempt at a batch, and then completes or requeues each of its requests.

use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use resp::Protocol;
use resp::redis::{ErrorKind, Reply};
use ring::KeyHash;
use runner::Verdict;
use shell::backoff::Backoff;
use shell::clock::since_boot;
use tokio::time::{Instant, sleep, timeout};
use transactions::{CommitOutcome, LockMode, Priority};

use super::attempt::{AbortReason, Attempt};
use super::cause::Cause;
use super::commit::Committer;
use super::completions::{Completions, finish, in_doubt};
use super::job::{Job, Origin};
use super::memory::Reservation;
use super::scheduler::{Batch, Entry, HolderId, Sharing};
use super::{Completion, Transactions, probe, unit};

/// The delay before further attempts, once the immediate retries have failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));
const IMMEDIATE_RETRIES: u32 = 2;

/// How an attempt has ended.
enum AttemptOutcome {
    Committed(Vec<Verdict>),
    /// The batch may have committed with these results.
    Unknown(Vec<Verdict>),
    Aborted(AbortReason),
}

pub(super) async fn run(service: Rc<Transactions>, holder: HolderId, mut batch: Batch<Job>) {
    let priority = assign_priority(&service, &mut batch.entries);
    let Some(memory) = wait_to_start(&service, &batch.entries).await else {
        let error = Cause::Memory.error(service.thread.retry_timeout());
        let failed =
            |job: &Job| (job.reserved_bytes > 0).then(|| Completion::Failed(error.clone()));
        let completions = batch.entries.iter().map(|entry| failed(&entry.job)).collect();
        return finish(&service, holder, batch.entries, completions);
    };
    // A unit's deadline counts from before the check of its leases.
    let now = service.thread.clock.monotonic();
    if batch.entries.iter().any(|Entry { job, delayed_since, .. }| {
        delayed_since.is_some_and(|since| is_abandoned(job, since)) || is_obsolete(&service, job)
    }) {
        let returned = |job: &Job| is_obsolete(&service, job).then_some(Completion::Returned);
        let completions = batch.entries.iter().map(|entry| returned(&entry.job)).collect();
        return finish(&service, holder, batch.entries, completions);
    }
    if batch.is_unit {
        unit::run(&service, holder, batch, (priority, now), memory).await;
    } else {
        Box::pin(run_on_copies(service, holder, batch, priority, memory)).await;
    }
}

async fn run_on_copies(
    service: Rc<Transactions>,
    holder: HolderId,
    batch: Batch<Job>,
    priority: Priority,
    mut memory: Reservation,
) {
    let (outcome, mut committer) = {
        let attempt = Attempt::new(&service, holder, &batch, priority);
        tokio::select! {
            biased;
            ended = execute(&service, &attempt, &mut memory) => ended,
            never = attempt.renew() => match never {},
        }
    };
    let home = committer.home.take();
    let cleaning_up = committer.clean_up();
    let mut entries = batch.entries;
    let mut obstacle = None;
    let completions = match outcome {
        AttemptOutcome::Committed(verdicts) => {
            service.observe_scripts(&entries);
            after_commit(&service, verdicts, priority)
        }
        AttemptOutcome::Unknown(verdicts) => {
            let n_run = verdicts.iter().take_while(|it| matches!(it, Verdict::Reply(_))).count();
            in_doubt(&service, &entries, n_run, home.as_deref().unwrap_or_default())
        }
        AttemptOutcome::Aborted(reason) => {
            tracing::trace!(?reason, n_requests = entries.len(), "an attempt has failed");
            let completions = after_abort(&service, &mut entries, &reason);
            if let AbortReason::Blocked { key, cause: Some(cause), .. } = reason {
                let only_reads =
                    entries.iter().all(|entry| !entry.exclusive.contains(&key.point()));
                let mode = if only_reads { LockMode::Shared } else { LockMode::Exclusive };
                obstacle = Some((key, mode, cause, would_be_forwarded(&service, &entries)));
            }
            completions
        }
    };
    finish(&service, holder, entries, completions);
    if let Some((key, mode, cause, yields)) = obstacle {
        probe::start(&service, key, mode, cause, yields);
    }
    drop(memory);
    cleaning_up.await;
}

/// Whether these requests would go to another worker if that were the nominee of one of their keys.
fn would_be_forwarded(service: &Transactions, entries: &[Entry<Job>]) -> bool {
    entries.iter().all(|entry| entry.job.may_be_forwarded)
        && service.directory.borrow().own_since(entries.iter().flat_map(Entry::points)).is_none()
}

/// Gives new requests their age, and returns that of the oldest.
fn assign_priority(service: &Transactions, entries: &mut [Entry<Job>]) -> Priority {
    let now = service.new_priority();
    // The nonces differ, because the requests may later compete in separate batches.
    let new = || Priority { nonce: service.random(), ..now };
    entries.iter_mut().map(|it| *it.job.priority.get_or_insert_with(new)).min().unwrap_or(now)
}

/// Backs off, and reserves the memory that earlier attempts have lacked. Returns `None` on timeout.
async fn wait_to_start(service: &Transactions, entries: &[Entry<Job>]) -> Option<Reservation> {
    let n_failures = entries.iter().map(|entry| entry.job.n_failures).max().unwrap_or(0);
    if let Some(retries) = n_failures.checked_sub(IMMEDIATE_RETRIES + 1) {
        sleep(BACKOFF.delay(retries)).await;
    }
    let n_clients = entries.chunk_by(|one, other| one.client == other.client).count();
    let mut memory = Reservation::new(&service.thread, n_clients);
    if let Some(n_bytes @ 1..) = entries.iter().map(|entry| entry.job.reserved_bytes).max() {
        timeout(service.thread.retry_timeout(), memory.wait_for(n_bytes)).await.ok()?;
    }
    Some(memory)
}

/// Whether the client has given up on a request that is waiting. That makes it obsolete.
pub(super) fn is_abandoned(job: &Job, waiting_since: Instant) -> bool {
    matches!(&job.origin, Origin::Client(to) if to.client.refusal_of(waiting_since).is_some())
}

/// Whether the client has gone or has lost an earlier command, the request must return to the
/// worker that has forwarded it, or its keys have other points by now.
pub(super) fn is_obsolete(service: &Transactions, job: &Job) -> bool {
    let hash = job.request.hash();
    hash != KeyHash { database: hash.database, ..service.thread.key_hash.get() }
        || match &job.origin {
            Origin::Client(to) => to.client.state.borrow_mut().has_abandoned_requests(),
            Origin::Worker(run) => {
                service.thread.is_draining.get()
                    || !service.ledger.borrow().may_commit(*run, 0, since_boot())
            }
        }
}

async fn execute<'a>(
    service: &'a Transactions,
    attempt: &Attempt<'_>,
    memory: &mut Reservation,
) -> (AttemptOutcome, Committer<'a>) {
    let committer = |commit| Committer::new(service, attempt.id, commit);
    let (verdicts, commit) = match attempt.rehearse(memory).await {
        Ok(rehearsed) => rehearsed,
        Err(reason) => return (AttemptOutcome::Aborted(reason), committer(attempt.abort())),
    };
    // A blocked client that has left during the wait for locks would lose what it pops.
    if attempt.may_yield() && attempt.jobs().any(|job| is_obsolete(service, job))
        || !service.may_commit(&attempt.batch.entries, &verdicts)
    {
        return (AttemptOutcome::Aborted(AbortReason::Obsolete), committer(attempt.abort()));
    }
    let mut committer = committer(commit);
    let outcome = match committer.decide().await {
        CommitOutcome::Committed => AttemptOutcome::Committed(verdicts),
        CommitOutcome::Conflict => AttemptOutcome::Aborted(AbortReason::Retry(Cause::Conflicts)),
        CommitOutcome::Failed(fault) => AttemptOutcome::Aborted(fault.into()),
        CommitOutcome::Unknown => AttemptOutcome::Unknown(verdicts),
    };
    (outcome, committer)
}

fn after_commit(service: &Transactions, verdicts: Vec<Verdict>, priority: Priority) -> Completions {
    let thread = &service.thread;
    if let n_requests @ 1.. = verdicts.iter().filter(|it| matches!(it, Verdict::Reply(_))).count() {
        let micros = thread.clock.unix_micros().saturating_sub(priority.started_micros);
        thread.counters.transactions.record_batch(n_requests, Duration::from_micros(micros));
    }
    let completion = |verdict| match verdict {
        Verdict::Reply(reply) => Some(Completion::Ran(encode(&reply))),
        Verdict::TooLarge(error) => Some(Completion::TooLarge(encode(&error))),
        Verdict::Deferred => None,
    };
    verdicts.into_iter().map(completion).collect()
}

fn encode(reply: &Reply) -> Bytes {
    let mut frame = BytesMut::with_capacity(reply.n_bytes());
    reply.encode(&mut frame, Protocol::Resp3WithResp2Nulls);
    frame.freeze()
}

/// Prepares the requests for their next attempt, and fails those that get none.
fn after_abort(
    service: &Transactions,
    entries: &mut [Entry<Job>],
    reason: &AbortReason,
) -> Completions {
    if let (AbortReason::Error(error), [_]) = (reason, &*entries) {
        return vec![Some(match ErrorKind::of_frame(error) {
            Some(ErrorKind::InvalidArgument) => Completion::TooLarge(error.clone()),
            _ => Completion::Failed(error.clone()),
        })];
    }
    let is_retry = !matches!(reason, AbortReason::Writes(_));
    service.thread.counters.transactions.retries.add(usize::from(is_retry));
    if let AbortReason::Retry(Cause::Conflicts) = reason {
        service.record_conflict(entries.iter().flat_map(|entry| entry.job.request.keys()));
    }
    let now = service.thread.now();
    let completion = |(index, entry): (usize, &mut Entry<Job>)| {
        let cause = adapt(service, entry, index, reason)?;
        entry.job.n_failures += 1;
        let waited = now - *entry.delayed_since.get_or_insert(now);
        let gives_up = waited >= service.timeout(cause) && !entry.job.take_late_attempt(cause);
        gives_up.then(|| Completion::Failed(cause.error(waited)))
    };
    entries.iter_mut().enumerate().map(completion).collect()
}

/// Changes a request to avoid another such abort. Returns what delays it, if anything does.
fn adapt<'a>(
    service: &Transactions,
    entry: &mut Entry<Job>,
    index: usize,
    reason: &'a AbortReason,
) -> Option<&'a Cause> {
    let cause = match reason {
        AbortReason::Retry(cause) => cause,
        AbortReason::Blocked { key, cause, requests } => {
            requests.binary_search(&index).ok()?;
            if entry.points().all(|point| point != key.point()) {
                entry.job.undeclared.push(key.point());
                service.plan_locks(entry, LockMode::Soft);
            }
            entry.job.has_waited |= cause.is_none();
            cause.as_ref().unwrap_or(&Cause::Conflicts)
        }
        AbortReason::Memory(n_bytes) => {
            // Later rounds are likely to need more.
            entry.job.reserved_bytes = n_bytes.saturating_mul(2);
            &Cause::Memory
        }
        AbortReason::Slow => {
            entry.sharing = Sharing::Related;
            return None;
        }
        AbortReason::Writes(requests) => {
            requests.binary_search(&index).ok()?;
            service.plan_locks(entry, LockMode::Exclusive);
            return None;
        }
        AbortReason::Obsolete => {
            entry.job.n_failures += 1;
            return None;
        }
        AbortReason::Error(_) => {
            entry.sharing = Sharing::Nobody;
            return None;
        }
    };
    match cause {
        Cause::Conflicts => service.escalate(entry),
        // Otherwise a request on slow shards would never finish.
        Cause::Locked | Cause::Silent(_) => {
            entry.job.patience = entry.job.patience.saturating_mul(2);
            entry.sharing = entry.sharing.min(Sharing::Related);
        }
        _ => {}
    }
    Some(cause)
}
