//! Shell. The control thread, which runs the ownership actor, handoffs and the admin API.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use capacity::Volumes;
use handoff::Decisions;
use net::{StdListener, TcpListener};
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use ring::RangeSet;
use shard_api::Peers;
use shell::clock::Clock;
use shell::drain::{self, Drain, DrainToken};
use shell::rng::OsRng;
use store::{HybridClock, OpenError, Store};
use tokio::sync::{Notify, watch};
use tokio::time::timeout;
use tokio_util::task::TaskTracker;

use crate::admin::{self, Api, ReplicaApi};
use crate::config::Config;
use crate::executor::{ControlSender, Identity};
use crate::metrics::Metrics;
use crate::ownership::{
    self, Environment, Message, Ownership, RingReader, VolumeError, VolumeLock, open_decisions,
};
use crate::run_error::RunError;
use crate::snapshot::{self, SnapshotMetrics, Snapshots};
use crate::transfer::{Context, HandoffMetrics, Throttle, listen};
use crate::usage::UsageMeter;

pub(crate) const STORE_DIR: &str = "store";
/// Handoffs must finish draining this long before the shutdown's time limit.
const SHUTDOWN_RESERVE: Duration = Duration::from_secs(1);

/// A shard's locked and opened data directory.
pub(crate) struct OpenedVolume {
    pub(crate) identity: Identity,
    pub(crate) store: Store,
    pub(crate) clock: HybridClock,
    pub(crate) decisions: Decisions,
    /// Held until the store is closed.
    pub(crate) lock: Arc<VolumeLock>,
    /// The local replica, if the shard is replicated.
    pub(crate) replica: Option<ReplicaApi>,
    /// Additional admin routes.
    pub(crate) routes: axum::Router,
}

/// The control thread's inputs other than the data directory.
pub(crate) struct ControlParts {
    pub(crate) config: Config,
    /// Must be non-blocking.
    pub(crate) http: StdListener,
    /// Must be non-blocking.
    pub(crate) peer: StdListener,
    /// Sends requests to the data thread.
    pub(crate) requests: ControlSender,
    /// The ranges that the data thread treats as owned.
    pub(crate) owned: watch::Receiver<RangeSet>,
    /// The volumes of the shard's replicas.
    pub(crate) volumes: watch::Sender<Volumes>,
    pub(crate) registry: Registry,
    /// Client metrics, from which the throttle detects load.
    pub(crate) client_metrics: Arc<Metrics>,
}

/// Locks the data directory against other processes.
pub(crate) fn lock(config: &Config) -> Result<Arc<VolumeLock>, RunError> {
    let lock = VolumeLock::acquire(&config.data_dir);
    Ok(Arc::new(lock.map_err(|error| RunError::Refused(error.into()))?))
}

/// Opens a locked data directory, given a wall clock and a way to open its store.
pub(crate) fn open_parts(
    config: &Config,
    lock: Arc<VolumeLock>,
    wall: Arc<dyn Clock>,
    open_store: impl FnOnce(&Path) -> Result<Store, OpenError>,
) -> Result<OpenedVolume, RunError> {
    let dir = &config.data_dir;
    let refused = |error: VolumeError| RunError::Refused(error.into());
    let store = open_store(&dir.join(STORE_DIR))?;
    let decisions = open_decisions(dir, config.cluster, &config.name, &store, &OsRng);
    let decisions = decisions.map_err(refused)?;
    let clock = HybridClock::open(dir, &store, wall)?;
    let identity = Identity { cluster: config.cluster, shard: decisions.shard().clone() };
    Ok(OpenedVolume {
        identity,
        store,
        clock,
        decisions,
        lock,
        replica: None,
        routes: axum::Router::new(),
    })
}

