//! Shell. Executes all of a shard's commands, one at a time, on the data thread. A command's checks
//! therefore still hold when it writes, and ownership only changes between commands.
//!
//! [`handlers`] runs the commands of clients, and [`control`] the requests of the control thread.
//! Both reach the records through a [`transaction`]. [`messaging`] sends events to the routers.
//! [`locks`] keeps both away from the keys of transactions across shards.
//!
//! Only dispatching code sees the whole [`Executor`]. A handler borrows the parts that it uses, and
//! the shard's own tasks, such as expiry and [`eviction`], borrow a [`context`].

mod capture;
mod check;
mod clock_step;
mod context;
mod control;
mod eviction;
mod handlers;
mod keys;
mod limits;
mod locks;
mod messaging;
mod outcome;
mod range_table;
mod rename_index;
mod traffic;
mod transaction;
mod upcoming;
mod value_limit;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use commands::Growth;
use handoff::{ClusterId, Shard};
use resp::Command;
use resp::redis::ScriptCache;
use ring::RangeSet;
use router_protocol::execution::Execution;
use runner::{DISK_FULL, Scripts};
use shard_api::ShardView;
use shell::clock::since_boot;
use shell::memory::Reservation;
use shell::rng::{OsRng, Rng as _, SplitMix64};
use store::{BatchNo, BlockingLimit, Durability, HybridClock, RecordKey, Store, Writer};
use tokio::sync::watch;

pub(crate) use capture::{CaptureQueue, CapturedWrite};
pub(crate) use control::barrier::MAX_VOTE_WAIT;
pub(crate) use control::expiry::Expired;
pub(crate) use control::garbage::{Bookmark, Collected, live_head, preview_collection};
pub(crate) use control::requests::{
    BarrierRequest, BegunHold, ControlRequest, ControlSender, DatabaseRequest, EvictionRequest,
    OpenedCapture, ReplicaSample,
};
pub(crate) use eviction::{ScanResult, ScanStep};
pub(crate) use handlers::rehearsal::ReadPlan;
pub(crate) use handlers::rename::INTENTS_EXPIRY_MS;
pub(crate) use handlers::scanned::ScanJob;
pub(crate) use handlers::transact::Prefetch;
pub(crate) use limits::ExecutorLimits;
pub(crate) use locks::LockWaiter;
pub(crate) use messaging::broker::Succession;
pub(crate) use messaging::deliveries::MAX_ABSENCE;
pub(crate) use outcome::{CommandOutcome, Hold};
pub(crate) use range_table::{Admission, PublishedView, RangeTable};
pub(crate) use transaction::reads::{Extent, MAX_COLD_READS, RecordRead};

use crate::eviction::{Evictor, Policies};
use crate::memory::{ShardMemory, UNCOUNTED_BYTES};
use crate::metrics::Metrics;
use crate::{Access, Config};
use context::TaskContext;
use control::barrier::Barrier;
use eviction::EvictionDriver;
use handlers::databases::Snapshots;
use handlers::scanned::ScannedChunk;
use handlers::timing::Stopwatch;
use locks::Locks;
use messaging::broker::Broker;
use messaging::journal::Journal;
use messaging::trackers::Trackers;
use messaging::waiters::Waiters;
use outcome::NotRun;
use range_table::Stats;
use rename_index::Renames;
use traffic::Traffic;
use transaction::missing_keys::MissingKeys;
use transaction::paged_keys::PagedKeys;
use transaction::provisional_ttls::ProvisionalTtls;
use transaction::spill::BUFFERS_PER_TRANSACTION;
use transaction::watched_streams::WatchedStreams;
use transaction::{Capture, OnCold, ShardData, Transaction};
use upcoming::UpcomingGets;
use value_limit::AdaptiveLimit;

/// Receipts may use the shared memory budget divided by this.
const RECEIPTS_BUDGET_DIVISOR: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The cluster that the volume belongs to.
    pub(crate) cluster: ClusterId,
    pub(crate) shard: Shard,
}

