//! Shell. Starts the components of a local cluster, reports on them, and shuts them down in order.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use net::{Sharing, TcpListener};
use rebalance::{ClusterState, Coordinator, CoordinatorConfig, FileRingStore, Status};
use ring::ClusterVersion;
use shell::clock::{Clock, SystemClock};
use shell::signal::Shutdown;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::certificates::Certificates;
use super::cluster_file::ClusterFile;
use super::component::Component;
use super::controller::Controller;
use super::data_dir::DataDir;
use super::fleet::{Connectivity, Fleet};
use super::log_file::Logs;
use super::secrets::Secrets;
use super::supervised::{ProcessMode, Supervised};
use super::upgrade::Upgrader;
use super::upgrade_file::UpgradeFile;
use super::{http, ready};
use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::options::discovery::DiscoveryOptions;
use crate::output::reasons::{self, Reasons};
use crate::output::replica_report::ReplicaReporter;
use crate::output::terminal::{ProgressView, Terminal};
use crate::output::{json_log, logging};

/// How long the router may take to shut down before its process is killed.
const ROUTER_GRACE: Duration = Duration::from_secs(12);
/// Interval between polls for readiness and rebalance progress.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const LOG_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Delay before a slow start reports what it is waiting for, and between updates of that report.
const SLOW_START_INTERVAL: Duration = Duration::from_secs(10);

/// The settings of one run that are not saved in cluster.json.
pub(super) struct RunOptions {
    /// The HTTP listen address. Redis clients use the same IP address.
    pub(super) public: SocketAddr,
    /// Whether the router needs `--no-password` to listen on that address, or for `nopass`.
    pub(super) may_be_open: bool,
    pub(super) discovery: DiscoveryOptions,
    /// The coordinator's port, or 0 for any free port.
    pub(super) coordinator_port: u16,
    /// The IP address at which the coordinator and the shards reach each other.
    pub(super) advertised_ip: IpAddr,
    /// Maximum number of connected Redis clients.
    pub(super) max_clients: usize,
    pub(super) router_threads: usize,
    pub(super) secrets: Secrets,
    pub(super) certificates: Certificates,
    /// Whether the router and the hosts run in this process or in child processes.
    pub(super) mode: ProcessMode,
    /// How long a replica may be missing before it is replaced on another host.
    pub(super) replace_after: Duration,
    pub(super) upgrade: UpgradeFile,
    pub(super) terminal: Terminal,
}

impl RunOptions {
    /// Whether every process runs this release.
    const fn is_rolled_out(&self) -> bool {
        !matches!(self.mode, ProcessMode::ChildProcesses { program: Some(_) })
    }
}

