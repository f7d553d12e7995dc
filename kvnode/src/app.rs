//! Shell. The lifecycle of a shard: binds its listeners, starts its threads and shuts them down.

#[cfg(feature = "simulation")]
pub(crate) mod simulated;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use capacity::Volumes;
use net::{Sharing, StdListener};
use shard_api::ShardAddresses;
use shell::drain::{self, Drain, DrainToken};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot::error::RecvError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinError;

use crate::admin::profile::{self, Profiler};
use crate::cache_space::CacheSpace;
use crate::config::{Addresses, Config};
use crate::control::{self, ControlParts, OpenedVolume, STORE_DIR};
use crate::counting::SizeRequest;
use crate::eviction::Lane;
use crate::eviction_scan::EvictionScan;
use crate::executor::{Executor, ExecutorLimits, Succession};
use crate::metrics::Metrics;
use crate::run_error::RunError;
use crate::server::{DataServer, DataServerExit};
use crate::usage::UsageMeter;
use crate::{encryption, maintenance, router_silence, volume_meter};

/// The sockets of a shard, bound but not yet served.
#[derive(Debug)]
pub struct Listeners {
    resp: StdListener,
    http: StdListener,
    peer: StdListener,
}

impl Listeners {
    /// Binds the configured addresses. Port 0 selects any free port.
    ///
    /// # Errors
    /// Fails if an address cannot be bound.
    pub fn open(config: &Config) -> Result<Self, RunError> {
        Ok(Self {
            resp: listen(config.addresses.resp, "RESP", "--resp")?,
            http: listen(config.addresses.http, "HTTP", "--http")?,
            peer: listen(config.addresses.peer, "handoff", "--peer")?,
        })
    }

    /// Returns the bound addresses.
    ///
    /// # Errors
    /// Fails if the operating system cannot report a socket's address.
    pub fn addresses(&self) -> io::Result<ShardAddresses> {
        Ok(ShardAddresses {
            resp: self.resp.local_addr()?.to_string(),
            http: self.http.local_addr()?.to_string(),
            peer: self.peer.local_addr()?.to_string(),
        })
    }
}

/// Builds a single-threaded runtime for work other than client commands.
pub(crate) fn runtime() -> Result<Runtime, RunError> {
    Builder::new_current_thread().enable_all().build().map_err(RunError::Start)
}

/// Runs `work` on a new, detached thread. In a simulation, it is a task.
pub(crate) fn spawn_thread(
    name: &str,
    work: impl Future<Output = ()> + Send + 'static,
) -> Result<(), RunError> {
    if cfg!(feature = "simulation") {
        shell::task::spawn(work);
        return Ok(());
    }
    spawn_thread_with(name, runtime()?, work)
}

/// Runs `work` on a new, detached thread, with the runtime that its sockets or signals belong to.
pub(crate) fn spawn_thread_with(
    name: &str,
    runtime: Runtime,
    work: impl Future<Output = ()> + Send + 'static,
) -> Result<(), RunError> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    // Spawn `work` as a task. If it were passed to `block_on` directly, every wakeup would first
    // wait for a poll of the I/O driver.
    let task = runtime.spawn(work);
    thread.spawn(move || runtime.block_on(task)).map(drop).map_err(RunError::Start)
}

/// Serves an opened data directory until `stop` completes, then syncs all data to disk.
pub(crate) fn serve(
    runtime: Runtime,
    config: &Config,
    listeners: Listeners,
    opened: OpenedVolume,
    start: impl FnOnce(DataServer) -> io::Result<DataServerExit>,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    let _lock = Arc::clone(&opened.lock);
    // Closing the store blocks on the disk, so drop the last handle here, not on a shared thread.
    let _closed_here = opened.store.clone();
    let Parts { data, control, drain } = assemble(config, listeners, &opened)?;
    let mut data = start(data).map_err(RunError::Start)?;
    let outcome = runtime.block_on(supervise(opened, control, drain, &mut data, stop));
    runtime.shutdown_timeout(config.drain_wait);
    if data.is_terminated() {
        outcome
    } else {
        outcome.and(data_thread_result(data.blocking_recv()))
    }
}