/// Dispatches commands and requests, and lends each handler the parts that it uses.
pub(crate) struct Executor {
    pub(crate) state: ShardState,
    pub(crate) listings: Listings,
    access: Access,
    receipts_memory: Reservation,
    /// The owned ranges, for counting their keys.
    owned: watch::Sender<RangeSet>,
    eviction: EvictionDriver,
    /// The newest batch with a write when the current interval of [`Traffic`] started.
    sampled_batch: BatchNo,
    scripts: Scripts,
    stopwatch: Stopwatch,
    /// Scripts cached for directly connected clients.
    script_cache: ScriptCache,
    /// Scripts that routers refer to by their digests.
    router_scripts: ScriptCache,
    /// Whether the last command was of a kind that can be slow.
    may_have_been_slow: bool,
    /// The keys of the current command. A field, so that its allocation is reused.
    keys: Vec<RecordKey>,
    upcoming: UpcomingGets,
}

/// The shard's records, what decides whether a command may use them, and what reports on that.
pub(crate) struct ShardState {
    data: ShardData,
    identity: Identity,
    limits: ExecutorLimits,
    /// `None` if the maximum size of a value is configured.
    adaptive_limit: Option<AdaptiveLimit>,
    memory: ShardMemory,
    range_table: RangeTable,
    /// Holds commands while a snapshot is taken.
    barrier: Barrier,
    captures: Vec<Capture>,
    renames: Renames,
    locks: Locks,
    view: watch::Sender<PublishedView>,
    metrics: Arc<Metrics>,
    traffic: Traffic,
    /// Whether the running request has logged a vote although its unit writes nothing, so that its
    /// reply is not the only copy of any data.
    has_voted_for_reads: bool,
}

/// What other threads have read, or may read, for the commands that list keys.
#[derive(Default)]
pub(crate) struct Listings {
    /// The size of the store's SSTs at the last sample.
    table_bytes: u64,
    /// The chunks that other threads have run. Those of abandoned commands go with the next sample.
    scanned: Vec<ScannedChunk>,
    snapshots: Snapshots,
}

impl Executor {
    pub(crate) fn new(
        mut writer: Writer,
        clock: HybridClock,
        identity: Identity,
        mut limits: ExecutorLimits,
        metrics: Arc<Metrics>,
    ) -> Self {
        let range_table = RangeTable::waiting("the shard is starting");
        let settings = messaging::settings::load(writer.store());
        let max_value_bytes = limits.max_value_bytes;
        let stats = Stats { settings, max_value_bytes, ..Stats::default() };
        let view = range_table.view(&identity.shard, 1, &stats);
        let view = watch::Sender::new(PublishedView::new(&view));
        let memory = ShardMemory::default();
        let mut broker = Broker::default();
        messaging::settings::configure(&mut broker, &mut limits, &stats.settings);
        let locks = Locks::new(&memory.shared, writer.votes());
        let state = ShardState {
            data: ShardData {
                journal: Journal::new(&mut writer, &mut broker.deliveries),
                writer,
                clock,
                provisional_ttls: ProvisionalTtls::default(),
                missing: MissingKeys::new(),
                watched_streams: WatchedStreams::default(),
                paged_keys: PagedKeys::default(),
                max_buffer_bytes: limits.max_atomic_bytes / BUFFERS_PER_TRANSACTION,
                stats,
                evictor: Evictor::new(Policies::default(), 0),
                broker,
                trackers: Trackers::default(),
                supervisor: Arc::clone(&metrics.supervisor),
                has_written: false,
                waiters: Waiters::default(),
                written_points: None,
                earliest_expiry_ms: u64::MAX,
                random: SplitMix64::new(OsRng.next_u64()),
            },
            identity,
            limits,
            adaptive_limit: None,
            memory,
            range_table,
            barrier: Barrier::default(),
            captures: Vec::new(),
            renames: Renames::default(),
            locks,
            view,
            metrics,
            traffic: Traffic::new(),
            has_voted_for_reads: false,
        };
        Self {
            access: Access::default(),
            receipts_memory: state.memory.shared.charge(0),
            owned: watch::Sender::default(),
            eviction: EvictionDriver::default(),
            sampled_batch: 0,
            scripts: Scripts::new(Arc::clone(&state.metrics.supervisor)),
            stopwatch: Stopwatch::default(),
            script_cache: ScriptCache::default(),
            router_scripts: ScriptCache::with_limit(handlers::digests::MAX_CACHED_BYTES),
            may_have_been_slow: false,
            keys: Vec::new(),
            upcoming: UpcomingGets::default(),
            listings: Listings::default(),
            state,
        }
    }

