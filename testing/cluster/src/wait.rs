//! Shell. Polls conditions with a timeout.

use std::path::Path;
use std::time::Duration;

use anyhow::anyhow;
use stages::log_tail;
pub(crate) use testkit::Poll;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Like [`testkit::poll`], but an error includes the tail of the log.
pub(crate) fn until<T>(
    what: &str,
    timeout: Duration,
    log: Option<&Path>,
    poll: impl FnMut() -> anyhow::Result<Poll<T>>,
) -> anyhow::Result<T> {
    testkit::poll(&format!("waiting for {what}"), timeout, POLL_INTERVAL, poll)
        .map_err(|error| anyhow!("{error:#}{}", log_tail(log)))
}
