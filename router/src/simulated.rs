//! Shell. Runs a whole router on the single thread of a simulation.

use tokio::task::spawn_local;

use crate::app::{Components, Threads, assemble};
use crate::{Config, OptionValues, ThreadUse};

/// Runs a router until dropped, which simulates a crash. Must be called inside a `LocalSet`.
///
/// # Errors
/// Fails if the router cannot start or its control task fails.
pub async fn run(config: Config) -> anyhow::Result<()> {
    // A health check reads the memory usage of the real process, and a worker's load is real too.
    let options = OptionValues { thread_use: ThreadUse::Cycle, ..config.options };
    let config = Config { health_interval: None, options, ..config };
    let Components { drain, data, control, .. } = assemble(config, Threads::Dedicated)?;
    for data in data {
        spawn_local(data.serve());
    }
    let exit = control.run().await;
    drop(drain);
    exit
}
