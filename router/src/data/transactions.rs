//! Shell. A worker's service for transactions across shards (ADR 44).
//!
//! The [`scheduler`] divides the submitted requests into batches. If the shards can execute a
//! [`batch`], it runs as a [`unit`](mod@unit). Otherwise it is [`rehearsed`]: an [`attempt`] locks
//! its keys and runs it on copies, and then votes or a [`commit`] apply it. Requests that do not
//! finish return to the scheduler for [`retries`]. If a key is unavailable, they wait there for a
//! [`probe`]. Those for a key that many workers contend for are subject to [`forwarding`].

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join;
use resp::redis::{ErrorKind, is_refusal_frame};
use ring::{Feature, KeyHash, Point};
use router_protocol::RequestContext;
use router_protocol::script_report::ScriptReport;
use router_protocol::settings::Closed;
use runner::{Body, Hints, Limits, Request, Scripts};
use shell::rng::{OsRng, Rng as _, SplitMix64};
use store::RecordKey;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use transactions::Priority;
use transactions::forwarding::{Executed, RunLedger};

use crate::audit::{ABORTED, SUCCEEDED, UNKNOWN};
use crate::commands::script_history::{Fingerprint, ScriptHistory};
use crate::commands::spanning::DatabaseRequest;
use crate::data::client::Client;
use crate::data::thread::Thread;
use crate::data::upstream::Destination;
use crate::routing::table::Table;

mod attempt;
mod backlogs;
mod batch;
mod candidacy;
mod cause;
mod commit;
mod completions;
mod forwarding;
mod job;
mod link;
mod memory;
mod probe;
mod rehearsed;
mod retries;
mod routes;
mod scheduler;
mod unit;

use backlogs::Backlogs;
use cause::Cause;
use forwarding::{Calls, Directory, MAX_RUN_BYTES, RelayConnections};
use job::{Job, Origin};
use link::StepLink;
use routes::{Peer, Routes};
use scheduler::{Entry, Scheduler};
use unit::{Forecast, Forgotten};

/// Registers a key that a script has read with its client's tracking.
pub(crate) type Track = Box<dyn Fn(&[u8])>;

/// A request that needs a transaction.
pub(crate) struct Submission {
    pub(crate) request: Arc<Request>,
    pub(crate) to: Destination,
    pub(crate) track: Option<Track>,
    /// Set if the request locks whole databases.
    pub(crate) on_databases: Option<DatabaseRequest>,
}

/// What has become of a request.
pub(crate) enum Completion {
    /// Its reads are confirmed, and its writes committed. Holds the reply as a shard would send it.
    Ran(Bytes),
    /// An error reply. The request had no effect, unless it says that the outcome is unknown.
    Failed(Bytes),
    /// It exceeds a limit, and had no effect. Holds the error reply, in case it cannot be split.
    TooLarge(Bytes),
    /// It has not run, and must be planned again. So must the client's later requests.
    Returned,
}

/// Passes a completion to its client, and returns whether that client must be flushed.
pub(crate) type Deliver = fn(&Destination, Completion) -> bool;

/// The transactions of one worker. The methods for clients touch no client.
pub(crate) struct Transactions {
    thread: Rc<Thread>,
    deliver: Deliver,
    scheduler: RefCell<Scheduler<Job>>,
    may_start: Notify,
    n_batches: Cell<usize>,
    /// The tasks that may hold locks or intents.
    tasks: TaskTracker,
    routes: RefCell<Rc<Routes>>,
    /// Links to shards that have moved or left, kept until their steps have finished.
    retired: RefCell<Vec<Rc<StepLink>>>,
    scripts: RefCell<Scripts>,
    hints: RefCell<Hints>,
    forecast: RefCell<Forecast>,
    forgotten: RefCell<Forgotten>,
    backlogs: RefCell<Backlogs>,
    random: RefCell<SplitMix64>,
    directory: RefCell<Directory>,
    calls: RefCell<Calls>,
    /// The scripts that a nominee has handed back, and that stay here for their next runs.
    returned_scripts: RefCell<ScriptHistory>,
    ledger: RefCell<RunLedger>,
    relays: RefCell<RelayConnections>,
    /// When this worker has last answered another one.
    answered_at: Cell<Option<Instant>>,
}

