//! Shell. Assembles a router, starts its threads, and shuts it down gracefully.
//!
//! The functions that lead to the control thread are generic or `#[inline]`, so that its code is
//! generated in the binary's crate. Those that start the workers must be neither (ADR 59).

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use net::http::{address_of, url_of};
use net::{Sharing, StdListener, listen};
use shard_api::ShardClient;
use shell::clock::{Clock, SystemClock};
use shell::drain::{self, Drain, DrainToken};
use shell::open_files::{self, Purpose};
use shell::signal::Shutdown;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::LocalSet;
use tokio_util::task::LocalPoolHandle;

use crate::commands::scripts::SharedScripts;
use crate::control::membership::MembershipSource;
use crate::data::thread::Thread;
use crate::data::{DataThread, Listeners};
use crate::http::{self, Administration, Api};
#[cfg(feature = "kubernetes")]
use crate::kubernetes::{Inspector, KubernetesSource};
use crate::routing::readiness::Readiness;
use crate::routing::table::Table;
use crate::state::RouterState;
use crate::{Config, OptionValues, Source, ThreadUse};

/// Capacity of each data thread's queue of HTTP requests.
const MAX_REQUESTS: usize = 1_024;
/// Timeout for a membership long poll. A healthy coordinator responds within a second.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(10);

/// A running router.
#[derive(Debug)]
pub struct Router {
    /// The address of the RESP listener.
    pub resp_address: SocketAddr,
    /// The address of the HTTP listener.
    pub http_address: SocketAddr,
    leave: Drain,
    drain: Drain,
    threads: Vec<ThreadExit>,
}

/// Receives the result of a thread or its main task. After a panic, it closes without a value.
type ThreadExit = oneshot::Receiver<anyhow::Result<()>>;

impl Router {
    /// Opens the ports and starts the threads.
    ///
    /// # Errors
    /// Fails if a port cannot be bound or the coordinator URL is invalid.
    #[inline]
    pub fn start(config: Config) -> anyhow::Result<Self> {
        // Busy polling only pays off on loopback; elsewhere network latency dwarfs a wakeup.
        let busy_polls = config.resp_address.ip().is_loopback()
            && std::thread::available_parallelism().is_ok_and(|processors| processors.get() > 1);
        Self::start_with(config, Threads::Dedicated, |number, data| {
            start_worker(number, DataThread { busy_polls, ..data })
        })
    }

    fn start_with(
        config: Config,
        threads: Threads,
        start: impl Fn(usize, DataThread) -> anyhow::Result<ThreadExit>,
    ) -> anyhow::Result<Self> {
        let Components { resp_address, http_address, leave, drain, data, control } =
            assemble(config, threads)?;
        let mut threads = Vec::with_capacity(data.len() + 1);
        for (number, data) in data.into_iter().enumerate() {
            threads.push(start(number, data)?);
        }
        threads.push(spawn("control".to_owned(), || control.run())?);
        Ok(Self { resp_address, http_address, leave, drain, threads })
    }

    /// Makes `/readyz` fail so that load balancers remove the router. New clients are still served.
    pub fn leave(&self) {
        self.leave.start();
    }

    /// Stops accepting clients, waits a bounded time for pending commands, and stops all threads.
    ///
    /// # Errors
    /// Fails if a thread returned an error or panicked.
    pub fn stop(self) -> anyhow::Result<()> {
        self.leave.start();
        self.drain.start();
        let mut result = Ok(());
        for thread in self.threads {
            let exit = thread.blocking_recv().context("a thread panicked").flatten();
            result = result.and(exit);
        }
        result
    }
}

/// An assembled router whose ports are bound but whose threads have not started.
pub(crate) struct Components {
    resp_address: SocketAddr,
    http_address: SocketAddr,
    leave: Drain,
    pub(crate) drain: Drain,
    pub(crate) data: Vec<DataThread>,
    pub(crate) control: Control,
}

/// Whether the workers have their threads to themselves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Threads {
    Dedicated,
    /// Shards run on them too, so the router gets a [standby](Listeners::Standby) worker.
    Shared,
}

