//! Shell. Ends a batch: completes its requests, or returns them to the scheduler.

use super::job::Job;
use super::scheduler::{Entry, HolderId};
use super::{Completion, Transactions};
use crate::error_replies::{outcome_unknown, reply_lost};

/// One for each request of a batch. `None` means that it returns to the scheduler.
pub(super) type Completions = Vec<Option<Completion>>;

/// Fails the writes among the first `n_run` requests, which may have committed. A read is repeated,
/// unless it could then observe a later write of its own client.
pub(super) fn in_doubt(
    service: &Transactions,
    entries: &[Entry<Job>],
    n_run: usize,
    home: &str,
) -> Completions {
    // A forwarded read that was repeated here could store a second receipt under the same number.
    service.withdraw_all(entries);
    let mut completions = Completions::new();
    let mut writer = None;
    for (index, entry) in entries.iter().enumerate().rev() {
        let error = if index < n_run && entry.job.writes() {
            writer = Some(entry.client);
            service.thread.counters.outcomes_unknown.add(1);
            Some(outcome_unknown(home))
        } else {
            (writer == Some(entry.client)).then(|| reply_lost(home))
        };
        completions.push(error.map(Completion::Failed));
    }
    completions.reverse();
    completions
}

/// Delivers the completions, and requeues the other requests.
pub(super) fn finish(
    service: &Transactions,
    holder: HolderId,
    entries: Vec<Entry<Job>>,
    completions: Completions,
) {
    let mut completed = Vec::with_capacity(entries.len());
    let mut unfinished: Vec<Entry<Job>> = Vec::new();
    for (entry, completion) in entries.into_iter().zip(completions) {
        // A request behind an unfinished one has had no effect, and waits for its turn to fail.
        let is_next = unfinished.last().is_none_or(|earlier| earlier.client != entry.client);
        let Some(completion) = completion.filter(|_| is_next) else {
            entry.job.report.take();
            unfinished.push(entry);
            continue;
        };
        if let Completion::Ran(reply) = &completion {
            service.backlogs.borrow_mut().record(&entry.job.request, reply);
            service.forecast.borrow_mut().record_replies(entry.job.n_long_replies, reply.len());
        }
        completed.push((entry, completion));
    }
    service.scheduler.borrow_mut().finish(holder, unfinished);
    service.n_batches.update(|n| n - 1);
    service.complete(completed);
    service.start_waiting();
}
