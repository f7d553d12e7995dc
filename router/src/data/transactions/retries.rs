//! Shell. Decides how the requests of an aborted attempt try again.

use std::time::Duration;

use resp::redis::ErrorKind;
use transactions::LockMode;

use super::attempt::AbortReason;
use super::cause::Cause;
use super::completions::Completions;
use super::job::Job;
use super::scheduler::{Entry, Sharing};
use super::{Completion, Transactions};
use crate::commands::spanning::DatabaseRequest;

/// A request's patience doubles up to this, which keeps its deadlines from overflowing.
const MAX_PATIENCE: Duration = Duration::from_secs(3_600);
/// The same for a request that holds whole databases while it waits.
const MAX_DATABASE_PATIENCE: Duration = Duration::from_secs(2);

/// Prepares the requests for their next attempt, and fails those that get none.
pub(super) fn after_abort(
    service: &Transactions,
    entries: &mut [Entry<Job>],
    reason: &AbortReason,
) -> Completions {
    if let (AbortReason::Error(error), [Entry { job, .. }]) = (reason, &*entries) {
        let may_fit = job.on_databases.as_ref().is_none_or(|it| *it == DatabaseRequest::Large);
        return vec![Some(match ErrorKind::of_frame(error) {
            Some(ErrorKind::InvalidArgument) if may_fit => Completion::TooLarge(error.clone()),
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
        Cause::Listings => entry.job.n_missed_snapshots += 1,
        // Otherwise a request on slow shards would never finish.
        Cause::Locked | Cause::Silent(_) => {
            let pauses_others = entry.job.on_databases.is_some();
            let max = if pauses_others { MAX_DATABASE_PATIENCE } else { MAX_PATIENCE };
            entry.job.patience = max.min(entry.job.patience * 2);
            entry.sharing = entry.sharing.min(Sharing::Related);
        }
        _ => {}
    }
    Some(cause)
}
