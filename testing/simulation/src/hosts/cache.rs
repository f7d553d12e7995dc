//! Shell. A simulated client of the cache workload. On separate connections, it overfills a
//! database that evicts, lets hash fields expire, and replaces functions.

mod eviction;
mod field_ttls;
mod functions;

pub(super) use eviction::policies;

use super::database::wait_for_colocation;
use crate::shared::Shared;

/// Runs the workload and the final reads. Fails if it finds a violation.
pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    wait_for_colocation(shared).await?;
    tokio::try_join!(
        eviction::run(shared, number),
        field_ttls::run(shared, number),
        functions::run(shared, number)
    )?;
    Ok(())
}