/// Runs the cluster until a shutdown signal arrives.
pub(super) async fn run(
    data: DataDir,
    cluster: ClusterFile,
    options: RunOptions,
) -> Result<(), Failure> {
    let config = coordinator_config(&cluster, &options);
    let is_rolled_out = options.is_rolled_out();
    let RunOptions {
        public,
        advertised_ip,
        max_clients,
        secrets,
        certificates,
        mode,
        terminal,
        ..
    } = options;
    let (listener, address) = listen_on_loopback(options.coordinator_port)?;
    let coordinator_url = net::http::url_of(SocketAddr::new(advertised_ip, address.port()));

    let probe = probe_of(public)?;
    let store = FileRingStore::new(data.ring_document());
    let (token, tls) = (config.token.clone(), config.tls.clone());
    let resp = SocketAddr::new(public.ip(), cluster.resp_port);
    let connectivity = Connectivity { advertised_ip, coordinator_url, secrets, certificates };
    let mut arguments = router_arguments(resp, public, &connectivity, max_clients, &cluster);
    arguments.push(format!("--threads={}", options.router_threads).into());
    arguments.push(format!("--instance={}", data.fingerprint()?).into());
    arguments.extend(options.may_be_open.then(|| "--no-password".into()));
    arguments.extend(options.discovery.router_options().map(OsString::from));
    let mut logs = Logs::open(data.logs());
    let fleet = Arc::new(Fleet::new(data, cluster, terminal.clone(), connectivity, mode.clone()));
    let (addresses, directory) = tokio::sync::watch::channel(BTreeMap::new());
    let coordinator = Coordinator::start(config, store, directory)
        .await
        .map_err(|error| Failure::storage(error.into()))?;
    // Resume a change that cluster.json records but the ring document does not yet reflect.
    coordinator.set_members(&fleet.cluster().desired).map_err(Failure::other)?;
    // Use one signal listener until the end. A signal could be lost between two listeners.
    let mut signals = Shutdown::listen(false).context("cannot listen for signals")?;

    let controller = Arc::new(Controller::new(
        Arc::clone(&fleet),
        coordinator,
        addresses,
        options.replace_after,
    ));
    let routes = http::routes(Arc::clone(&controller), token);
    let http = tokio::spawn(net::http::serve(listener, routes, tls.into(), std::future::pending()));
    fleet.restore_hosts()?;
    let (name, log) = ("router".to_owned(), fleet.data.log("router"));
    let component = Component { name, log, terminal: terminal.clone() };
    let router = Supervised::start(component, mode, Box::new(move || Ok(arguments.clone())));

    let mut tasks = JoinSet::new();
    tasks.spawn(Arc::clone(&controller).run());
    tasks.spawn(watch(Arc::clone(&controller), probe_of(public)?, terminal.clone()));
    tasks.spawn(Upgrader::new(&controller, options.upgrade, is_rolled_out, &terminal).run(probe));
    tokio::select! {
        _ = signals.recv() => {}
        Err(failure) = announce(&controller, resp, public, &terminal) => return Err(failure),
        () = show_errors(&mut logs, &terminal) => {}
    }

    tasks.shutdown().await;
    stop(router, &fleet, &terminal, signals).await;
    logs.poll().iter().for_each(|(process, line)| terminal.forward(process, line));
    http.abort();
    Ok(())
}

fn listen_on_loopback(port: u16) -> anyhow::Result<(TcpListener, SocketAddr)> {
    let listener = net::listen((Ipv4Addr::LOCALHOST, port).into(), Sharing::Exclusive)
        .and_then(TcpListener::from_std)
        .context("cannot listen on the loopback address")?;
    let address = listener.local_addr().context("cannot get the coordinator's address")?;
    Ok((listener, address))
}

fn coordinator_config(cluster: &ClusterFile, options: &RunOptions) -> CoordinatorConfig {
    let pinned = options.upgrade.pinned();
    CoordinatorConfig {
        placement: cluster.placement,
        virtual_nodes: cluster.virtual_nodes,
        colocated: Some(cluster.colocated_databases),
        max_bytes_per_second: cluster.max_bytes_per_second,
        auto_balance: cluster.balancing.auto(),
        initial_version: pinned.unwrap_or(ClusterVersion::NEWEST),
        // A migration has no window, and must not wait for the first observation.
        max_version: match options.is_rolled_out() {
            true => ClusterVersion::BASELINE,
            false => ClusterVersion::default(),
        },
        token: options.secrets.token().cloned(),
        tls: options.certificates.internal.clone(),
        ..CoordinatorConfig::new(cluster.cluster_id, cluster.desired.clone())
    }
}

fn router_arguments(
    resp: SocketAddr,
    http: SocketAddr,
    connectivity: &Connectivity,
    max_clients: usize,
    cluster: &ClusterFile,
) -> Vec<OsString> {
    let Connectivity { coordinator_url, secrets, certificates, .. } = connectivity;
    let (resp, http) = (resp.to_string(), http.to_string());
    let clients = max_clients.to_string();
    let address_args =
        ["router", "--resp", &resp, "--http", &http, "--coordinator", coordinator_url];
    let extra_args = ["--max-clients", &clients, "--exit-with-stdin"];
    let extra_args = extra_args.into_iter().chain(logging::child_option());
    let args = address_args.into_iter().chain(extra_args).map(OsString::from);
    let access = secrets.router_options().chain(certificates.router_options());
    args.chain(cluster.router_options().into_iter().map(OsString::from)).chain(access).collect()
}