    /// Makes commands wait while `memory` has no room for their replies.
    pub(crate) fn with_memory(mut self, memory: ShardMemory) -> Self {
        self.state.data.broker.limit_backlog(memory.budget_bytes() / 20);
        self.state.data.writer.receipts().limit(memory.shared.capacity() / RECEIPTS_BUDGET_DIVISOR);
        self.receipts_memory = memory.shared.charge(0);
        self.state.locks.use_budget(&memory.shared);
        self.state.memory = memory;
        self
    }

    /// Applies the policies once there is a limit. Call it after [`Self::with_memory`].
    pub(crate) fn with_eviction(mut self, policies: Policies) -> Self {
        self.state.metrics.has_eviction_policy.store(!policies.is_empty(), Ordering::Relaxed);
        let ShardState { data, memory, .. } = &mut self.state;
        self.eviction = EvictionDriver::install(data, policies, &memory.shared);
        self
    }

    pub(crate) fn with_value_limit(mut self, config: &Config) -> Self {
        self.state.configure_value_limit(config);
        self
    }

    /// After a GET, prepares for those that follow in the connection's undecoded `input`.
    #[inline]
    pub(crate) fn preload(&mut self, database: u8, input: &[u8], has_headers: bool) {
        if self.upcoming.needs_refill() && !input.is_empty() {
            let keys =
                self.upcoming.refill(self.state.range_table.key_hash(database), input, has_headers);
            self.state.data.writer.store().preload(keys);
        }
    }

    /// Closes the open batch, unless empty, and submits it for commit; see [`Writer::seal`].
    pub(crate) fn seal(&mut self, blocking_limit: BlockingLimit) -> Option<BatchNo> {
        self.state.wake_waiters();
        self.eviction.resume_scans(&mut self.state.data, &self.state.range_table);
        self.state.send_invalidations();
        self.state.data.writer.seal(blocking_limit)
    }

    /// Requests an fsync of all writes so far, unless every commit includes one.
    pub(crate) fn request_sync(&mut self) {
        if self.state.data.writer.store().durability() != Durability::Always {
            self.seal(BlockingLimit::None);
            self.state.data.writer.store().request_sync();
        }
    }

    /// Watches the newest durable batch. Returns `None` if every reply already waits for an fsync.
    pub(crate) fn durable_watch(&self) -> Option<watch::Receiver<BatchNo>> {
        let store = self.state.data.writer.store();
        (store.durability() != Durability::Always).then(|| store.durable_watch())
    }

    /// The newest batch whose replies may be sent.
    pub(crate) fn released_batch(&self) -> BatchNo {
        self.state.data.writer.store().released()
    }

    pub(crate) fn has_open_writes(&self) -> bool {
        self.state.data.writer.last_batch() == self.state.data.writer.open_batch()
    }

    pub(crate) fn released_watch(&self) -> watch::Receiver<BatchNo> {
        self.state.data.writer.store().released_watch()
    }

    pub(crate) fn watch_view(&self) -> watch::Receiver<PublishedView> {
        self.state.view.subscribe()
    }

    pub(crate) fn watch_owned(&self) -> watch::Receiver<RangeSet> {
        self.owned.subscribe()
    }

    /// Samples keys as sparsely as after an interval with this many key accesses.
    #[cfg(feature = "testing")]
    pub(crate) fn expect_accesses(&mut self, n_accesses: usize) {
        self.state.traffic.expect_accesses(n_accesses);
    }

    /// Makes tickets and other random values repeatable.
    #[cfg(feature = "testing")]
    pub(crate) const fn reset_random(&mut self) {
        self.state.data.random = SplitMix64::new(0);
    }

    /// Sets the password and token that connections must present.
    pub(crate) fn with_access(self, access: Access) -> Self {
        Self { access, ..self }
    }

