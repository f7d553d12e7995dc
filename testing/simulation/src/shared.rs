//! Shell. State that the simulated hosts share, and that survives their crashes.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use engine::FaultyEngine;
use handoff::ClusterId;
use judge::key_group::KeyGroups;
use judge::serializable::Order;
use kvnode::simulated::Probe;
use rebalance::Coordinator;
use ring::{RangeSet, RingDocument};
use shard_api::{Hosts, ShardAddresses};
use shell::simulation::Process;
use tokio::sync::watch;

use crate::coverage::Coverage;
use crate::history::History;
use crate::ledger::Ledger;
use crate::plan::{Host, Plan, QUEUES, Workload};
use crate::trace::Trace;
use crate::traffic::Traffic;
use crate::true_replies::TrueReplies;

/// The ID of the simulated cluster.
pub(crate) const CLUSTER: ClusterId = ClusterId(0x51_u128);

/// The simulated disk of a shard.
#[derive(Clone)]
pub(crate) struct Disk {
    /// The data directory. Its files do not survive a crash.
    pub(crate) dir: PathBuf,
    pub(crate) engine: Arc<FaultyEngine>,
}

/// The phase of the clients' workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// Run random reads and writes.
    Workload,
    /// Do the final reads.
    ReadAll,
}

/// The keys whose events and invalidations clients wait for. They are numbered.
#[derive(Default)]
pub(crate) struct Observed {
    /// Whether a client has turned keyspace notifications on.
    pub(crate) is_configured: Cell<bool>,
    /// The first key whose write has not been sent.
    pub(crate) next_key: Cell<u64>,
    /// The keys whose write was acknowledged.
    pub(crate) acknowledged: RefCell<BTreeSet<u64>>,
}

/// A host's request to the driver of the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Request {
    /// Starts these shards, unless they exist.
    Start(BTreeSet<String>),
    /// Removes a shard and its volume.
    Remove(String),
    /// Sets the maximum latency between two hosts, in milliseconds.
    SetMaxLatency(Host, Host, u64),
}

/// The state shared by the simulated hosts and the driver of the run.
pub(crate) struct Shared {
    pub(crate) plan: Plan,
    pub(crate) workload: Workload,
    pub(crate) trace: Trace,
    pub(crate) coverage: Coverage,
    pub(crate) history: RefCell<History>,
    pub(crate) true_replies: Rc<TrueReplies>,
    pub(crate) ledgers: RefCell<[Ledger; QUEUES]>,
    /// The IDs of the messages whose publication was acknowledged. The value is below the IDs of
    /// all messages that were sent after that, and above those of all others.
    pub(crate) published: RefCell<BTreeMap<u64, u64>>,
    pub(crate) observed: Observed,
    /// The names of the desired shards.
    pub(crate) desired: watch::Sender<Vec<String>>,
    /// The addresses of the existing shards.
    pub(crate) directory: watch::Sender<BTreeMap<String, ShardAddresses>>,
    /// The number of updates of the ring document, and the committed document.
    pub(crate) document: watch::Sender<(u64, Option<RingDocument>)>,
    pub(crate) requests: RefCell<Vec<Request>>,
    pub(crate) disks: RefCell<BTreeMap<String, Disk>>,
    pub(crate) probes: RefCell<BTreeMap<String, Probe>>,
    pub(crate) serving: RefCell<BTreeMap<String, RangeSet>>,
    /// The leading coordinator, once it has started. `leader` is its index.
    pub(crate) coordinator: RefCell<Option<Coordinator>>,
    pub(crate) leader: Cell<usize>,
    /// Whether the controller sees every replica in its place and in sync.
    pub(crate) is_settled: Cell<bool>,
    /// The hosts' reports, if the controller has seen them change since they were last checked.
    pub(crate) reports: RefCell<Hosts>,
    /// The router that was killed or frozen last.
    pub(crate) failed_router: Cell<Option<usize>>,
    /// When a router is cut off or frozen for longer than it may trust its stored users.
    pub(crate) router_outage: RefCell<Option<Range<Duration>>>,
    /// The latest process of each router.
    pub(crate) routers: RefCell<BTreeMap<usize, Process>>,
    /// Whether the fault phase has ended.
    pub(crate) is_healed: Cell<bool>,
    /// Whether backups have stopped disturbing the clients, with barriers or a slow link.
    pub(crate) has_backup_ended: Cell<bool>,
    /// Whether the archiver's final point has been checked.
    pub(crate) is_archive_checked: Cell<bool>,
    /// Whether some leaders confirm every read with a quorum.
    pub(crate) reads_without_lease: Cell<bool>,
    pub(crate) phase: Cell<Phase>,
    /// Number of clients that have finished their workload and have no request in flight.
    pub(crate) n_idle: Cell<usize>,
    /// Number of clients that have finished the final reads.
    pub(crate) n_finished: Cell<usize>,
    /// Number of snapshots that were read in full and checked.
    pub(crate) n_snapshots: Cell<u64>,
    /// Number of pages that were read as part of a collection.
    pub(crate) n_pages: Cell<usize>,
    pub(crate) addresses: RefCell<BTreeMap<String, IpAddr>>,
    traffic: RefCell<Traffic>,
    root: PathBuf,
    n_directories: Cell<u64>,
}

