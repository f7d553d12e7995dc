//! Shell. Polls a cluster during a benchmark, to record when handoffs are in progress.

use std::cell::RefCell;
use std::time::Duration;

use shell::clock::{Clock, SystemClock};

use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::options::ClusterOptions;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of recorded changes. Later changes are left out of the timeline.
const MAX_CHANGES: usize = 100_000;
const PATH: &str = "/status?count=false";

/// Creates a client for the cluster to watch, and checks that the cluster responds.
pub(super) async fn connect(options: &ClusterOptions) -> Result<ClusterClient, Failure> {
    let client = ClusterClient::from_options(options)?;
    client.status(PATH).await?;
    Ok(client)
}

/// Records each change in the number of active handoffs. Does nothing if there is no cluster.
pub(super) async fn poll_handoffs(
    cluster: Option<&ClusterClient>,
    clock: SystemClock,
    samples: &RefCell<Vec<(Duration, u64)>>,
) -> ! {
    let Some(cluster) = cluster else { std::future::pending().await };
    let mut n_active_before = 0;
    loop {
        let requested_at = clock.monotonic();
        // Ignore errors, because the coordinator may be restarting.
        if let Ok(response) = cluster.status(PATH).await {
            let handoffs =
                response.status.rebalance.iter().flat_map(|rebalance| &rebalance.handoffs);
            let n_active = handoffs.filter(|handoff| !handoff.state.is_finished()).count() as u64;
            let mut samples = samples.borrow_mut();
            if n_active != n_active_before && samples.len() < MAX_CHANGES {
                // Date an increase at the request and a decrease at the response, so that the
                // timeline errs towards showing a handoff as active.
                samples.push((
                    if n_active > n_active_before { requested_at } else { clock.monotonic() },
                    n_active,
                ));
                n_active_before = n_active;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
