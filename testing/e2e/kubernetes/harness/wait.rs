//! Shell. Waits until a condition holds, or checks that it keeps holding.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Context;
use testkit::Poll;

use super::settings::is_long;

/// The least that a condition is waited for, except in long runs, which also check promptness.
const MIN_LIMIT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often a condition that must keep holding is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Polls until `condition` succeeds, for `limit` or [`MIN_LIMIT`]. A timeout error includes
/// the condition's last error.
pub(crate) fn until<T>(
    what: &str,
    limit: Duration,
    mut condition: impl FnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let limit = if is_long() { limit } else { limit.max(MIN_LIMIT) };
    testkit::poll(what, limit, POLL_INTERVAL, || {
        Ok(condition().map_or_else(|error| Poll::Pending(format!("{error:#}")), Poll::Ready))
    })
}

/// Checks that a condition holds for the whole duration. This is the only way to observe that a
/// timer in the product does not fire.
pub(crate) fn throughout(
    what: &str,
    time: Duration,
    mut condition: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let started_at = Instant::now();
    while started_at.elapsed() < time {
        condition()
            .with_context(|| format!("{what}: violated after {:.1?}", started_at.elapsed()))?;
        thread::sleep(CHECK_INTERVAL);
    }
    Ok(())
}