/// Runs the control thread's tasks until the drain signal, then shuts them down.
pub(crate) async fn run(
    mut opened: OpenedVolume,
    mut parts: ControlParts,
    drain: DrainToken,
) -> anyhow::Result<()> {
    let open_snapshots = add_snapshot_routes(&mut opened, &mut parts);
    let OpenedVolume { identity, store, clock, decisions, lock: _lock, replica, routes } = opened;
    let ControlParts { config, http, peer, requests, mut registry, client_metrics, .. } = parts;
    let access = config.access;
    let ring = Arc::new(RingReader::new(config.addresses.ring_source, &access));
    let read_ring = Arc::new(Notify::new());
    let (peers, known_peers) = peer_channel(replica.as_ref());
    let rate_limit = replica.as_ref().map(|replica| replica.rate_limit.clone()).unwrap_or_default();
    let scan_pauses = config.scan_pauses.handoffs;
    let (ownership, mailbox) = Ownership::new();
    // Handoffs drain separately, so that an unresponsive peer cannot hold up the shutdown.
    let (handoffs, handoff_token) = drain::channel();
    let context = Arc::new(Context {
        ownership: ownership.clone(),
        identity,
        access: access.clone(),
        store: store.clone(),
        clock: clock.clone(),
        control: requests.clone(),
        peers: known_peers.clone(),
        n_sources: replica.as_ref().map(|it| it.outgoing_handoffs.clone()).unwrap_or_default(),
        throttle: Throttle::new(store.pacer().clone(), scan_pauses, rate_limit, known_peers),
        metrics: HandoffMetrics::register(&mut registry),
        limits: config.handoff,
        memory: config.memory.clone(),
        captured: config.memory.shared.part(config.memory.outgoing.capacity() / 2),
        drain: handoff_token,
        tasks: TaskTracker::new(),
        drivers: Mutex::new(BTreeMap::new()),
    });
    let supervisor = Arc::clone(&client_metrics.supervisor);
    let environment = Environment {
        ownership: ownership.clone(),
        store: store.clone(),
        store_dir: replica.is_none().then(|| config.data_dir.join(STORE_DIR)),
        usage: UsageMeter::new(store.clone(), config.data_dir.clone(), Arc::clone(&client_metrics)),
        volumes: parts.volumes.subscribe(),
        client_metrics,
        clock: clock.clone(),
        control: requests.clone(),
        drivers: Arc::<Context>::clone(&context),
        peers,
        ring: Arc::clone(&ring),
        reread_ring: Arc::clone(&read_ring),
        trim_delay: config.handoff.trim_delay,
        open_snapshots,
    };
    let actor = ownership::start(environment, decisions, mailbox).await;
    let peer = TcpListener::from_std(peer).context("the handoff port")?;
    let http = TcpListener::from_std(http).context("the HTTP port")?;
    let (tasks, registry) = (context.tasks.clone(), Arc::new(registry));
    tasks.spawn(shell::task::inherit(listen(context, peer)));
    let admission = ownership::run_admission(ownership.clone(), ring, read_ring, drain.clone());
    tasks.spawn(shell::task::inherit(admission));
    let api =
        Api { ownership: ownership.clone(), store, clock, control: requests, supervisor, registry };
    let serving = shell::task::spawn(admin::serve(http, api, routes, access, drain.clone()));

    drain.signaled().await;
    drain_handoffs(&handoffs, &tasks, config.drain_wait).await;
    let _ = ownership.request(Message::Stop).await;
    actor.await.context("the ownership actor")?;
    serving.abort();
    Ok(())
}

/// Creates the channel for the addresses of other shards, which a replica's host also supplies.
fn peer_channel(replica: Option<&ReplicaApi>) -> (watch::Sender<Peers>, watch::Receiver<Peers>) {
    let (sender, receiver) = watch::channel(Peers::default());
    if let Some(replica) = replica {
        shell::task::spawn(replica.relay_peers(sender.clone()));
    }
    (sender, receiver)
}

/// Returns the gauge that counts the open snapshots.
#[inline]
fn add_snapshot_routes(opened: &mut OpenedVolume, parts: &mut ControlParts) -> Gauge {
    let open = opened.replica.as_ref().map(|it| it.open_snapshots.clone()).unwrap_or_default();
    let snapshots = Snapshots::new(
        opened.identity.shard.clone(),
        opened.store.clone(),
        parts.requests.clone(),
        parts.config.scan_pauses.snapshots.clone(),
        parts.config.memory.outgoing.clone(),
        SnapshotMetrics::register(&mut parts.registry, open.clone()),
    );
    opened.routes = std::mem::take(&mut opened.routes).merge(snapshot::routes(snapshots));
    open
}

async fn drain_handoffs(handoffs: &Drain, tasks: &TaskTracker, drain_wait: Duration) {
    handoffs.start();
    tasks.close();
    if timeout(drain_wait.saturating_sub(SHUTDOWN_RESERVE), tasks.wait()).await.is_err() {
        let n_left = tasks.len();
        tracing::warn!(n_left, "timed out draining handoffs; they resume after a restart");
    }
}
