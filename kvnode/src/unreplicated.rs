//! Shell. Runs an unreplicated shard: one process with one data directory.

use std::path::Path;
use std::sync::Arc;

use shell::clock::SystemClock;

use crate::app::{Listeners, runtime, serve};
use crate::config::Config;
use crate::control::{self, OpenedVolume};
use crate::replication::convert_to_unreplicated;
use crate::run_error::RunError;
use crate::server::DataServer;
use crate::volumes;

/// Runs the shard until the process receives a shutdown signal. Blocks this thread.
#[inline]
pub(crate) fn run(config: &Config) -> Result<(), RunError> {
    let (exit_with_stdin, listeners) = (config.exit_with_stdin, Listeners::open(config)?);
    serve(runtime()?, config, listeners, open(config)?, DataServer::start, async move {
        let reason = shell::signal::shutdown(exit_with_stdin).await?;
        tracing::info!(?reason, "stopping");
        Ok(())
    })
}

/// Locks and opens the data directory.
pub(crate) fn open(config: &Config) -> Result<OpenedVolume, RunError> {
    let lock = control::lock(config)?;
    convert_to_unreplicated(config)?;
    let open_store = |dir: &Path| volumes::open_store(dir, config.store);
    control::open_parts(config, lock, Arc::new(SystemClock::new()), open_store)
}
