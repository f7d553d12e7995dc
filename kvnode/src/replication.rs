//! Shell. Runs one replica of a replicated shard. Each replica is a separate process; the leader
//! runs the whole shard, while followers only store and apply the Raft log.
//!
//! A leader that steps down re-executes its binary to become a follower again, which discards all
//! uncommitted state in memory (docs/adr/0017-one-process-per-replica.md).

mod alone;
mod fill;
mod links;
mod member;
mod offline;
mod peers;
mod roster_file;
mod status;
mod storage;
mod wire;

use std::convert::Infallible;
use std::os::unix::process::CommandExt as _;
use std::sync::Arc;
use std::time::Duration;

use engine::{ends_process, fatal};
use net::StreamListener;
use shell::clock::SystemClock;
use shell::exit;
use shell::signal::Shutdown;
use store::{OpenError, Store, StoreError};
use tokio::sync::mpsc;

use crate::admin::CopyApi;
use crate::config::{Config, CopiesConfig};
use crate::control::STORE_DIR;
use crate::run_error::RunError;
use crate::server::DataServer;
use crate::{admin, app, control};
use links::{Event, Links};
use member::{Ending, Member};
pub(crate) use offline::convert_to_unreplicated;
pub use offline::{discard_copy, found_group};
use storage::CopyDisk;
pub(crate) use wire::fuzz as fuzz_frame;

/// Runs the replica. Returns only on error; otherwise the process exits or re-executes itself.
pub(crate) fn run(config: &Config, copies: &CopiesConfig) -> Result<Infallible, RunError> {
    let (ending, (events, inbox)) = (Ending::default(), mpsc::unbounded_channel());
    stop_on_signal(config, ending.clone(), events.clone())?;
    let lock = control::lock(config)?;
    let dir = config.data_dir.join(STORE_DIR);
    let disk = CopyDisk::join(&dir, &copies.seat, config.store, &ends_process(&dir))?;
    let listener = app::listen(copies.address, "replication", "--copy")?;
    let http = app::listen(config.addresses.http, "HTTP", "--http")?;
    let api = CopyApi::new(roster_file::load(&dir));
    let links = Arc::new(Links::new(config, copies, &disk, events.clone()));
    let member =
        Member::start(disk, copies, Arc::clone(&links), inbox, api.clone(), ending.clone());
    let mut member = member.map_err(|error| RunError::ended("replica", &error))?;
    let (engine, runtime, stop) = (member.engine(), app::runtime()?, ending.stop.clone());
    let listener = runtime.block_on(async { StreamListener::from_std(listener) });
    runtime.spawn(links.listen(listener.map_err(RunError::Start)?));
    runtime.spawn(roster_file::keep(dir, api.roster.subscribe()));
    // The Raft loop is never dropped, because the shard would treat that as a disk failure.
    app::on_own_thread("replica", runtime, async move {
        match member.run().await {
            Ok(()) if stop.is_cancelled() => std::process::exit(exit::OK.into()),
            Ok(()) => begin_again(),
            Err(error) => fatal(&error.downcast().unwrap_or_else(StoreError::Io)),
        }
    })?;

    let runtime = app::runtime()?;
    let following = admin::serve_follower(http, api.clone(), config.access.token.clone());
    runtime.block_on(following).map_err(RunError::Start)?;
    let listeners = app::Listeners::open(config)?;
    let mut opened =
        control::open_parts(config, Arc::clone(&lock), Arc::new(SystemClock::new()), |dir| {
            Store::with_engine(engine, config.store, ends_process(dir))
                .map_err(|source| OpenError::Io { path: dir.to_owned(), source })
        })?;
    (opened.routes, opened.copy) = (api.routes(), Some(api));
    // Do not wait for handoffs: the next leader resumes them, as after a restart.
    let on_drained = Box::new(move || drop(events.send(Event::Drained)));
    let start = |data| DataServer { on_drained, ..data }.start();
    app::serve(runtime, config, listeners, opened, start, async {
        ending.drain.cancelled().await;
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
    ending: Ending,
    events: mpsc::UnboundedSender<Event>,
) -> Result<(), RunError> {
    const AFTER_DRAIN: Duration = Duration::from_secs(4);
    let (runtime, limit) = (app::runtime()?, config.drain_wait + AFTER_DRAIN);
    let signals = runtime.block_on(async { Shutdown::listen(config.exit_with_stdin) });
    let mut signals = signals.map_err(RunError::Start)?;
    app::on_own_thread("signals", runtime, async move {
        let reason = signals.asked().await;
        ending.stop.cancel();
        let _ = events.send(Event::Stop);
        tracing::info!(?reason, "stopping");
        tokio::time::sleep(limit).await;
        std::process::exit(exit::FAILURE.into())
    })
}

/// Re-executes the binary, discarding all state in memory. The supervisor sees no exit.
fn begin_again() -> ! {
    let arguments = std::env::args_os().skip(1);
    let program = shell::program::command();
    let error = program.map_or_else(|error| error, |mut it| it.args(arguments).exec());
    tracing::error!(%error, "cannot re-execute the replica; exiting");
    std::process::exit(exit::FAILURE.into())
}
