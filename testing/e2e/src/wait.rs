//! Shell. Polls for a condition, so that tests need no fixed sleeps.

use std::fmt::Debug;
use std::time::{Duration, Instant};

use anyhow::bail;

/// The shortest and longest poll interval. The interval grows with the time already spent.
const POLL_INTERVAL: [Duration; 2] = [Duration::from_millis(2), Duration::from_millis(50)];

/// Polls `condition` until it returns `Ok`, and returns that value.
///
/// # Errors
/// Fails after `limit`, with the last `Err` that `condition` returned.
pub async fn until<T, E: Debug>(
    what: &str,
    limit: Duration,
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
                let [min, max] = POLL_INTERVAL;
                tokio::time::sleep((started.elapsed() / 10).clamp(min, max)).await;
            }
        }
    }
}
