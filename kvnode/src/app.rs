//! Shell. One node process: opens everything, starts its threads, and ends in order.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use net::{Listening, Sharing};
use prometheus_client::registry::Registry;
use shard_api::ServerAddresses;
use shell::drain::{self, Drain};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::mpsc;
use tokio::sync::oneshot::error::RecvError;
use tokio::task::JoinError;

use crate::config::{Addresses, Config};
use crate::control::{self, ControlParts, Opened};
use crate::executor::{Executor, ExecutorLimits};
use crate::metrics::Metrics;
use crate::run_error::RunError;
use crate::server::{DataEnd, DataServer};
use crate::upkeep;

/// Why a part has ended that was not told to.
const SILENT: &str = "nothing was said";

/// Where a node listens. Nobody is answered yet.
#[derive(Debug)]
pub struct Listeners {
    resp: Listening,
    http: Listening,
    peer: Listening,
}

impl Listeners {
    /// Takes the addresses of the configuration; port 0 takes any free one.
    ///
    /// # Errors
    /// One of them cannot be had.
    pub fn open(config: &Config) -> Result<Self, RunError> {
        Ok(Self {
            resp: listen(config.addresses.resp, "RESP", "--resp")?,
            http: listen(config.addresses.http, "HTTP", "--http")?,
            peer: listen(config.addresses.peer, "handoff", "--peer")?,
        })
    }

    /// What was taken.
    ///
    /// # Errors
    /// The operating system does not say.
    pub fn addresses(&self) -> io::Result<ServerAddresses> {
        Ok(ServerAddresses {
            resp: self.resp.local_addr()?.to_string(),
            http: self.http.local_addr()?.to_string(),
            peer: self.peer.local_addr()?.to_string(),
        })
    }
}

/// For what is no client's command.
pub(crate) fn runtime() -> Result<Runtime, RunError> {
    Builder::new_current_thread().enable_all().build().map_err(RunError::Start)
}

/// Has a new thread do this work.
pub(crate) fn on_own_thread(
    name: &str,
    runtime: Runtime,
    work: impl Future<Output = ()> + Send + 'static,
) -> Result<(), RunError> {
    let thread = std::thread::Builder::new().name(name.to_owned());
    // As a task: what `block_on` runs by itself has its turn only after a look at all sockets.
    let task = runtime.spawn(work);
    thread.spawn(move || runtime.block_on(task)).map(drop).map_err(RunError::Start)
}

/// Serves with a directory that is open, until `stop` says so. Everything is on disk then.
pub(crate) fn serve(
    runtime: Runtime,
    config: &Config,
    listeners: Listeners,
    opened: Opened,
    start: impl FnOnce(DataServer) -> io::Result<DataEnd>,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    let _lock = Arc::clone(&opened.lock);
    // Closing it waits for the disk, which is not for threads that others share.
    let _closed_here = opened.store.clone();
    let Parts { data, control, drain } = assemble(config, listeners, &opened)?;
    let mut data = start(data).map_err(RunError::Start)?;
    let outcome = runtime.block_on(supervise(opened, control, drain, &mut data, stop));
    runtime.shutdown_timeout(config.drain_wait);
    if data.is_terminated() { outcome } else { outcome.and(end_of_data(data.blocking_recv())) }
}

/// What a node is made of, beside its opened directory.
pub(crate) struct Parts {
    pub(crate) data: DataServer,
    pub(crate) control: ControlParts,
    pub(crate) drain: Drain,
}

pub(crate) fn assemble(
    config: &Config,
    listeners: Listeners,
    opened: &Opened,
) -> Result<Parts, RunError> {
    let mut registry = Registry::default();
    let metrics = Arc::new(Metrics::register(&mut registry));
    registry.sub_registry_with_prefix("ringkv").register(
        "read_failures",
        "Reads of stored data that failed",
        opened.store.read_failures().count(),
    );
    if let Some(copy) = &opened.copy {
        copy.metrics.register(&mut registry);
    }
    let limits = ExecutorLimits::of(config);
    let writer = opened.store.writer();
    let writer = writer.ok_or_else(|| RunError::ended("store", &"it has a writer already"))?;
    let (clock, identity) = (opened.clock.clone(), opened.identity.clone());
    let executor = Executor::new(writer, clock, identity, limits, Arc::clone(&metrics));
    let (requests, receiver) = mpsc::unbounded_channel();
    let (drain, token) = drain::channel();
    let Listeners { resp, http, peer } = listeners;
    let data = DataServer {
        listener: resp,
        executor: executor.with_access(config.access.clone()),
        requests: receiver,
        config: config.clone(),
        metrics: Arc::clone(&metrics),
        drain: token,
        on_drained: Box::new(|| ()),
    };
    let control =
        ControlParts { config: config.clone(), http, peer, requests, registry, clients: metrics };
    let Addresses { resp, http, peer, .. } = &config.addresses;
    tracing::info!(server = %config.name, %resp, %http, %peer, "listening");
    Ok(Parts { data, control, drain })
}

/// Runs the control thread until it is time to stop, then drains every part.
pub(crate) async fn supervise(
    opened: Opened,
    parts: ControlParts,
    drain: Drain,
    data: &mut DataEnd,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    let drain_wait = parts.config.drain_wait;
    upkeep::start(&opened.store, &opened.clock, &parts.requests, &parts.clients, &drain);
    tokio::spawn(upkeep::sample(opened.copy.clone(), parts.requests.clone(), drain.token()));
    let mut control = tokio::spawn(control::run(opened, parts, drain.token()));
    let outcome = tokio::select! {
        stopped = stop => stopped.map_err(RunError::Start),
        ended = data => end_of_data(ended).and(Err(RunError::ended("data thread", &SILENT))),
        ended = &mut control => {
            end_of_control(ended).and(Err(RunError::ended("control thread", &SILENT)))
        }
    };
    if let Err(unfinished) = drain.finish(drain_wait).await {
        tracing::warn!(tokens = unfinished.tokens, "some work was not finished in time");
    }
    match outcome {
        // It was told to end, and may have failed at that.
        Ok(()) if control.is_finished() => end_of_control(control.await),
        outcome => outcome,
    }
}

fn end_of_control(result: Result<anyhow::Result<()>, JoinError>) -> Result<(), RunError> {
    let ended = result.unwrap_or_else(|error| Err(error.into()));
    ended.map_err(|error| RunError::ended("control thread", &format!("{error:#}")))
}

pub(crate) fn end_of_data(result: Result<io::Result<()>, RecvError>) -> Result<(), RunError> {
    let ended = result.unwrap_or_else(|_| Err(io::Error::other("it panicked")));
    ended.map_err(|error| RunError::ended("data thread", &error))
}

/// Opens a listener that a restart can open again at once.
pub(crate) fn listen(
    address: SocketAddr,
    purpose: &'static str,
    option: &'static str,
) -> Result<Listening, RunError> {
    net::listen(address, Sharing::Alone).map_err(|source| match source.kind() {
        io::ErrorKind::AddrInUse => RunError::AddressInUse { purpose, address, option },
        _ => RunError::Listen { purpose, address, option, source },
    })
}

#[cfg(test)]
mod tests;
