//! Shell. Polls a cluster during a benchmark, to record when handoffs are in progress.

use std::cell::RefCell;
use std::convert::Infallible;
use std::path::Path;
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
pub(super) async fn connect(url: &str, password: Option<&Path>) -> Result<ClusterClient, Failure> {
    let password_file = password.map(Path::to_path_buf);
    let client =
        ClusterClient::from_options(&ClusterOptions { url: url.to_owned(), password_file })?;
    client.status(PATH).await?;
    Ok(client)
}

/// Records each change in the number of active handoffs. Does nothing if there is no cluster.
pub(super) async fn poll_handoffs(
    cluster: Option<&ClusterClient>,
    clock: SystemClock,
    seen: &RefCell<Vec<(Duration, u64)>>,
) -> Infallible {
    let Some(cluster) = cluster else { return std::future::pending().await };
    let mut before = 0;
    loop {
        let requested_at = clock.monotonic();
        // Ignore errors, because the coordinator may be restarting.
        if let Ok(response) = cluster.status(PATH).await {
            let handoffs =
                response.status.rebalance.iter().flat_map(|rebalance| &rebalance.handoffs);
            let now = handoffs.filter(|handoff| !handoff.state.is_finished()).count() as u64;
            let mut seen = seen.borrow_mut();
            if now != before && seen.len() < MAX_CHANGES {
                // The change happened during the request. Pick the time that widens the span.
                seen.push((if now > before { requested_at } else { clock.monotonic() }, now));
                before = now;
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
