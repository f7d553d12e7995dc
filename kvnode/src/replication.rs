//! Shell. Runs one replica of a replicated shard. Each replica is a separate process; the leader
//! runs the whole shard, while followers only store and apply the Raft log.
//!
//! A leader that steps down re-executes its binary to become a follower again, which discards all
//! uncommitted state in memory (docs/adr/0015-raft-library.md).

mod address_file;
mod compression;
mod convert;
mod keepalive;
mod lifecycle;
mod links;
mod offline;
mod peers;
mod raft_loop;
mod send_queue;
#[cfg(feature = "simulation")]
pub(crate) mod simulated;
mod snapshot;
mod status;
mod storage;
mod succession;
mod survey;
mod wire;

use std::os::unix::process::CommandExt as _;

use engine::fatal;
use shell::exit;
use shell::signal::Shutdown;
use store::StoreError;
use tokio::sync::mpsc::UnboundedReceiver;

use crate::app;
use crate::config::{Config, ReplicaConfig};
use crate::run_error::RunError;
#[cfg(feature = "testing")]
pub(crate) use compression::fuzz as fuzz_frame;
#[cfg(feature = "simulation")]
pub use lifecycle::Exit;
use lifecycle::{Handle, Replica, Standby};
use links::Event;
pub(crate) use offline::convert_to_unreplicated;
pub use offline::{bootstrap_group, discard_replica};
pub(crate) use survey::{Condition, Survey};

/// Runs the replica. Returns only on error; otherwise the process exits or re-executes itself.
#[inline]
pub(crate) fn run(config: &Config, replication: &ReplicaConfig) -> Result<!, RunError> {
    let (handle, inbox) = Handle::new();
    stop_on_signal(config, handle.clone())?;
    let standby = start_raft_loop(config, replication, &handle, inbox)?;

    let runtime = app::runtime()?;
    let (listeners, opened) = runtime.block_on(standby.elected(config))?.open(config)?;
    let start = |data| handle.watch_drain(data).start();
    app::serve(runtime, config, listeners, opened, start, handle.drain_requested())?;
    loop {
        std::thread::park();
    }
}

/// Opens the replica, and runs it on a thread of its own. Every write passes through that loop, so
/// this must be neither generic nor `#[inline]` (ADR 59).
fn start_raft_loop(
    config: &Config,
    replication: &ReplicaConfig,
    handle: &Handle,
    inbox: UnboundedReceiver<Event>,
) -> Result<Standby, RunError> {
    let runtime = app::runtime()?;
    let (mut replica, standby) = {
        let _context = runtime.enter();
        Replica::open(config, replication, handle.clone(), inbox)?
    };
    app::spawn_thread_with("replica", runtime, async move {
        match replica.run().await {
            Ok(exit) => end_process(exit),
            Err(error) => fatal(&error.downcast().unwrap_or_else(StoreError::Io)),
        }
    })?;
    Ok(standby)
}

/// Handles signals on a thread that never blocks on I/O, so the process exits even if the disk
/// hangs.
fn stop_on_signal(config: &Config, handle: Handle) -> Result<(), RunError> {
    let runtime = app::runtime()?;
    let signals = runtime.block_on(async { Shutdown::listen(config.exit_with_stdin) });
    let mut signals = signals.map_err(RunError::Start)?;
    let drain_wait = config.drain_wait;
    app::spawn_thread_with("signals", runtime, async move {
        let reason = signals.recv().await;
        let overdue = handle.stop(drain_wait);
        tracing::info!(?reason, "stopping");
        end_process(overdue.await)
    })
}

fn end_process(exit: lifecycle::Exit) -> ! {
    match exit.code() {
        Some(code) => std::process::exit(code.into()),
        None => reexec(),
    }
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
