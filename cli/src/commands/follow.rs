//! Shell. Polls a cluster and displays the progress of a change until it completes.

use std::time::Duration;

use rebalance::Status;
use shell::clock::{Clock, SystemClock};
use tokio::time::Instant;

use crate::cluster_api::{self, StatusResponse};
use crate::cluster_client::ClusterClient;
use crate::failure::Failure;
use crate::output::humanize;
use crate::output::reasons::{self, Reasons};
use crate::output::replica_report::ReplicaReporter;
use crate::output::terminal::{ProgressView, Terminal};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the cluster may be unreachable before the command fails.
const MAX_UNREACHABLE: Duration = Duration::from_secs(20);
/// How long the cluster may stay settled without the change before `diagnose` is asked why.
const START_TIMEOUT: Duration = Duration::from_secs(3);

/// Displays progress until the cluster has settled and `is_done` returns true.
///
/// # Errors
/// Fails if the cluster stays unreachable, or if it settles without completing the change and
/// `diagnose` returns an error message.
pub(crate) async fn follow(
    client: &ClusterClient,
    mut is_done: impl FnMut(&Status) -> bool,
    diagnose: impl Fn(&Status) -> Option<String>,
) -> Result<(), Failure> {
    let mut view = ProgressView::new(Terminal::new());
    let (mut reasons, mut replication) = (Reasons::default(), ReplicaReporter::default());
    let clock = SystemClock::new();
    // `settled_since` is set while the cluster has its desired shards and no replica change is in
    // progress, but `is_done` still returns false.
    let (mut settled_since, mut last_response) = (None, Instant::now());
    loop {
        let response = client.status("/status?count=false").await;
        let now = clock.monotonic();
        let StatusResponse { status, router, .. } = match response {
            Ok(response) => response,
            // Tolerate a restart of the router or the coordinator.
            Err(failure) if last_response.elapsed() < MAX_UNREACHABLE => {
                shell::retrying::report(last_response, failure);
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        last_response = Instant::now();
        view.show(&status);
        replication.observe(&status).iter().for_each(|line| view.eprintln(line));
        let (is_done, is_settled) = (is_done(&status), cluster_api::is_converged(&status));
        let mut replication = status.shards.iter().filter_map(|shard| shard.replication.as_ref());
        if !is_settled || replication.any(|replication| !replication.settled) {
            settled_since = None;
        } else if is_done {
            if let Some(text) = router.and_then(|one| humanize::write_pause(&one.write_pause)) {
                view.eprintln(&text);
            }
            return Ok(());
        } else if now.saturating_sub(*settled_since.get_or_insert(now)) >= START_TIMEOUT
            && let Some(message) = diagnose(&status)
        {
            return Err(Failure::other(message));
        }
        for reason in reasons.observe(now, &reasons::collect(&status)) {
            view.eprintln(&client.address_commands(&reason));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