pub(crate) fn assemble(mut config: Config, threads: Threads) -> anyhow::Result<Components> {
    config.clients_max = open_files::cap_to_quota(config.clients_max, Purpose::Clients);
    let (source, administration) = source(&config)?;
    anyhow::ensure!(config.threads > 0, "a router needs at least one data thread");
    let http_listener = bind_exclusive(config.http_address, "HTTP")?;
    let http_address = http_listener.local_addr()?;
    let listeners = bind_shared(config.resp_address, config.threads)?;
    let resp_address = listeners.first().context("no RESP listener")?.local_addr()?;
    (config.resp_address, config.http_address) = (resp_address, http_address);
    let clones = || listeners.iter().map(StdListener::try_clone).collect::<Result<_, _>>();
    let standby = (threads == Threads::Shared).then(clones).transpose()?.map(Listeners::Standby);
    let listeners = Vec::from_iter(listeners.into_iter().map(Listeners::Own).chain(standby));
    config.threads = listeners.len();

    let config = Arc::new(config);
    let router = Arc::new(RouterState::new(&config)?);
    let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
    let (tables, published) = watch::channel(Arc::new(Table::default()));
    // Shutdown has two phases: `leave` only fails `/readyz`; `drain` stops accepting clients.
    let (leave, leaving) = drain::channel();
    let (drain, token) = drain::channel();
    let (scripts, new_scripts) = SharedScripts::new(config.script_bytes_max());
    let mut new_scripts = Some(new_scripts);
    let (mut data, mut senders) = (Vec::new(), Vec::new());
    for (number, listeners) in listeners.into_iter().enumerate() {
        let (sender, requests) = mpsc::channel(MAX_REQUESTS);
        senders.extend(matches!(listeners, Listeners::Own(_)).then_some(sender));
        let thread = Thread::new(
            number,
            Arc::clone(&config),
            Arc::clone(&router),
            Arc::clone(&clock),
            scripts.clone(),
        );
        let (tables, drain) = (published.clone(), token.clone());
        let new_scripts = new_scripts.take();
        data.push(DataThread {
            thread,
            listeners,
            tables,
            requests,
            new_scripts,
            drain,
            busy_polls: false,
            standby: (threads == Threads::Shared).then(|| config.threads - 1),
        });
    }
    let readiness = Readiness::new(leaving);
    let api = Api::new(senders, administration, Arc::clone(&router), published, readiness, &config);
    let control = Control { config, source, tables, router, http_listener, api, drain: token };
    Ok(Components { resp_address, http_address, leave, drain, data, control })
}

/// The control thread, which maintains the routing table and serves HTTP.
pub(crate) struct Control {
    config: Arc<Config>,
    source: MembershipSource,
    tables: watch::Sender<Arc<Table>>,
    router: Arc<RouterState>,
    http_listener: StdListener,
    api: Api,
    drain: DrainToken,
}

impl Control {
    /// Runs until the router shuts down. Must be called inside a `LocalSet`.
    pub(crate) async fn run(self) -> anyhow::Result<()> {
        let Self { config, source, tables, router, http_listener, api, drain } = self;
        let drain_timeout = config.drain_timeout;
        if let Some(users) = config.users.clone() {
            if users.users().count() == 0 && config.access.password.is_none() {
                tracing::warn!("nobody can log in: add a user to the users file, which has none");
            }
            tokio::task::spawn_local(users.follow());
        }
        let audit = Arc::clone(&router.metrics.audit);
        tokio::task::spawn_local(Arc::clone(&audit).run());
        if let Some(interval) = config.health_interval {
            tokio::task::spawn_local(http::health::monitor(api.clone(), interval, drain.clone()));
        }
        tokio::task::spawn_local(crate::control::run(source, tables.clone(), router, config));
        http::serve(http_listener, api, drain, drain_timeout).await?;
        // Keep updating the table: draining commands may still need a new leader or owner.
        let _ = tokio::time::timeout(drain_timeout, tables.closed()).await;
        audit.flush();
        Ok(())
    }
}

fn source(config: &Config) -> anyhow::Result<(MembershipSource, Administration)> {
    match &config.source {
        Source::Coordinator(url) => {
            let address = address_of(url).with_context(|| {
                format!("the coordinator URL {url:?} is not of the form http://host:port")
            })?;
            let client = ShardClient::new(MEMBERSHIP_TIMEOUT)
                .with_token(config.access.token.as_ref())
                .with_tls(config.access.tls.clone());
            let administration = Administration::Coordinator(url_of(&address));
            Ok((MembershipSource::Coordinator(Box::new(client), address), administration))
        }
        #[cfg(feature = "kubernetes")]
        Source::Kubernetes { cluster, api_server } => {
            use crd::api::LazyClient;
            let client = api_server.clone().map_or_else(LazyClient::default, LazyClient::at);
            let (source, observed) = KubernetesSource::new(cluster.clone(), client, &config.access);
            let cluster = cluster.clone();
            let inspector =
                Inspector::new(cluster.clone(), observed.clone(), &config.access).into();
            let administration = Administration::Kubernetes { cluster, observed, inspector };
            Ok((MembershipSource::Kubernetes(Box::new(source)), administration))
        }
    }
}

