//! Shell. Polls for a condition.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::ensure;

/// How long a test waits for one condition or reply. Only a test that hangs should reach it.
pub const TIMEOUT: Duration = Duration::from_secs(60);
const MIN_INTERVAL: Duration = Duration::from_millis(1);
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
    let started = Instant::now();
    while !condition()? {
        let elapsed = started.elapsed();
        ensure!(elapsed < timeout, "timed out after {timeout:?} waiting until {what}");
        thread::sleep((elapsed / 10).clamp(MIN_INTERVAL, MAX_INTERVAL));
    }
    Ok(())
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
        assert!(late.unwrap_err().to_string().ends_with("waiting until it is ready"));
    }
}
