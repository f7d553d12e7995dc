//! Shell. The host: a storage pod, or its counterpart in `ringkv local`. While its shard is
//! unreplicated, it serves that shard itself. Otherwise it runs one process for each replica on its
//! volume. Commands switch it between the two without a restart
//! (docs/adr/0019-hosts-on-kubernetes.md, docs/adr/0010-local-cluster.md).

mod api;
#[cfg(feature = "kubernetes")]
mod discovery;
mod membership;
mod metrics;
mod monitoring;
mod neighbors;
mod platform;
mod process;
mod rebuild;
mod supervisor;
mod volume;

use std::io;

use shard_api::{DesiredMembership, HostOperation, HostedReplica, ReplicaPorts};
use shell::signal::Shutdown;
use tokio_util::sync::CancellationToken;
use tokio_util::task::LocalPoolHandle;

use crate::admin::ApiError;
use crate::config::Config;
use crate::run_error::RunError;
use crate::server::{DataServer, DataServerExit};
use crate::{app, unreplicated};
use api::{CommandQueue, HostApi};
pub(crate) use metrics::merge as merge_metrics;
pub(crate) use process::own_address;
#[cfg(feature = "simulation")]
pub use process::simulated::{Launch, launches};
use volume::{Entry, Volume};
pub use volume::{Entry as HostEntry, create_host_file, store_directories};

/// Runs a host until the process receives a shutdown signal. Blocks this thread.
#[inline]
pub(crate) fn run(config: &Config) -> Result<(), RunError> {
    let (stop, runtime) = (CancellationToken::new(), app::runtime()?);
    let signals = runtime.block_on(async { Shutdown::listen(config.exit_with_stdin) });
    let (mut signals, stopping) = (signals.map_err(RunError::Start)?, stop.clone());
    app::spawn_thread_with("signals", runtime, async move {
        let reason = signals.recv().await;
        tracing::info!(?reason, "stopping");
        stopping.cancel();
    })?;
    run_until(config, &DataServer::start, &stop)
}

/// Runs a host inside this process until `stop` is cancelled. Blocks this thread. An unreplicated
/// shard executes its commands on one of `threads`, which other shards and routers may share.
///
/// # Errors
/// Fails if the host cannot start or one of its components fails.
#[inline]
pub fn run_on_pool(
    config: &Config,
    threads: &LocalPoolHandle,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    run_until(config, &|data| Ok(data.start_on(threads)), stop)
}

/// Runs a host in a simulation until `stop` completes and its replicas have exited. A new volume
/// starts in replicated mode. The caller must serve the host's [`launches`].
///
/// # Errors
/// Fails if the host cannot start.
#[cfg(feature = "simulation")]
pub async fn run_simulated(config: &Config, stop: impl Future) -> Result<(), RunError> {
    let volume = Volume::new(config);
    volume.restore(&[].into())?;
    let stopping = CancellationToken::new();
    let entries = volume.load()?.unwrap_or_default();
    let mut running = Box::pin(supervisor::run(config, entries, &stopping));
    tokio::select! {
        outcome = &mut running => return outcome,
        _ = stop => stopping.cancel(),
    }
    running.await
}

/// Starts the data thread of an unreplicated shard.
type StartData<'a> = &'a dyn Fn(DataServer) -> io::Result<DataServerExit>;

#[inline]
fn run_until(
    config: &Config,
    start: StartData<'_>,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    let volume = Volume::new(config);
    while !stop.is_cancelled() {
        match volume.load()? {
            Some(entries) => {
                let runtime = app::runtime()?;
                let result = runtime.block_on(supervisor::run(config, entries, stop));
                // Do not wait for the runtime's threads, which may be blocked on a hung disk.
                runtime.shutdown_background();
                result?;
            }
            None => run_unreplicated(config, &volume, start, stop)?,
        }
    }
    Ok(())
}

/// Serves the unreplicated shard until shutdown, or until a command switches to replicated mode.
#[inline]
fn run_unreplicated(
    config: &Config,
    volume: &Volume,
    start: StartData<'_>,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    let (listeners, mut opened) = (app::Listeners::open(config)?, unreplicated::open(config)?);
    let (at, incarnation) = (&config.addresses, opened.identity.shard.incarnation);
    let ports =
        ReplicaPorts { resp: at.resp.port(), http: at.http.port(), peer: at.peer.port(), raft: 0 };
    let own_replica = HostedReplica {
        incarnation,
        group: None,
        ports,
        desired: DesiredMembership::default(),
        exited_leader: None,
        state: None,
    };
    let (api, commands) = HostApi::new(config);
    api.edit(|replicas| drop(replicas.insert(config.name.clone(), own_replica)));
    opened.routes = api.routes();
    let mut is_discarded = false;
    app::serve(app::runtime()?, config, listeners, opened, start, async {
        let operation = stop.run_until_cancelled(await_replicated_mode(commands, volume)).await;
        is_discarded = operation == Some(HostOperation::Discard);
        // Wake pending long polls, which would otherwise delay the shutdown.
        api.state.send_modify(|state| state.generation += 1);
        io::Result::Ok(())
    })?;
    if is_discarded { volume.vacate() } else { Ok(()) }
}

/// Waits for an operation that switches to replicated mode, writes `host.json`, and returns it.
async fn await_replicated_mode(mut commands: CommandQueue, volume: &Volume) -> HostOperation {
    loop {
        let (command, done) = commands.next().await;
        let stored = match (&command.operation, command.expected) {
            (&HostOperation::Bootstrap(group), Some((incarnation, _))) => {
                let own = (command.shard, Entry { incarnation, group, is_bootstrapped: false });
                volume
                    .run_blocking(|it| it.check_space().and_then(|()| it.store(&[own].into())))
                    .await
            }
            (HostOperation::Discard, Some(_)) => {
                volume.run_blocking(|it| it.store(&[].into())).await
            }
            _ => Err(ApiError::new(409, "not a host", "bootstrap its own shard's group first")),
        };
        let has_switched = stored.is_ok();
        let _ = done.send(stored);
        if has_switched {
            tracing::info!("switching to replicated mode");
            return command.operation;
        }
    }
}