impl Transactions {
    pub(crate) fn new(thread: Rc<Thread>, deliver: Deliver) -> Rc<Self> {
        Rc::new(Self {
            deliver,
            scheduler: RefCell::new(Scheduler::new()),
            may_start: Notify::new(),
            n_batches: Cell::new(0),
            tasks: TaskTracker::new(),
            routes: RefCell::default(),
            retired: RefCell::default(),
            scripts: RefCell::new(Scripts::new(Arc::clone(&thread.router.supervisor))),
            hints: RefCell::default(),
            forecast: RefCell::default(),
            forgotten: RefCell::default(),
            backlogs: RefCell::default(),
            random: RefCell::new(SplitMix64::new(OsRng.next_u64())),
            directory: RefCell::new(Directory::new(thread.id)),
            calls: RefCell::default(),
            returned_scripts: RefCell::default(),
            ledger: RefCell::default(),
            relays: RefCell::default(),
            answered_at: Cell::default(),
            thread,
        })
    }

    /// Parses a request for the database of `context`, under this router's limits.
    pub(crate) fn request(&self, context: RequestContext, hash: KeyHash, body: Body) -> Request {
        let limits = memory::limits(&self.thread.config, self.thread.max_value_bytes.get());
        let documents = self.thread.router.settings.documents();
        let filled = self.thread.router.settings.closed();
        let closed = if context.is_bulk { Closed::NONE } else { filled };
        let pages_strings = self.thread.allows(Feature::PagedStrings);
        let limits = Limits { documents, closed, pages_strings, ..limits };
        let mut request = Request::new(context, hash, body, limits);
        request.audited_keys = self.thread.audited_keys.as_ref().map(|it| it.pattern().clone());
        let size_limits = &self.thread.config.options.max_database_bytes;
        if !size_limits.is_empty() && !self.thread.is_restoring.get() {
            let shards = self.thread.router.metrics.statistics();
            request.full_databases = crate::quotas::full_databases(size_limits, &shards);
            request.full_databases.retain(|full| !filled.to_writes.contains(full.database));
        }
        request
    }

    /// Queues a request. Those of one client take effect in the order of their submission.
    pub(crate) fn submit(&self, submission: Submission) {
        let Submission { request, to, track, on_databases } = submission;
        let mut job = Job::new(request, Origin::Client(to));
        let request = &job.request;
        job.track = track;
        job.spans_shards = request.has_script() && self.leaves_slot(request);
        job.may_be_forwarded = on_databases.is_none()
            && request.is_self_contained()
            // This worker may learn of the finalization after the one that has admitted the user.
            && (!request.context().has_script_rules || self.thread.allows(Feature::AclRules))
            && request.n_bytes() - request.script_bytes() <= MAX_RUN_BYTES
            && !self.has_returned(&job);
        job.on_databases = on_databases;
        self.enqueue(request.context().client, job);
    }

    /// Whether the scripts of this request have had a report lately.
    fn has_returned(&self, job: &Job) -> bool {
        let returned = &mut *self.returned_scripts.borrow_mut();
        !returned.is_empty() && job.fingerprint().is_some_and(|it| !returned.tries_shard(it))
    }

    /// Whether a request with a script is known to use several slots.
    fn leaves_slot(&self, request: &Request) -> bool {
        let mut slots = request.keys().iter().map(|key| key.point().slot());
        let history = self.thread.script_history.borrow();
        slots.next().is_none_or(|first| slots.any(|slot| slot != first))
            || Fingerprint::of(request.body().commands(), false)
                .is_some_and(|script| history.has_escaped(script))
    }

