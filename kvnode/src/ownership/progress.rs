//! Shell. Tracks a handoff's progress and rate-limits the logging of its errors.

use std::time::Duration;

use handoff::Moved;
use tokio::time::Instant;

/// Minimum interval before the same error is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of distinct errors logged per interval.
const MAX_LOGGED: usize = 8;

/// The progress of one handoff, updated by its driver and reported in the shard's state.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub(crate) moved: Moved,
    /// Estimated total to move.
    pub(crate) total: Moved,
    pub(crate) error: Option<String>,
    /// Recently logged errors and their times.
    logged: Vec<(String, Instant)>,
}

impl Progress {
    /// Records an error and returns whether to log it. A handoff may fail and resume many times per
    /// second.
    pub(crate) fn record_error(&mut self, error: String, now: Instant) -> bool {
        self.error = Some(error.clone());
        self.logged.retain(|(_, since)| now.duration_since(*since) < LOG_INTERVAL);
        let is_known = self.logged.iter().any(|(logged, _)| *logged == error);
        let should_log = !is_known && self.logged.len() < MAX_LOGGED;
        if should_log {
            self.logged.push((error, now));
        }
        should_log
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_error_is_logged_once_a_minute() {
        let (mut progress, now) = (Progress::default(), Instant::now());
        let mut logs = |why: &str, now| progress.record_error(why.to_owned(), now);
        assert!(logs("no space", now));
        assert!(!logs("no space", now));
        assert!(logs("no connection", now));
        assert!(!logs("no space", now), "alternating errors are suppressed too");
        let later = now + LOG_INTERVAL;
        assert!(!logs("no connection", later - Duration::from_secs(1)));
        assert!(logs("no connection", later));
        assert_eq!(progress.error.as_deref(), Some("no connection"));
    }

    #[test]
    fn distinct_errors_per_minute_are_limited() {
        let (mut progress, now) = (Progress::default(), Instant::now());
        let mut logs = |n: usize, now| progress.record_error(n.to_string(), now);
        assert!((0..MAX_LOGGED).all(|n| logs(n, now)));
        assert!(!logs(MAX_LOGGED, now));
        assert!(logs(MAX_LOGGED, now + LOG_INTERVAL));
    }
}
