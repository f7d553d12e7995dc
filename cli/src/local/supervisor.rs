//! Shell. Starts the components of a local cluster, reports on them, and shuts them down in order.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use net::TcpListener;
use rebalance::{ChangeError, ClusterState, Coordinator, CoordinatorConfig, FileRingStore, Status};
use shell::clock::{Clock, SystemClock};
use shell::signal::Shutdown;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};

use super::cluster_file::ClusterFile;
use super::controller::Controller;
use super::data_dir::DataDir;
use super::fleet::{Fleet, Meeting};
use super::keeper::{Keeper, Place};
use super::limits::Limits;
use super::log_file::Logs;
use super::role::Role;
use super::secrets::Secrets;
use super::{http, ready, scheduling};
use crate::bars::{Console, ProgressView};
use crate::cluster_client::ClusterClient;
use crate::copy_news::CopyNews;
use crate::failure::Failure;
use crate::reasons::{self, Reasons};

/// How long the router may take to shut down before its process is killed.
const ROUTER_GRACE: Duration = Duration::from_secs(12);
/// Interval between polls for readiness and rebalance progress.
const LOOK_EVERY: Duration = Duration::from_millis(100);
const POLL_LOGS_EVERY: Duration = Duration::from_millis(250);
/// Delay before a slow start reports what it is waiting for, and between updates of that report.
const PATIENCE: Duration = Duration::from_secs(10);

/// The settings of one run that are not saved in cluster.json.
pub(super) struct Surroundings {
    /// The HTTP listen address. Redis clients use the same IP address.
    pub(super) public: SocketAddr,
    /// The coordinator's port, or 0 for any free port.
    pub(super) coordinator_port: u16,
    /// The IP address at which the coordinator and the shards reach each other.
    pub(super) reached_at: IpAddr,
    /// Maximum number of connected Redis clients.
    pub(super) clients_max: usize,
    pub(super) secrets: Secrets,
    /// Whether the router and the hosts run in this process or in child processes.
    pub(super) place: Place,
    /// Whether a new cluster is created with hash tags.
    pub(super) hash_tags: bool,
    /// How long a replica may be missing before it is replaced on another host.
    pub(super) replace_after: Duration,
    pub(super) console: Console,
}

/// Runs the cluster until a shutdown signal arrives.
pub(super) async fn run(
    data: DataDir,
    cluster: ClusterFile,
    surroundings: Surroundings,
) -> Result<(), Failure> {
    let Surroundings {
        public,
        coordinator_port,
        reached_at,
        clients_max,
        secrets,
        place,
        hash_tags,
        replace_after,
        console,
    } = surroundings;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, coordinator_port))
        .await
        .context("cannot listen on the loopback address")?;
    let address = listener.local_addr().context("cannot get the coordinator's address")?;
    let coordinator_url = net::http::url_of(SocketAddr::new(reached_at, address.port()));

    let store = FileRingStore::new(data.ring_document());
    let token = secrets.token().cloned();
    let config =
        CoordinatorConfig { hash_tags, token: token.clone(), ..coordinator_config(&cluster) };
    let wanted = cluster.wanted.clone();
    let resp = SocketAddr::new(public.ip(), cluster.resp_port);
    let meeting = Meeting { reached_at, coordinator_url, secrets };
    let arguments = router_arguments(resp, public, &meeting, clients_max, cluster.limits);
    let mut logs = Logs::open(data.logs());
    let fleet = Arc::new(Fleet::new(data, cluster, console.clone(), meeting, place.clone()));
    let (addresses, directory) = tokio::sync::watch::channel(BTreeMap::new());
    let coordinator = Coordinator::start(config, store, directory)
        .await
        .map_err(|error| Failure::storage(error.into()))?;
    resume_change(&coordinator, &wanted)?;
    // Use one listener throughout, because a signal could be lost while it is being replaced.
    let mut signals = Shutdown::listen(false).context("cannot listen for signals")?;

    let controller =
        Arc::new(Controller::new(Arc::clone(&fleet), coordinator, addresses, replace_after));
    let api = Arc::clone(&controller);
    let http =
        tokio::spawn(net::http::serve(listener, http::routes(api, token), std::future::pending()));
    fleet.start_known()?;
    let (name, log) = ("router".to_owned(), fleet.data.log("router"));
    let role = Role { name, log, console: console.clone() };
    let router = Keeper::start(role, place, Box::new(move || Ok(arguments.clone())));

    let mut tasks = JoinSet::new();
    tasks.spawn(Arc::clone(&controller).run());
    tasks.spawn(watch(Arc::clone(&controller), console.clone(), ready::url(public)));
    tokio::select! {
        _ = signals.asked() => {}
        Err(failure) = announce(&controller, resp, public, &console) => return Err(failure),
        () = show_errors(&mut logs, &console) => {}
    }

    tasks.shutdown().await;
    stop(router, &fleet, &console, signals).await;
    logs.poll().iter().for_each(|line| console.say(line));
    http.abort();
    Ok(())
}