    /// Drops a client's requests that are not running, without a completion. Returns their number.
    pub(crate) fn cancel(&self, client_id: u64) -> usize {
        self.scheduler.borrow_mut().cancel(client_id).len()
    }

    /// Whether batches are writing this key, so that a plain command does best to join the next.
    #[inline]
    pub(crate) fn is_queued(&self, point: Point) -> bool {
        (self.n_batches.get() > 0 || !self.directory.borrow().is_empty())
            && self.is_contended(point)
    }

    #[inline(never)]
    fn is_contended(&self, point: Point) -> bool {
        self.n_batches.get() > 0 && self.scheduler.borrow().attracts(point)
            || self.directory.borrow().is_foreign(point)
    }

    /// Serves this worker's clients and other workers, until dropped.
    pub(crate) async fn run(self: Rc<Self>) {
        join(self.receive_all(), self.start_all()).await;
    }

    /// Starts batches, until dropped. It runs after the other ready tasks, so the requests that
    /// arrive together can share a batch.
    async fn start_all(self: &Rc<Self>) {
        loop {
            self.may_start.notified().await;
            self.forward_waiting();
            let batches = self.scheduler.borrow_mut().start(self.thread.now(), self.tries_units());
            for (id, batch) in batches {
                self.n_batches.update(|n| n + 1);
                self.tasks.spawn_local(batch::run(Rc::clone(self), id, batch));
            }
        }
    }

    /// Follows a new table.
    pub(crate) fn install(&self, table: &Arc<Table>) {
        let new = Rc::new(self.routes().updated(Arc::clone(table), &self.thread));
        let old = self.routes.replace(Rc::clone(&new));
        self.forecast.borrow_mut().retain_shards(|it| new.peer_of(it).is_some());
        let gone = old.peers.iter().filter(|peer| !new.peers.contains(peer));
        for link in gone.flat_map(Peer::links) {
            link.retire(table.lists(link.shard()));
            self.retired.borrow_mut().push(Rc::clone(link));
        }
    }

    /// Enforces the timeouts of the links and of the waiting requests.
    pub(crate) fn tick(&self, now: Instant) {
        let routes = self.routes();
        self.retired.borrow_mut().retain(|link| !link.is_idle());
        for link in routes.peers.iter().flat_map(Peer::links).chain(self.retired.borrow().iter()) {
            link.tick(now, routes.table.is_busy(link.shard()));
        }
        self.tick_forwarding();
        drop(self.forget_units());
        let expired = self.scheduler.borrow_mut().expire(now, |cause| self.timeout(cause));
        self.complete(expired.into_iter().map(|(entry, cause)| {
            let error = cause.error(now - entry.delayed_since.unwrap_or(now));
            (entry, Completion::Failed(error))
        }));
        self.start_waiting();
    }

    /// Waits until the transactions of the clients, which have all left, have been cleaned up.
    pub(crate) async fn drain(&self) {
        self.linger().await;
        self.tasks.close();
        self.tasks.wait().await;
        self.forget_units().await;
    }

    /// Closes the links, because the router is stopping.
    pub(crate) fn stop(&self) {
        self.install(&Arc::default());
        self.relays.take();
    }

    fn start_waiting(&self) {
        if self.scheduler.borrow().has_waiting() {
            self.may_start.notify_one();
        }
    }

