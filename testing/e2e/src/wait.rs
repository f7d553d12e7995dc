//! Shell. Polls for a condition, so that tests need no fixed sleeps.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::bail;

const MAX_INTERVAL: Duration = Duration::from_millis(50);

/// Polls `condition` until it returns `Ok`, and returns that value.
///
/// # Errors
/// Fails after `limit`, with the last `Err` that `condition` returned.
pub async fn until<T, E: Debug>(
    what: &str,
    limit: Duration,
    condition: impl AsyncFnMut() -> Result<T, E>,
) -> anyhow::Result<T> {
    poll(what, limit, MAX_INTERVAL, condition).await
}

/// Like [`until`]. The interval grows with the time spent, up to `max_interval`.
///
/// # Errors
/// See [`until`].
pub async fn poll<T, E: Debug>(
    what: &str,
    limit: Duration,
    max_interval: Duration,
    mut condition: impl AsyncFnMut() -> Result<T, E>,
) -> anyhow::Result<T> {
    let started = Instant::now();
    loop {
        match condition().await {
            Ok(result) => return Ok(result),
            Err(seen) if started.elapsed() >= limit => {
                bail!("{what}: timed out after {limit:?}; last seen: {seen:?}")
            }
            Err(_) => {
                let interval = (started.elapsed() / 10).clamp(max_interval / 25, max_interval);
                tokio::time::sleep(interval).await;
            }
        }
    }
}
