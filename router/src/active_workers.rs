//! Shell. How many workers are active, which all threads of a router share (ADR 4).

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::time::Instant;

use self::policy::{Policy, Sample};
use crate::ThreadUse;

pub(crate) mod policy;

/// The workers that clients move to, which are those with the lowest numbers.
pub(crate) struct ActiveWorkers {
    policy: Mutex<Policy>,
    /// The policy's latest decision, which clients read without a lock.
    count: AtomicUsize,
}

impl ActiveWorkers {
    pub(crate) fn new(thread_use: ThreadUse, n_workers: usize) -> Self {
        let policy = Policy::new(thread_use, n_workers, Instant::now());
        Self { count: policy.n_active().into(), policy: Mutex::new(policy) }
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Relaxed)
    }

    /// Records what a worker has done since its previous report.
    pub(crate) fn report(&self, worker: usize, sample: Sample) {
        let mut policy = self.policy.lock();
        policy.report(worker, sample, Instant::now());
        self.count.store(policy.n_active(), Relaxed);
    }

    /// Whether a worker's report is overdue, so that it should get no more clients.
    pub(crate) fn is_stalled(&self, worker: usize) -> bool {
        self.policy.lock().is_stalled(worker, Instant::now())
    }
}
