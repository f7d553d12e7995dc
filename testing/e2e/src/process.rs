//! Shell. Extends [`testkit::process`] with asynchronous waiting.

use testkit::TIMEOUT;
pub use testkit::process::*;

use crate::wait;

/// Waits until all of `processes` have exited.
///
/// # Errors
/// Fails on a timeout.
pub async fn wait_gone(processes: &[Process]) -> anyhow::Result<()> {
    wait::until("the cluster's processes exit", TIMEOUT, async || {
        let alive: Vec<u32> = processes.iter().filter(|p| p.is_alive()).map(|p| p.id).collect();
        if alive.is_empty() { Ok(()) } else { Err(alive) }
    })
    .await
}