/// Runs a router until a shutdown signal arrives or, with `exit_with_stdin`, standard input closes.
/// The router then keeps serving for [`Config::drain_delay`], unless a second signal arrives.
///
/// # Errors
/// Fails if the router cannot start or one of its threads fails.
#[inline]
pub fn run(config: Config, exit_with_stdin: bool) -> anyhow::Result<()> {
    let delay = config.drain_delay;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Install the signal handlers first: a signal may arrive as soon as a port is open.
    let mut shutdown = runtime.block_on(async { Shutdown::listen(exit_with_stdin) })?;
    let router = Router::start(config)?;
    tracing::info!(resp = %router.resp_address, http = %router.http_address, "router started");
    runtime.block_on(async {
        let reason = shutdown.recv().await;
        tracing::info!(?reason, delay_ms = delay.as_millis(), "router stopping");
        router.leave();
        tokio::select! {
            () = tokio::time::sleep(delay) => {}
            _ = shutdown.recv() => tracing::info!("skipping the drain delay"),
        }
    });
    router.stop()
}

/// Runs a router until `stopped` resolves, serving clients on the thread pool `threads`. Shards in
/// this process may share that pool. The size of the pool must equal [`Config::threads`].
/// The router uses all of it, so that a shard's long request delays only some clients.
///
/// # Errors
/// Fails if the router cannot start or one of its threads fails.
pub fn run_on_pool(
    config: Config,
    threads: &LocalPoolHandle,
    stopped: impl Future<Output = ()>,
) -> anyhow::Result<()> {
    anyhow::ensure!(config.threads == threads.num_threads(), "the thread pool has the wrong size");
    let options = OptionValues { thread_use: ThreadUse::All, ..config.options };
    let config = Config { options, ..config };
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let router =
        Router::start_with(config, Threads::Shared, |number, data| match data.listeners {
            Listeners::Own(_) => Ok(start_worker_on(threads, number, data)),
            Listeners::Standby(_) => start_worker(number, data),
        })?;
    runtime.block_on(stopped);
    router.stop()
}

fn start_worker(number: usize, data: DataThread) -> anyhow::Result<ThreadExit> {
    spawn(format!("data-{number}"), || data.serve())
}

fn start_worker_on(threads: &LocalPoolHandle, number: usize, data: DataThread) -> ThreadExit {
    let (sender, exit) = oneshot::channel();
    let serve = async move || {
        // The receiver is only dropped if nobody needs the result.
        let _ = sender.send(data.serve().await);
    };
    threads.spawn_pinned_by_idx(serve, number);
    exit
}

/// Runs `work` on a new thread with a single-threaded runtime.
fn spawn<W>(name: String, work: impl FnOnce() -> W + Send + 'static) -> anyhow::Result<ThreadExit>
where
    W: Future<Output = anyhow::Result<()>> + 'static,
{
    let (sender, exit) = oneshot::channel();
    let thread_name = name.clone();
    let run = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.context("start a runtime");
        // Spawn a task, because a `LocalSet` polls its main future whenever any task wakes.
        let task = async { tokio::task::spawn_local(work()).await? };
        let result = runtime.and_then(|runtime| LocalSet::new().block_on(&runtime, task));
        if let Err(error) = &result {
            tracing::error!(thread = thread_name, "{error:#}");
        }
        // The receiver is only dropped if nobody needs the result.
        let _ = sender.send(result);
    };
    std::thread::Builder::new().name(name).spawn(run).context("start a thread")?;
    Ok(exit)
}

fn bind_exclusive(address: SocketAddr, protocol: &str) -> anyhow::Result<StdListener> {
    listen(address, Sharing::Exclusive).with_context(|| cannot_listen(address, protocol))
}

/// Binds one listener per thread to the same port. The kernel balances connections across them.
fn bind_shared(address: SocketAddr, count: usize) -> anyhow::Result<Vec<StdListener>> {
    // Bind exclusively first, or another process of this user could share the port unnoticed.
    let address = bind_exclusive(address, "RESP")?.local_addr()?;
    let shared = || listen(address, Sharing::Shared);
    (0..count).map(|_| shared().with_context(|| cannot_listen(address, "RESP"))).collect()
}

fn cannot_listen(address: SocketAddr, protocol: &str) -> String {
    format!(
        "cannot listen for {protocol} on {address}; if another process has the port, stop it \
         or choose another one"
    )
}
