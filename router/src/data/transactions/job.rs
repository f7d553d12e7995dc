//! Shell. A request in the transaction service, and the locks with which its next attempt starts.

use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;

use planted::Bug;
use ring::{KeyHash, Point};
use router_protocol::script_report::ScriptReport;
use runner::Request;
use shell::clock::since_boot;
use tokio::time::Instant;
use transactions::forwarding::RunId;
use transactions::{LockMode, Priority};

use super::cause::Cause;
use super::scheduler::{Entry, MAX_UNIT_REPLY_BYTES, PATIENCE, Sharing};
use super::{Track, Transactions};
use crate::commands::script_history::Fingerprint;
use crate::commands::spanning::DatabaseRequest;
use crate::data::upstream::Destination;
use crate::routing::table::ShardIndex;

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
    /// Set if it locks whole databases instead of keys.
    pub(super) on_databases: Option<DatabaseRequest>,
    /// The shard that was last too slow to grant it a lock on databases.
    pub(super) late_shard: Cell<Option<ShardIndex>>,
    /// How often it has found no snapshot free for its listing.
    pub(super) n_missed_snapshots: u32,
    /// False once the shards have not voted for it, so that a home decides.
    pub(super) may_vote: bool,
    /// Whether it has had to let blocked clients go first.
    pub(super) is_delayed: bool,
    /// Whether it is about to do so again.
    pub(super) stands_back: bool,
    /// How many of its replies, or of their elements, may be long.
    pub(super) n_long_replies: usize,
    /// What its scripts have reported in the current attempt.
    pub(super) report: RefCell<Option<Box<ScriptReport>>>,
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
            on_databases: None,
            late_shard: Cell::new(None),
            n_missed_snapshots: 0,
            may_vote: true,
            is_delayed: false,
            stands_back: false,
            n_long_replies: 0,
            report: RefCell::new(None),
        }
    }

    /// Whether a request that is out of time tries again after failing for this reason.
    pub(super) fn take_late_attempt(&mut self, cause: &Cause) -> bool {
        let is_granted = *cause == Cause::Conflicts && self.n_late_attempts < MAX_LATE_ATTEMPTS;
        self.n_late_attempts += u32::from(is_granted);
        is_granted
    }

    /// Whether it may write or publish.
    pub(super) fn writes(&self) -> bool {
        matches!(self.on_databases, Some(DatabaseRequest::Flush { .. }))
            || !self.request.is_read_only()
    }

    /// Identifies its scripts, if it has any.
    pub(super) fn fingerprint(&self) -> Option<Fingerprint> {
        Fingerprint::of(self.request.body().commands(), false)
    }

    /// All the keys that it is known to use.
    pub(super) fn points(&self) -> impl Iterator<Item = Point> {
        let declared = if self.on_databases.is_some() { &[] } else { self.request.keys() };
        declared.iter().map(|key| key.point()).chain(self.undeclared.iter().copied())
    }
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
                    // Its origin would not ask all the shards on which it might commit.
                    || (service.ledger.borrow().receipts_of(*run))
                        .is_some_and(|it| it.shards != service.routes.borrow().digest)
            }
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
        let long = job.request.calls().filter(|it| !it.spec.has_short_reply(it.command));
        job.n_long_replies = long.map(|call| call.keys.len()).sum();
        let reply_bytes = job.n_long_replies * self.forecast.borrow().reply_bytes();
        let is_alone = job.on_databases.is_some();
        let mut entry = Entry {
            client,
            exclusive: Vec::new(),
            shared: Vec::new(),
            shards,
            database: job.request.context().database,
            n_bytes: job.request.n_bytes() - job.request.script_bytes(),
            reply_bytes,
            mode: if is_alone { LockMode::Shared } else { LockMode::Soft },
            sharing: if is_alone { Sharing::Nobody } else { Sharing::SameShards },
            may_be_unit: !is_alone
                && reply_bytes <= MAX_UNIT_REPLY_BYTES
                && self.suits_unit(&job, &routes),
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
        if job.on_databases.is_some() {
            return;
        }
        // A part locks the keys of every write command, whatever is predicted.
        let is_predicted = !(*may_be_unit && self.tries_units()) || job.request.has_script();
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