/// Health checks also answer in plaintext, so a probe needs no matching name or client certificate.
fn probe_of(http: SocketAddr) -> Result<ClusterClient, Failure> {
    ClusterClient::new(&net::http::url_of(ready::reachable(http)))
}

/// Prints the ready banner once the cluster serves. Until then, reports what it is waiting for.
async fn announce(
    controller: &Controller,
    resp: SocketAddr,
    http: SocketAddr,
    terminal: &Terminal,
) -> Result<(), Failure> {
    let router = probe_of(http)?;
    let clock = SystemClock::new();
    let (mut reported_at, mut waiting) = (clock.monotonic(), String::new());
    loop {
        let status = controller.with_replicas(&controller.coordinator.status());
        let router_ready = router.is_ok("/readyz").await;
        if router_ready && is_serving(&status) {
            let (fleet, cluster) = (&controller.fleet, controller.fleet.cluster());
            let access = ready::Access {
                password_file: cluster.password_file,
                has_users: cluster.users_file.is_some(),
                tls: fleet.connectivity.certificates.hints(ready::reachable(http).ip()),
            };
            let banner = ready::text(&status, fleet.data.root(), resp, http, &access);
            if json_log::is_enabled() {
                terminal.eprintln(banner.trim_end());
            } else {
                Terminal::print(&banner);
            }
            return Ok(());
        }
        if clock.monotonic().saturating_sub(reported_at) >= SLOW_START_INTERVAL {
            reported_at = clock.monotonic();
            let text = ready::waiting_text(&status, router_ready);
            if text != waiting {
                terminal.eprintln(&text);
                waiting = text;
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn is_serving(status: &Status) -> bool {
    let started = !matches!(status.state, ClusterState::Starting | ClusterState::Bootstrapping);
    // Clients that started now could fill a database before it has been colocated. A rebalance
    // postpones that step, and may take too long to wait for.
    let is_colocating = status.is_colocation_pending && status.rebalance.is_none();
    started
        && !is_colocating
        && !status.shards.is_empty()
        && status.shards.iter().all(|shard| shard.ready)
}

/// Prints the errors that child processes log. Never returns.
async fn show_errors(logs: &mut Logs, terminal: &Terminal) {
    loop {
        sleep(LOG_POLL_INTERVAL).await;
        logs.poll().iter().for_each(|(process, line)| terminal.forward(process, line));
    }
}

/// Displays rebalance progress, replica changes and reasons for waiting. Never returns.
async fn watch(controller: Arc<Controller>, client: ClusterClient, terminal: Terminal) {
    let mut view = ProgressView::new(terminal);
    let (mut reasons, mut replicas) = (Reasons::default(), ReplicaReporter::default());
    let clock = SystemClock::new();
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let status = controller.with_replicas(&controller.coordinator.status());
        view.show(&status);
        replicas.observe(&status).iter().for_each(|line| view.eprintln(line));
        for reason in reasons.observe(clock.monotonic(), &reasons::collect(&status)) {
            view.eprintln(&client.address_commands(&reason));
        }
    }
}

/// Stops the router first, so that clients never see a shard go down. A second signal ends the
/// wait: child processes then shut down on their own, and in-process components stop as in a crash.
async fn stop(router: Supervised, fleet: &Fleet, terminal: &Terminal, mut signals: Shutdown) {
    terminal.eprintln("stopping; press Ctrl-C again to exit immediately");
    let stopping = async {
        router.stop(ROUTER_GRACE).await;
        fleet.stop().await;
    };
    tokio::select! {
        () = stopping => {
            terminal.eprintln("stopped; run the same command to start the cluster again");
        }
        _ = signals.recv() => {}
    }
}
