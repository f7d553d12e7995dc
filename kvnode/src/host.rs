//! Shell. The host: a storage pod, or its counterpart in `ringkv local`. While its shard is
//! unreplicated, it serves that shard itself. Otherwise it runs one process for each replica on its
//! volume. Commands switch it between the two without a restart
//! (docs/adr/0019-hosts-on-kubernetes.md, docs/adr/0023-one-supervisor.md).

mod api;
mod copies;
mod metrics;
#[cfg(feature = "kubernetes")]
mod neighbours;
mod platform;
mod process;
mod roster;
mod volume;

use std::io;

use shard_api::{CopyPorts, CopyWish, HostTask, HostedCopy};
use shell::signal::Shutdown;
use tokio_util::sync::CancellationToken;
use tokio_util::task::LocalPoolHandle;

use crate::admin::Refused;
use crate::config::Config;
use crate::run_error::RunError;
use crate::server::{DataEnd, DataServer};
use crate::{app, unreplicated};
use api::{HostApi, Orders};
use volume::{Entry, Volume};
pub use volume::{Entry as HostEntry, create_host_file};

/// Runs a host until the process receives a shutdown signal. Blocks this thread.
pub(crate) fn run(config: &Config) -> Result<(), RunError> {
    let (stop, runtime) = (CancellationToken::new(), app::runtime()?);
    let signals = runtime.block_on(async { Shutdown::listen(config.exit_with_stdin) });
    let (mut signals, stopping) = (signals.map_err(RunError::Start)?, stop.clone());
    app::on_own_thread("signals", runtime, async move {
        let reason = signals.asked().await;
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
pub fn run_beside_others(
    config: &Config,
    threads: &LocalPoolHandle,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    run_until(config, &|data| Ok(data.start_on(threads)), stop)
}

/// Starts the data thread of an unreplicated shard.
type StartData<'a> = &'a dyn Fn(DataServer) -> io::Result<DataEnd>;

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
                let ended = runtime.block_on(copies::run(config, entries, stop));
                // Do not wait for the runtime's threads, which may be blocked on a hung disk.
                runtime.shutdown_background();
                ended?;
            }
            None => run_alone(config, &volume, start, stop)?,
        }
    }
    Ok(())
}

/// Serves the unreplicated shard until shutdown, or until a command switches to replicated mode.
fn run_alone(
    config: &Config,
    volume: &Volume,
    start: StartData<'_>,
    stop: &CancellationToken,
) -> Result<(), RunError> {
    let (listeners, mut opened) = (app::Listeners::open(config)?, unreplicated::open(config)?);
    let (at, incarnation) = (&config.addresses, opened.identity.server.incarnation);
    let ports =
        CopyPorts { resp: at.resp.port(), http: at.http.port(), peer: at.peer.port(), copy: 0 };
    let only =
        HostedCopy { incarnation, group: None, ports, wish: CopyWish::default(), state: None };
    let (api, orders) = HostApi::new(config);
    api.edit(|copies| drop(copies.insert(config.name.clone(), only)));
    opened.routes = api.routes();
    let mut is_discarded = false;
    app::serve(app::runtime()?, config, listeners, opened, start, async {
        let task = stop.run_until_cancelled(become_host(orders, volume)).await;
        is_discarded = task == Some(HostTask::Discard);
        // Wake pending long polls, which would otherwise delay the shutdown.
        api.state.send_modify(|state| state.generation += 1);
        io::Result::Ok(())
    })?;
    if is_discarded { volume.vacate() } else { Ok(()) }
}

/// Waits for an operation that switches to replicated mode, writes `host.json`, and returns it.
async fn become_host(mut orders: Orders, volume: &Volume) -> HostTask {
    loop {
        let (order, done) = orders.next().await;
        let stored = match (&order.task, order.seen) {
            (&HostTask::Found(group), Some((incarnation, _))) => {
                let own = (order.server, Entry { incarnation, group, is_founded: false });
                volume.work(|it| it.check_room().and_then(|()| it.store(&[own].into()))).await
            }
            (HostTask::Discard, Some(_)) => volume.work(|it| it.store(&[].into())).await,
            _ => Err(Refused::new(409, "not a host", "bootstrap its own shard's group first")),
        };
        let is_host = stored.is_ok();
        let _ = done.send(stored);
        if is_host {
            tracing::info!("switching to replicated mode");
            return order.task;
        }
    }
}
