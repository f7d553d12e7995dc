//! Shell. A request in the transaction service, and the locks with which its next attempt starts.

use std::sync::Arc;
use std::time::Duration;

use planted::Bug;
use ring::Point;
use runner::Request;
use transactions::forwarding::RunId;
use transactions::{LockMode, Priority};

use super::cause::Cause;
use super::scheduler::{Entry, PATIENCE, Sharing};
use super::{Track, Transactions};
use crate::data::upstream::Destination;

/// After this many conflicts, a request takes only exclusive locks, which expiry cannot revoke.
const MAX_SHARED_CONFLICTS: u32 = 6;
/// How many more attempts a request gets if it loses its locks after its time is up. Tickets lapse
/// while a shard stalls, and the loss shows only once that shard answers again.
const MAX_LATE_ATTEMPTS: u32 = 2;

/// Who waits for a request.
pub(super) enum Origin {
    Client(Destination),
    /// Another worker, which has forwarded it.
    Worker(RunId),
}

/// A request, and what it keeps from one attempt to the next.
pub(super) struct Job {
    pub(super) request: Arc<Request>,
    pub(super) origin: Origin,
    pub(super) track: Option<Track>,
    /// Set by the first attempt.
    pub(super) priority: Option<Priority>,
    pub(super) n_failures: u32,
    /// In how many aborted units it has been.
    pub(super) n_units: u8,
    /// How many of the failures were lost locks.
    n_conflicts: u32,
    /// How many attempts it has been given after its time was up.
    n_late_attempts: u32,
    /// How long a round of locking may take.
    pub(super) patience: Duration,
    /// The memory to reserve before any key is locked.
    pub(super) reserved_bytes: usize,
    /// The keys that it has had to wait for, although it does not declare them.
    pub(super) undeclared: Vec<Point>,
    /// Whether no single shard is likely to be able to run it.
    pub(super) spans_shards: bool,
    /// Whether it has found one of its keys in another client's batch.
    pub(super) has_waited: bool,
    /// Whether it is a blocking command on a queue that has no backlog.
    pub(super) is_idle: bool,
    /// Whether another worker may run it.
    pub(super) may_be_forwarded: bool,
}

impl Job {
    pub(super) const fn new(request: Arc<Request>, origin: Origin) -> Self {
        Self {
            request,
            origin,
            track: None,
            priority: None,
            n_failures: 0,
            n_units: 0,
            n_conflicts: 0,
            n_late_attempts: 0,
            patience: PATIENCE,
            reserved_bytes: 0,
            undeclared: Vec::new(),
            spans_shards: false,
            has_waited: false,
            is_idle: false,
            may_be_forwarded: false,
        }
    }

    /// Whether a request that is out of time tries again after failing for this reason.
    pub(super) fn take_late_attempt(&mut self, cause: &Cause) -> bool {
        let is_granted = *cause == Cause::Conflicts && self.n_late_attempts < MAX_LATE_ATTEMPTS;
        self.n_late_attempts += u32::from(is_granted);
        is_granted
    }

    /// All the keys that it is known to use.
    pub(super) fn points(&self) -> impl Iterator<Item = Point> {
        self.request.keys().iter().map(|key| key.point()).chain(self.undeclared.iter().copied())
    }
}

impl Transactions {
    /// Queues a request behind the earlier ones of its client.
    pub(super) fn enqueue(&self, client: u64, mut job: Job) {
        let routes = self.routes.borrow();
        let mut scheduler = self.scheduler.borrow_mut();
        let contended = job.points().find(|point| scheduler.is_contended(*point, client));
        if let Some(point) = contended {
            self.record_conflict(job.request.keys().iter().find(|key| key.point() == point));
            job.has_waited = true;
        }
        let owners = job.points().filter_map(|point| routes.index(point));
        let shards = owners.fold(0, |shards, index| shards | 1_u128.rotate_left(index));
        job.spans_shards |= shards.count_ones() > 1;
        job.is_idle = self.backlogs.borrow().is_idle(&job.request);
        let only_looks = job.request.is_read_only()
            || job.request.is_tentative() && !self.expects_element(&job) && self.may_share(&job);
        let mut entry = Entry {
            client,
            exclusive: Vec::new(),
            shared: Vec::new(),
            shards,
            n_bytes: job.request.n_bytes() - job.request.script_bytes(),
            mode: LockMode::Soft,
            sharing: Sharing::SameShards,
            may_be_unit: self.suits_unit(&job, &routes),
            delayed_since: None,
            job,
        };
        self.plan_locks(&mut entry, if only_looks { LockMode::Soft } else { LockMode::Exclusive });
        scheduler.push(entry);
        self.may_start.notify_one();
    }

    /// Whether the first attempt at a pop is likely to succeed, because its queue is busy.
    fn expects_element(&self, job: &Job) -> bool {
        job.has_waited
            && (!job.is_idle || self.directory.borrow().own_since(job.points()).is_some())
    }

    /// Whether a request may take shared locks.
    pub(super) fn may_share(&self, job: &Job) -> bool {
        let is_exempt = job.n_conflicts > 0 && planted::is(Bug::ReadsRetryExclusively);
        job.n_conflicts < MAX_SHARED_CONFLICTS && !is_exempt
    }

    /// Gives a request that has lost its locks stronger ones.
    pub(super) fn escalate(&self, entry: &mut Entry<Job>) {
        entry.job.n_conflicts += 1;
        self.plan_locks(entry, LockMode::Shared);
    }

    /// Raises a request's mode to at least `min_mode`, and decides which keys it locks exclusively.
    pub(super) fn plan_locks(&self, entry: &mut Entry<Job>, min_mode: LockMode) {
        let Entry { job, mode, exclusive, shared, may_be_unit, .. } = entry;
        // A part locks the keys of every write command, whatever is predicted.
        let is_predicted = !*may_be_unit || job.request.has_script();
        let may_share = self.may_share(job);
        *mode = match min_mode.max(*mode) {
            LockMode::Shared if !may_share => LockMode::Exclusive,
            mode => mode,
        };
        exclusive.clear();
        shared.clear();
        let history = &self.thread.router.write_history;
        // The home of a commit needs an exclusive lock, even without a write.
        let may_share = may_share && job.request.message_key().is_none();
        let declared = job.request.accesses().map(|(key, may_write)| (key.point(), may_write));
        for (point, may_write) in declared.chain(job.undeclared.iter().map(|it| (*it, true))) {
            let is_exclusive = *mode == LockMode::Exclusive
                && (!may_share || may_write && !(is_predicted && history.is_read_mostly(point)));
            if is_exclusive { &mut *exclusive } else { &mut *shared }.push(point);
        }
    }
}
