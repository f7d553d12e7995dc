//! Shell. Decides what a batch says about nominations, and whether it gives way to a nominee.

use ring::Feature;
use transactions::{Candidate, LockMode, LockOptions};

use super::Transactions;
use super::job::Job;
use super::scheduler::{Batch, Entry};
use crate::PipelineOrder;

/// After this many failures, a batch no longer starts over unless it must.
const MAX_YIELDS: u32 = 4;

/// The options that all LOCKs of a batch have in common.
pub(super) fn options(service: &Transactions, batch: &Batch<Job>) -> LockOptions {
    let thread = &service.thread;
    let jobs = || batch.entries.iter().map(|entry| &entry.job);
    let runs = || batch.entries.chunk_by(|one, other| one.client == other.client);
    let n_shards = |run: &[Entry<Job>]| run.iter().fold(0, |all, it| all | it.shards).count_ones();
    // Commands that their shard could run must not keep a key away from that fast path.
    let is_needed = jobs().any(|job| job.spans_shards)
        || thread.config.options.pipeline_order == PipelineOrder::Strict
            && runs().any(|run| n_shards(run) > 1);
    // Idle consumers compete for every element, but producers would only lose by being forwarded.
    let active = || runs().filter(|run| run.iter().any(|entry| !entry.job.is_idle));
    let is_busy = || {
        active().flatten().any(|it| it.job.has_waited) || !batch.is_mixed && active().count() > 1
    };
    let since_micros = service.directory.borrow().own_since(jobs().flat_map(Job::points));
    let is_useful = if since_micros.is_some() { is_busy() } else { active().next().is_some() };
    let is_willing = is_needed && is_useful && !thread.is_draining.get();
    LockOptions {
        shared: Vec::new(),
        candidate: Some(Candidate { worker: thread.id, since_micros, is_willing }),
        is_tentative: batch.mode == LockMode::Soft && jobs().any(|it| it.request.is_tentative()),
        is_no_touch: thread.allows(Feature::RequestContext)
            && jobs().any(|job| job.request.context().is_no_touch),
        is_delayed: jobs().any(|job| job.is_delayed),
        databases: None,
    }
}

/// Whether a batch should go to a key's nominee instead of competing with it.
pub(super) fn yields_to_nominees(candidate: Option<Candidate>, batch: &Batch<Job>) -> bool {
    candidate.is_some_and(|candidate| candidate.since_micros.is_none())
        && may_yield(batch)
        && batch.entries.iter().all(|entry| entry.job.may_be_forwarded)
}

/// Whether starting over voluntarily cannot starve a request.
pub(super) fn may_yield(batch: &Batch<Job>) -> bool {
    batch.entries.iter().all(|entry| entry.job.n_failures < MAX_YIELDS)
}