    /// Sets what the broker tells routers about this process.
    pub(crate) fn with_succession(mut self, succession: Succession) -> Self {
        self.state.data.broker.succession = succession;
        self
    }

    pub(crate) const fn requires_password(&self) -> bool {
        self.access.password.is_some()
    }

    /// Takes what the router of the last command should learn besides its reply.
    #[inline]
    pub(crate) const fn take_execution(&mut self) -> Option<Execution> {
        self.stopwatch.execution.take()
    }

    /// Restores the scripts at these positions. Returns false if one is missing, or if the request
    /// would exceed `max_bytes` or the free memory. The router then sends it in full.
    #[inline(never)]
    pub(crate) fn restore_scripts(
        &mut self,
        request: &mut Command,
        positions: &[usize],
        max_bytes: usize,
    ) -> bool {
        let requests = &self.state.memory.requests;
        let n_free = requests.capacity().saturating_sub(requests.used()).max(UNCOUNTED_BYTES);
        let cache = &mut self.router_scripts;
        let restored =
            router_protocol::digests::restore(request, positions, cache, max_bytes.min(n_free));
        restored.map(|restored| *request = restored).is_some()
    }
}

impl ShardState {
    fn task_context(&mut self) -> TaskContext<'_> {
        let Self { data, range_table, captures, renames, locks, limits, barrier, .. } = self;
        TaskContext { data, range_table, captures, renames, locks, limits, gate: &mut barrier.gate }
    }

    /// Returns the current time for expiry, after correcting TTLs for a confirmed clock step.
    #[inline]
    fn now_ms(&mut self) -> u64 {
        let now_ms = self.data.clock.expiry_now();
        if !self.data.provisional_ttls.is_empty() {
            clock_step::correct_ttls(&mut self.task_context());
        }
        now_ms
    }

    /// Starts a transaction for the shard's internal work at the given time. It writes directly and
    /// waits for the disk, so it needs no commit.
    fn transaction(&mut self, now_ms: u64) -> Transaction<'_> {
        let max_time = self.limits.max_transaction_time;
        Transaction::new(&mut self.data, &self.captures, now_ms, max_time, OnCold::Wait)
    }

    fn check_capacity(&mut self, growth: Growth) -> Result<(), NotRun> {
        if !self.data.has_space_for(growth) {
            return Err(DISK_FULL.into());
        }
        self.check_memory()?;
        self.check_backlog()
    }

    fn check_memory(&self) -> Result<(), NotRun> {
        if self.memory.admits_command() { Ok(()) } else { Err(NotRun::Memory) }
    }

    /// Holds a command during a barrier, or while too many writes are uncommitted. Every command
    /// that writes passes through here.
    fn check_backlog(&mut self) -> Result<(), NotRun> {
        if let Some(deadline) = self.barrier.gate.held_until(since_boot) {
            return Err(NotRun::Barrier(deadline));
        }
        if self.has_backlog() { Err(NotRun::Backlog) } else { Ok(()) }
    }

    /// Whether the uncommitted writes exceed their limit, so that commands must wait.
    pub(crate) fn has_backlog(&mut self) -> bool {
        self.pending_bytes() > self.limits.max_pending_bytes
    }

    /// The size of the uncommitted writes.
    pub(crate) fn pending_bytes(&mut self) -> usize {
        self.data.writer.pending_bytes()
    }

    pub(crate) const fn store(&self) -> &Store {
        self.data.writer.store()
    }

    /// Publishes a new view to routers if its content has changed.
    fn publish_view(&mut self) {
        let shard = &self.identity.shard;
        self.view.send_if_modified(|published| {
            let view = self.range_table.view(shard, published.number, &self.data.stats);
            let has_changed = PublishedView::new(&view) != *published;
            if has_changed {
                *published = PublishedView::new(&ShardView { view: published.number + 1, ..view });
            }
            has_changed
        });
    }

    /// Lifts the limits of the closed databases, because a source may hold more than its limit.
    fn suspend_quotas(&mut self) {
        if !planted::is(planted::Bug::LimitRefusesRestore) {
            self.data.evictor.quotas.remove(self.limits.closed.to_writes);
        }
    }
}

#[cfg(test)]
mod tests;
