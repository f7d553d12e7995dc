//! Shell. Polls for a condition.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::bail;

/// How long a test waits for one condition or reply. Only a test that hangs should reach it.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const MAX_INTERVAL: Duration = Duration::from_millis(10);

/// Polls until the condition holds. `what` describes it, as in "the router is ready".
///
/// # Panics
/// Panics after [`TIMEOUT`].
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    try_until(what, TIMEOUT, || Ok(condition())).expect("the test cannot continue");
}

/// Polls until the condition holds.
///
/// # Errors
/// Fails after `timeout`, or as soon as the condition returns an error.
pub fn try_until(
    what: &str,
    timeout: Duration,
    mut condition: impl FnMut() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    poll(what, timeout, MAX_INTERVAL, || Ok(Poll::ready_if(condition()?, "false")))
}

/// The result of checking a condition once.
#[derive(Debug)]
pub enum Poll<T> {
    /// The condition holds.
    Ready(T),
    /// The condition does not hold yet, for the given reason.
    Pending(String),
}

impl Poll<()> {
    /// Is ready if `condition` is true, and otherwise pending for this `reason`.
    pub fn ready_if(condition: bool, reason: &str) -> Self {
        if condition { Self::Ready(()) } else { Self::Pending(reason.to_owned()) }
    }
}

/// Polls until `check` is ready. The interval grows with the time spent, up to `max_interval`.
///
/// # Errors
/// Fails after `timeout` with the last reason, or as soon as `check` returns an error.
pub fn poll<T>(
    what: &str,
    timeout: Duration,
    max_interval: Duration,
    mut check: impl FnMut() -> anyhow::Result<Poll<T>>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match check()? {
            Poll::Ready(value) => return Ok(value),
            Poll::Pending(seen) if started.elapsed() >= timeout => {
                bail!("{what}: timed out after {timeout:?}; last seen: {seen}")
            }
            Poll::Pending(_) => {
                thread::sleep((started.elapsed() / 10).clamp(max_interval / 10, max_interval));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn polling_ends_with_success_an_error_or_the_timeout() {
        let mut results = [false, false, true, false].into_iter();
        until("the third poll", || results.next().unwrap());
        assert_eq!(results.len(), 1);
        let failed = try_until("it is ready", TIMEOUT, || anyhow::bail!("it has exited"));
        assert_eq!(failed.unwrap_err().to_string(), "it has exited");
        let late = try_until("it is ready", Duration::ZERO, || Ok(false));
        assert!(late.unwrap_err().to_string().starts_with("it is ready: timed out"));
    }
}
