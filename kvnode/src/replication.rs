//! Shell. Runs one replica of a replicated shard. Each replica is a separate process; the leader
//! runs the whole shard, while followers only store and apply the Raft log.
//!
//! A leader that steps down re-executes its binary to become a follower again, which discards all
//! uncommitted state in memory (docs/adr/0017-one-process-per-replica.md).

mod address_file;
mod convert;
mod keepalive;
mod links;
mod offline;
mod peers;
mod raft_loop;
mod send_queue;
mod snapshot;
mod status;
mod storage;
mod succession;
mod survey;
mod wire;

use std::convert::Infallible;
use std::os::unix::process::CommandExt as _;
use std::sync::Arc;
use std::time::Duration;

use engine::{exit_on_failure, fatal};
use net::StreamListener;
use shell::clock::SystemClock;
use shell::exit;
use shell::signal::Shutdown;
use store::{OpenError, Store, StoreError};
use tokio::sync::mpsc;

use crate::admin::ReplicaApi;
use crate::config::{Config, ReplicaConfig};
use crate::control::STORE_DIR;
use crate::run_error::RunError;
use crate::server::DataServer;
use crate::{admin, app, control, volumes};
use links::{Event, Links};
pub(crate) use offline::convert_to_unreplicated;
pub use offline::{bootstrap_group, discard_replica};
use raft_loop::{RaftLoop, ShutdownTokens};
use storage::ReplicaStorage;
pub(crate) use survey::{Condition, Survey};
#[cfg(feature = "testing")]
pub(crate) use wire::fuzz as fuzz_frame;

/// Runs the replica. Returns only on error; otherwise the process exits or re-executes itself.
pub(crate) fn run(config: &Config, replication: &ReplicaConfig) -> Result<Infallible, RunError> {
    let (shutdown, (events, inbox)) = (ShutdownTokens::default(), mpsc::unbounded_channel());
    stop_on_signal(config, shutdown.clone(), events.clone())?;
    let lock = control::lock(config)?;
    let dir = config.data_dir.join(STORE_DIR);
    let volume = volumes::at(&dir);
    let disk = ReplicaStorage::open_or_create(
        Arc::clone(&volume),
        &replication.assignment,
        config.store,
        &exit_on_failure(&dir),
    )
    .map_err(|error| match error {
        OpenError::Corrupt { .. } => RunError::DamagedReplica(error),
        _ => RunError::Open(error),
    })?;
    let listener = app::listen(replication.address, "replication", "--copy")?;
    let http = app::listen(config.addresses.http, "HTTP", "--http")?;
    let api = ReplicaApi::new(address_file::load(&*volume));
    api.state.send_modify(|state| state.process_id = Some(std::process::id()));
    let links = Arc::new(Links::new(config, replication, &disk, events.clone()));
    let raft_loop = RaftLoop::start(
        disk,
        replication,
        Arc::clone(&links),
        inbox,
        api.clone(),
        shutdown.clone(),
    );
    let mut raft_loop = raft_loop.map_err(|error| RunError::ended("replica", &error))?;
    let (engine, runtime, stop) = (raft_loop.engine(), app::runtime()?, shutdown.stop.clone());
    let listener = runtime.block_on(async { StreamListener::from_std(listener) });
    runtime.spawn(links.listen(listener.map_err(RunError::Start)?));
    runtime.spawn(address_file::persist_changes(volume, api.membership.subscribe()));
    // The Raft loop is never dropped, because the shard would treat that as a disk failure.
    app::spawn_thread_with("replica", runtime, async move {
        match raft_loop.run().await {
            Ok(()) if stop.is_cancelled() => std::process::exit(exit::OK.into()),
            // Tell the host, because the next process would not know about the damage.
            Ok(()) if raft_loop.should_be_rebuilt => std::process::exit(exit::DAMAGED.into()),
            Ok(()) => reexec(),
            Err(error) => fatal(&error.downcast().unwrap_or_else(StoreError::Io)),
        }
    })?;

    let runtime = app::runtime()?;
    // Serves the admin API as a follower, until this replica becomes the leader.
    let following = admin::serve_follower(http, api.clone(), &config.access);
    runtime.block_on(following).map_err(RunError::Start)?;
    let listeners = app::Listeners::open(config)?;
    let mut opened =
        control::open_parts(config, Arc::clone(&lock), Arc::new(SystemClock::new()), |dir| {
            Store::with_engine(engine, config.store, exit_on_failure(dir))
                .map_err(|source| OpenError::Io { path: dir.to_owned(), source })
        })?;
    (opened.routes, opened.replica) = (api.routes(), Some(api));
    // Do not wait for handoffs: the next leader resumes them, as after a restart.
    let on_drained = Box::new(move || drop(events.send(Event::Drained)));
    let start = |data| DataServer { on_drained, ..data }.start();
    app::serve(runtime, config, listeners, opened, start, async {
        shutdown.drain.cancelled().await;
        Ok(())
    })?;
    loop {
        std::thread::park();
    }
}

/// Handles signals on a thread that never blocks on I/O, so the process exits even if the disk
/// hangs.
fn stop_on_signal(
    config: &Config,
    shutdown: ShutdownTokens,
    events: mpsc::UnboundedSender<Event>,
) -> Result<(), RunError> {
    const EXIT_GRACE: Duration = Duration::from_secs(4);
    let (runtime, limit) = (app::runtime()?, config.drain_wait + EXIT_GRACE);
    let signals = runtime.block_on(async { Shutdown::listen(config.exit_with_stdin) });
    let mut signals = signals.map_err(RunError::Start)?;
    app::spawn_thread_with("signals", runtime, async move {
        let reason = signals.recv().await;
        shutdown.stop.cancel();
        let _ = events.send(Event::Stop);
        tracing::info!(?reason, "stopping");
        tokio::time::sleep(limit).await;
        std::process::exit(exit::FAILURE.into())
    })
}

/// Re-executes the binary, discarding all state in memory. The supervisor sees no exit.
fn reexec() -> ! {
    let arguments = std::env::args_os().skip(1);
    let program = shell::program::command();
    let error = program.map_or_else(|error| error, |mut it| it.args(arguments).exec());
    tracing::error!(%error, "cannot re-execute the replica; exiting");
    std::process::exit(exit::FAILURE.into())
}

#[cfg(test)]
mod tests;