/// The components of a shard, apart from its opened data directory.
pub(crate) struct Parts {
    pub(crate) data: DataServer,
    pub(crate) control: ControlParts,
    pub(crate) drain: Drain,
}

pub(crate) fn assemble(
    config: &Config,
    listeners: Listeners,
    opened: &OpenedVolume,
) -> Result<Parts, RunError> {
    let mut registry = encryption::registry(&config.access.tls);
    let metrics = Arc::new(Metrics::register(&mut registry));
    registry.sub_registry_with_prefix("ringkv").register(
        "read_failures",
        "Reads of stored data that failed",
        opened.store.read_failures().count(),
    );
    let usage =
        UsageMeter::new(opened.store.clone(), config.data_dir.clone(), Arc::clone(&metrics));
    registry.register_collector(Box::new(usage));
    registry.register_collector(Box::new(config.memory.clone()));
    opened.store.charge_memtables_to(&config.memory.shared);
    let clients = Arc::clone(&metrics);
    opened.store.pacer().watch_clients(move || clients.total_commands());
    if let Some(replica) = &opened.replica {
        replica.metrics.register(&mut registry);
    }
    let limits = ExecutorLimits::of(config);
    let writer = opened.store.writer();
    let writer = writer.ok_or_else(|| RunError::ended("store", &"its writer is already in use"))?;
    let (clock, identity) = (opened.clock.clone(), opened.identity.clone());
    let executor = Executor::new(writer, clock, identity, limits, Arc::clone(&metrics));
    let executor = executor.with_value_limit(config).with_succession(Succession {
        term: opened.replica.as_ref().map(|replica| replica.state.borrow().term),
        started_empty: opened.decisions.owned().is_empty(),
    });
    let owned = executor.watch_owned();
    let (requests, receiver) = mpsc::unbounded_channel();
    let (drain, token) = drain::channel();
    let Listeners { resp, http, peer } = listeners;
    let executor = executor.with_access(config.access.clone()).with_memory(config.memory.clone());
    let data = DataServer {
        listener: resp,
        executor: executor.with_eviction(config.eviction),
        requests: receiver,
        config: config.clone(),
        metrics: Arc::clone(&metrics),
        drain: token,
        on_drained: Box::new(|| ()),
    };
    let control = ControlParts {
        config: config.clone(),
        http,
        peer,
        requests,
        owned,
        volumes: opened.replica.as_ref().map(|replica| replica.volumes.clone()).unwrap_or_default(),
        registry,
        client_metrics: metrics,
    };
    let Addresses { resp, http, peer, .. } = &config.addresses;
    let cache_bytes = config.store.cache_bytes;
    let budget_bytes = config.memory.budget_bytes();
    let shard = &config.name;
    tracing::info!(%shard, %resp, %http, %peer, cache_bytes, budget_bytes, "listening");
    Ok(Parts { data, control, drain })
}

