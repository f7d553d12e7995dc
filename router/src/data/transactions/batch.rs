//! Shell. Starts a batch, as a unit or as an attempt with locks.

use std::rc::Rc;
use std::time::Duration;

use shell::backoff::Backoff;
use tokio::time::{sleep, timeout};
use transactions::Priority;

use super::cause::Cause;
use super::completions::finish;
use super::job::{Job, is_abandoned, is_obsolete};
use super::memory::Reservation;
use super::scheduler::{Batch, Entry, HolderId};
use super::{Completion, Transactions, rehearsed, unit};

/// The delay before further attempts, once the immediate retries have failed.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));
const IMMEDIATE_RETRIES: u32 = 2;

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
        Box::pin(rehearsed::run(service, holder, batch, priority, memory)).await;
    }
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