fn coordinator_config(cluster: &ClusterFile) -> CoordinatorConfig {
    CoordinatorConfig {
        placement: cluster.placement,
        virtual_nodes: cluster.virtual_nodes,
        max_bytes_per_second: cluster.max_bytes_per_second,
        ..CoordinatorConfig::new(cluster.cluster, cluster.wanted.clone())
    }
}

/// Resumes a change that cluster.json records but the ring document does not yet reflect.
fn resume_change(coordinator: &Coordinator, wanted: &[String]) -> Result<(), Failure> {
    let settled = |result: Result<_, ChangeError>| match result {
        Ok(_) | Err(ChangeError::AlreadyMember(_) | ChangeError::UnknownServer { .. }) => Ok(()),
        Err(error) => Err(Failure::other(error)),
    };
    for name in wanted {
        settled(coordinator.add_server(Some(name)))?;
    }
    let planned = coordinator.watch_wanted().borrow().clone();
    for name in planned.iter().filter(|name| !wanted.contains(name)) {
        settled(coordinator.remove_server(Some(name)))?;
    }
    Ok(())
}

fn router_arguments(
    resp: SocketAddr,
    http: SocketAddr,
    meeting: &Meeting,
    clients_max: usize,
    limits: Limits,
) -> Vec<OsString> {
    let Meeting { coordinator_url, secrets, .. } = meeting;
    let (resp, http) = (resp.to_string(), http.to_string());
    let (threads, clients) = (scheduling::router_threads().to_string(), clients_max.to_string());
    let places = ["router", "--resp", &resp, "--http", &http, "--coordinator", coordinator_url];
    let more = ["--threads", &threads, "--max-clients", &clients, "--exit-with-stdin"];
    let words = places.into_iter().chain(more).map(OsString::from);
    words.chain(limits.router_options().map(OsString::from)).chain(secrets.options()).collect()
}

/// Prints the ready banner once the cluster serves. Until then, reports what it is waiting for.
async fn announce(
    controller: &Controller,
    resp: SocketAddr,
    http: SocketAddr,
    console: &Console,
) -> Result<(), Failure> {
    let router = ClusterClient::new(&net::http::url_of(ready::reachable(http)))?;
    let clock = SystemClock::new();
    let (mut told, mut waiting) = (clock.monotonic(), String::new());
    loop {
        let status = controller.with_replicas(&controller.coordinator.status());
        let router_ready = router.is_ok("/readyz").await;
        if router_ready && is_serving(&status) {
            let fleet = &controller.fleet;
            let (data, password) = (fleet.data.root(), fleet.cluster().password_file);
            Console::print(&ready::text(&status, data, resp, http, password.as_deref()));
            return Ok(());
        }
        if clock.monotonic().saturating_sub(told) >= PATIENCE {
            told = clock.monotonic();
            let text = ready::waiting_text(&status, router_ready);
            if text != waiting {
                console.say(&text);
                waiting = text;
            }
        }
        sleep(LOOK_EVERY).await;
    }
}

fn is_serving(status: &Status) -> bool {
    let started = !matches!(status.state, ClusterState::Starting | ClusterState::Bootstrapping);
    started && !status.servers.is_empty() && status.servers.iter().all(|server| server.ready)
}

/// Prints the errors that child processes log. Never returns.
async fn show_errors(logs: &mut Logs, console: &Console) {
    loop {
        sleep(POLL_LOGS_EVERY).await;
        logs.poll().iter().for_each(|line| console.say(line));
    }
}

/// Displays rebalance progress, replica changes and reasons for waiting. Never returns.
async fn watch(controller: Arc<Controller>, console: Console, url: String) {
    let mut view = ProgressView::new(console);
    let (mut reasons, mut copies) = (Reasons::default(), CopyNews::default());
    let clock = SystemClock::new();
    let mut looks = interval(LOOK_EVERY);
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        looks.tick().await;
        let status = controller.with_replicas(&controller.coordinator.status());
        view.show(&status);
        copies.observe(&status).iter().for_each(|news| view.say(news));
        for reason in reasons.observe(clock.monotonic(), &reasons::of(&status, &url)) {
            view.say(&reason);
        }
    }
}

/// Stops the router first, so that clients never see a shard go down. A second signal ends the
/// wait: child processes then shut down on their own, and in-process components stop as in a crash.
async fn stop(router: Keeper, fleet: &Fleet, console: &Console, mut signals: Shutdown) {
    console.say("stopping; press Ctrl-C again to exit immediately");
    let stopping = async {
        router.stop(ROUTER_GRACE).await;
        fleet.stop().await;
    };
    tokio::select! {
        () = stopping => console.say("stopped; run the same command to start the cluster again"),
        _ = signals.asked() => {}
    }
}
