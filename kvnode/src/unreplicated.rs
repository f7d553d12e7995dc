//! Shell. Runs an unreplicated shard: one process with one data directory.

use std::io;
use std::path::Path;
use std::sync::Arc;

use shell::clock::SystemClock;
use store::Store;
use tokio_util::task::LocalPoolHandle;

use crate::app::{Listeners, runtime, serve};
use crate::config::Config;
use crate::control::{self, Opened};
use crate::replication::convert_to_unreplicated;
use crate::run_error::RunError;
use crate::server::{DataEnd, DataServer};

/// Runs a node until a signal says stop. Blocks this thread.
pub(crate) fn run(config: &Config) -> Result<(), RunError> {
    let with_stdin = config.exit_with_stdin;
    run_with(config, Listeners::open(config)?, DataServer::start, async move {
        let reason = shell::signal::shutdown(with_stdin).await?;
        tracing::info!(?reason, "stopping");
        Ok(())
    })
}

/// Runs a node until `stop` says so, with its connections and commands on one of these threads,
/// which other servers and routers of this process may share. Blocks this thread.
///
/// # Errors
/// As [`run`]; and where `stop` fails.
pub fn run_beside_others(
    config: &Config,
    listeners: Listeners,
    threads: &LocalPoolHandle,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    run_with(config, listeners, |data| Ok(data.start_on(threads)), stop)
}

fn run_with(
    config: &Config,
    listeners: Listeners,
    start: impl FnOnce(DataServer) -> io::Result<DataEnd>,
    stop: impl Future<Output = io::Result<()>>,
) -> Result<(), RunError> {
    serve(runtime()?, config, listeners, open(config)?, start, stop)
}

/// Locks and opens the data directory.
pub(crate) fn open(config: &Config) -> Result<Opened, RunError> {
    let lock = control::lock(config)?;
    convert_to_unreplicated(config)?;
    let open_store = |dir: &Path| Store::open(dir, config.store);
    control::open_parts(config, lock, Arc::new(SystemClock::new()), open_store)
}