impl Shared {
    /// Relaxes the checks that hold only while every disk has room.
    pub(crate) fn on_full_disk(&self) {
        self.true_replies.suspend();
        self.history.borrow_mut().has_full_disk = true;
    }

    pub(crate) fn new(plan: Plan, workload: Workload, trace: Trace, root: &Path) -> Rc<Self> {
        let initial = (0..plan.shards).map(|number| format!("kv-{number}")).collect();
        let mut history = History::default();
        if workload.spans_shards() {
            history.groups = KeyGroups::with_transactions();
        }
        if plan.orders_per_key {
            history.order = Order::PerKey;
        }
        let true_replies = Rc::<TrueReplies>::default();
        if let Some(loss) = plan.loss {
            history.expect_loss(loss);
            true_replies.suspend();
        }
        Rc::new(Self {
            plan,
            workload,
            trace,
            coverage: Coverage::default(),
            history: RefCell::new(history),
            true_replies,
            ledgers: RefCell::default(),
            published: RefCell::default(),
            observed: Observed::default(),
            desired: watch::Sender::new(initial),
            directory: watch::Sender::new(BTreeMap::new()),
            document: watch::Sender::new((0, None)),
            requests: RefCell::default(),
            disks: RefCell::default(),
            probes: RefCell::default(),
            serving: RefCell::default(),
            coordinator: RefCell::default(),
            leader: Cell::new(0),
            is_settled: Cell::new(false),
            reports: RefCell::default(),
            failed_router: Cell::new(None),
            router_outage: RefCell::default(),
            routers: RefCell::default(),
            is_healed: Cell::new(false),
            has_backup_ended: Cell::new(false),
            is_archive_checked: Cell::new(false),
            reads_without_lease: Cell::new(false),
            phase: Cell::new(Phase::Workload),
            n_idle: Cell::new(0),
            n_finished: Cell::new(0),
            n_snapshots: Cell::new(0),
            n_pages: Cell::new(0),
            addresses: RefCell::default(),
            traffic: RefCell::default(),
            root: root.to_owned(),
            n_directories: Cell::new(0),
        })
    }

    /// Whether the shards' clocks have so far been close enough to give each request one time.
    pub(crate) fn has_close_clocks(&self) -> bool {
        self.plan.has_close_clocks && self.phase.get() == Phase::Workload
    }

    /// Whether all clients have finished the final reads.
    pub(crate) fn have_clients_finished(&self) -> bool {
        let n_hot_key_clients = if self.plan.is_replicated { self.plan.routers } else { 0 };
        self.n_finished.get() >= self.plan.clients + n_hot_key_clients
    }

    pub(crate) fn network(&self, seed: u64) -> turmoil::Builder {
        let mut builder = turmoil::Builder::new();
        builder
            .rng_seed(seed)
            .tick_duration(Duration::from_millis(self.plan.tick_ms))
            .min_message_latency(Duration::ZERO)
            .max_message_latency(Duration::from_millis(self.plan.latency_max_ms))
            .simulation_duration(Duration::from_secs(3_600))
            .tcp_capacity(1_024);
        builder
    }

    /// Counts the situations of transactions and units that only its packets show.
    pub(crate) fn sample_traffic(&self, sim: &turmoil::Sim<'_>) {
        if self.workload.spans_shards() {
            self.traffic.borrow_mut().sample(sim, &self.coverage);
        }
    }

    pub(crate) fn freeze_router(&self, number: usize) {
        self.failed_router.set(Some(number));
        self.routers.borrow().get(&number).inspect(|process| process.freeze());
    }

    pub(crate) fn thaw_router(&self, number: usize) {
        self.routers.borrow().get(&number).inspect(|process| process.thaw());
    }

    /// Adds a line to the trace. Must be called from within a simulated host.
    pub(crate) fn log(&self, line: &str) {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        self.trace.add(now.as_millis(), line);
    }

    pub(crate) fn address(&self, host: &str) -> Option<IpAddr> {
        self.addresses.borrow().get(host).copied()
    }

    pub(crate) fn new_disk(&self, name: &str) -> anyhow::Result<()> {
        let disk = Disk { dir: self.new_dir(name)?, engine: Arc::default() };
        self.disks.borrow_mut().insert(name.to_owned(), disk);
        Ok(())
    }

    /// Returns a copy of a shard's disk as a crash at this instant would leave it. What the shard
    /// writes while its tasks are dropped does not reach the copy. Given the number of unsynced
    /// write batches, `kept_of` returns how many survive.
    pub(crate) fn disk_after_crash(
        &self,
        name: &str,
        kept_of: impl FnOnce(usize) -> usize,
    ) -> anyhow::Result<Option<Disk>> {
        let Some(disk) = self.disks.borrow().get(name).cloned() else { return Ok(None) };
        let engine = disk.engine.after_crash(kept_of(disk.engine.n_unsynced()));
        Ok(Some(Disk { dir: self.new_dir(name)?, engine }))
    }

    pub(crate) fn new_dir(&self, name: &str) -> anyhow::Result<PathBuf> {
        self.n_directories.set(self.n_directories.get() + 1);
        let dir = self.root.join(format!("{name}.{}", self.n_directories.get()));
        std::fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(dir)
    }
}