/// Runs the control task until `stop` completes or a thread exits, then drains all components.
pub(crate) async fn supervise(
    mut opened: OpenedVolume,
    parts: ControlParts,
    drain: Drain,
    data: &mut DataServerExit,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    let drain_wait = parts.config.drain_wait;
    let sizes = maintenance::start(
        &opened.store,
        &opened.clock,
        &parts.owned,
        &parts.requests,
        &parts.client_metrics,
        &drain,
    );
    opened.routes = opened.routes.merge(profile::routes(Profiler {
        sizes: sizes.clone(),
        control: parts.requests.clone(),
        store: opened.store.clone(),
    }));
    shell::task::spawn(maintenance::sample(
        opened.replica.clone(),
        parts.config.replication.as_ref().map(|it| it.assignment.host.clone()),
        parts.requests.clone(),
        drain.token(),
    ));
    if opened.replica.is_none() {
        shell::task::spawn(measure_volume(
            parts.config.clone(),
            parts.volumes.clone(),
            drain.token(),
        ));
    }
    start_eviction(&opened, &parts, sizes, &drain);
    if let Some(replica) = &opened.replica {
        let lacks_routers = Arc::clone(&replica.lacks_routers);
        shell::task::spawn(router_silence::watch(
            parts.requests.clone(),
            parts.owned.clone(),
            lacks_routers,
        ));
    }
    let mut control = shell::task::spawn(control::run(opened, parts, drain.token()));
    let unexplained =
        |part: &'static str| Err::<(), _>(RunError::ended(part, &"no error was reported"));
    let outcome = tokio::select! {
        stopped = stop => stopped.map_err(RunError::Start),
        ended = data => data_thread_result(ended).and(unexplained("data thread")),
        ended = &mut control => control_task_result(ended).and(unexplained("control thread")),
    };
    if let Err(unfinished) = drain.finish(drain_wait).await {
        tracing::warn!(tokens = unfinished.tokens, "some tasks did not finish draining in time");
    }
    match outcome {
        // The control task may have failed while shutting down.
        Ok(()) if control.is_finished() => control_task_result(control.await),
        outcome => outcome,
    }
}

/// Measures the volume of an unreplicated shard. A replica's host does that for it.
async fn measure_volume(config: Config, volumes: watch::Sender<Volumes>, drain: DrainToken) {
    let stores = || [(config.name.clone(), config.data_dir.join(STORE_DIR))].into();
    let publish = |volume| drop(volumes.send_replace([(config.name.clone(), volume)].into()));
    tokio::select! {
        biased;
        () = drain.signaled() => {}
        never = volume_meter::watch(&config, stores, publish) => match never {},
    }
}

fn start_eviction(
    opened: &OpenedVolume,
    parts: &ControlParts,
    sizes: mpsc::Sender<SizeRequest>,
    drain: &Drain,
) {
    let scan = EvictionScan {
        policies: parts.config.eviction,
        store: opened.store.clone(),
        clock: opened.clock.clone(),
        requests: parts.requests.clone(),
    };
    // Routers may bring limits for databases at any time.
    shell::task::spawn(scan.clone().run(Lane::Databases, drain.token()));
    if parts.config.eviction.is_empty() {
        return;
    }
    shell::task::spawn(scan.run(Lane::Shard, drain.token()));
    let space = CacheSpace {
        config: parts.config.clone(),
        store: opened.store.clone(),
        volumes: parts.volumes.subscribe(),
        sizes,
        requests: parts.requests.clone(),
        metrics: Arc::clone(&parts.client_metrics),
    };
    shell::task::spawn(space.clone().update_limit(drain.token()));
    shell::task::spawn(space.prune_index(drain.token()));
}

fn control_task_result(result: Result<anyhow::Result<()>, JoinError>) -> Result<(), RunError> {
    let ended = result.unwrap_or_else(|error| Err(error.into()));
    ended.map_err(|error| RunError::ended("control thread", &format!("{error:#}")))
}

pub(crate) fn data_thread_result(
    result: Result<io::Result<()>, RecvError>,
) -> Result<(), RunError> {
    let ended = result.unwrap_or_else(|_| Err(io::Error::other("it panicked")));
    ended.map_err(|error| RunError::ended("data thread", &error))
}

/// Binds a listener whose address can be reused immediately after a restart.
pub(crate) fn listen(
    address: SocketAddr,
    purpose: &'static str,
    option: &'static str,
) -> Result<StdListener, RunError> {
    net::listen(address, Sharing::Exclusive).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => RunError::AddressInUse { purpose, address, option },
        _ => RunError::Listen { purpose, address, option, source },
    })
}

#[cfg(test)]
mod tests;
