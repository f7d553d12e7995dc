//! Shell. Polls conditions with a timeout.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::bail;
use stages::log_tail;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of one poll.
pub(crate) enum Poll<T> {
    Ready(T),
    /// The condition does not hold yet, for the given reason.
    Pending(String),
}

impl Poll<()> {
    pub(crate) fn ready_if(condition: bool, otherwise: &str) -> Self {
        if condition { Self::Ready(()) } else { Self::Pending(otherwise.to_owned()) }
    }
}

/// Polls until the condition holds. A timeout error includes the last reason and the tail of the
/// log. An error from the poll itself aborts the wait.
pub(crate) fn until<T>(
    what: &str,
    timeout: Duration,
    log: Option<&Path>,
    mut poll: impl FnMut() -> anyhow::Result<Poll<T>>,
) -> anyhow::Result<T> {
    let started_at = Instant::now();
    loop {
        let why = match poll()? {
            Poll::Ready(found) => return Ok(found),
            Poll::Pending(why) => why,
        };
        if started_at.elapsed() > timeout {
            bail!(
                "timed out after {} s waiting for {what}: {why}{}",
                timeout.as_secs(),
                log_tail(log)
            );
        }
        sleep(POLL_INTERVAL);
    }
}
