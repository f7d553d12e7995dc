//! Shell. Polls a cluster and displays the progress of a change until it completes.

use std::time::Duration;

use rebalance::Status;
use shell::clock::{Clock, SystemClock};

use crate::bars::{Console, ProgressView};
use crate::cluster_api::{self, WholeStatus};
use crate::cluster_client::ClusterClient;
use crate::copy_news::CopyNews;
use crate::failure::Failure;
use crate::figures;
use crate::reasons::{self, Reasons};

const POLL_EVERY: Duration = Duration::from_millis(250);
/// How long the cluster may be unreachable before the command fails.
const MAX_ABSENCE: Duration = Duration::from_secs(20);
/// An accepted change is expected to start within this time.
const REST: Duration = Duration::from_secs(3);

/// Displays progress until the cluster has settled and `is_done` returns true.
///
/// # Errors
/// Fails if the cluster stays unreachable, or if it settles without completing the change and the
/// second callback returns an error message.
pub(crate) async fn follow(
    client: &ClusterClient,
    mut is_done: impl FnMut(&Status) -> bool,
    other: impl Fn(&Status) -> Option<String>,
) -> Result<(), Failure> {
    let mut view = ProgressView::new(Console::new());
    let (mut reasons, mut copies) = (Reasons::default(), CopyNews::default());
    let clock = SystemClock::new();
    let (mut resting_since, mut last_answer) = (None, clock.monotonic());
    loop {
        let answer = client.status("/status?count=false").await;
        let now = clock.monotonic();
        let WholeStatus { status, router, .. } = match answer {
            Ok(whole) => whole,
            // Tolerate a restart of the router or the coordinator.
            Err(_) if now.saturating_sub(last_answer) < MAX_ABSENCE => {
                tokio::time::sleep(POLL_EVERY).await;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        last_answer = now;
        view.show(&status);
        copies.observe(&status).iter().for_each(|news| view.say(news));
        let (is_done, is_settled) = (is_done(&status), cluster_api::is_settled(&status));
        let mut copies = status.servers.iter().filter_map(|server| server.copies.as_ref());
        if !is_settled || copies.any(|copies| !copies.settled) {
            resting_since = None;
        } else if is_done {
            if let Some(text) = router.and_then(|one| figures::write_pause(&one.write_pause)) {
                view.say(&text);
            }
            return Ok(());
        } else if now.saturating_sub(*resting_since.get_or_insert(now)) >= REST
            && let Some(problem) = other(&status)
        {
            return Err(Failure::other(problem));
        }
        for reason in reasons.observe(now, &reasons::of(&status, client.url())) {
            view.say(&reason);
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}