    /// Ends requests. Those that wait behind them are handed back if their client must plan them
    /// anew, or fail them.
    fn complete(&self, completions: impl IntoIterator<Item = (Entry<Job>, Completion)>) {
        let mut served = Vec::new();
        self.pass_on(completions.into_iter().map(|(entry, completion)| {
            let client = match &entry.job.origin {
                Origin::Client(to) => Some(Rc::clone(&to.client)),
                Origin::Worker(_) => None,
            };
            let replans = match &completion {
                Completion::Ran(reply) | Completion::Failed(reply) if is_refusal_frame(reply) => {
                    true
                }
                Completion::Ran(_) => false,
                // Only the origin of a forwarded request knows whether later ones may still run.
                Completion::Failed(_) => client.is_none(),
                Completion::TooLarge(_) | Completion::Returned => true,
            };
            served.push((entry.client, client, replans));
            (entry.job, completion)
        }));
        for (id, client, replans) in served {
            let must_stop = |client: Rc<Client>| {
                client.is_halted() || client.state.borrow().buffers().has_unread_backlog()
            };
            if replans || client.is_some_and(must_stop) {
                let later = self.scheduler.borrow_mut().cancel(id);
                self.pass_on(later.into_iter().map(|it| (it.job, Completion::Returned)));
            }
        }
    }

    /// Delivers each completion together with its cost, which only the client's own worker records.
    fn pass_on(&self, completions: impl IntoIterator<Item = (Job, Completion)>) {
        let mut to_flush = Vec::new();
        for (job, completion) in completions {
            // A nominee hands back a script that has a report, which it would probably have again.
            if job.report.borrow().is_some()
                && let Some(script) = job.fingerprint()
            {
                self.returned_scripts.borrow_mut().record_escape(script);
            }
            let Job { origin, request, report, .. } = job;
            let cost = request.execution_time();
            if let Completion::Failed(_) = completion {
                self.thread.counters.transactions.failures.add(1);
            }
            match (origin, completion) {
                (Origin::Client(to), completion) => {
                    if !cost.is_zero() || !matches!(completion, Completion::Returned) {
                        to.client.record_execution(to.sequence, cost, cost);
                    }
                    if let Some(report) = report.into_inner() {
                        record_scripts(&to, *report, &completion);
                    }
                    to_flush.extend((self.deliver)(&to, completion).then_some(to.client));
                }
                (Origin::Worker(run), Completion::Ran(reply) | Completion::Failed(reply)) => {
                    self.complete_forwarded(run, Some(Executed { reply, cost }));
                }
                (Origin::Worker(run), _) => self.complete_forwarded(run, None),
            }
        }
        to_flush.iter().for_each(|client| client.flush());
    }

    /// How long a request may be delayed, which is as long as a plain command would wait.
    fn timeout(&self, cause: &Cause) -> Duration {
        let timeout = self.thread.retry_timeout();
        match cause {
            Cause::Silent(shard) if self.routes.borrow().table.is_busy(shard) => Duration::MAX,
            Cause::Unavailable(_) => timeout.min(self.thread.config.shard_timeout),
            _ => timeout,
        }
    }

    /// Counts a conflict over one of these keys.
    fn record_conflict<'a>(&self, keys: impl IntoIterator<Item = &'a RecordKey>) {
        let names = keys.into_iter().filter_map(|key| Some((key.database()?, key.key())));
        self.thread.counters.transactions.record_conflict(names);
    }

    fn routes(&self) -> Rc<Routes> {
        Rc::clone(&self.routes.borrow())
    }

    fn random(&self) -> u64 {
        self.random.borrow_mut().next_u64()
    }

    fn new_priority(&self) -> Priority {
        Priority { started_micros: self.thread.clock.unix_micros(), nonce: self.random() }
    }
}

/// Logs what the scripts of a request have done in its last attempt.
#[cold]
fn record_scripts(to: &Destination, mut report: ScriptReport, completion: &Completion) {
    let outcome = match completion {
        Completion::Returned => return,
        Completion::Ran(_) => SUCCEEDED,
        Completion::Failed(it) if ErrorKind::of_frame(it) == Some(ErrorKind::OutcomeUnknown) => {
            UNKNOWN
        }
        Completion::Failed(_) | Completion::TooLarge(_) => {
            report.roll_back();
            ABORTED
        }
    };
    to.client.record_scripts(to.sequence, report, outcome);
}
