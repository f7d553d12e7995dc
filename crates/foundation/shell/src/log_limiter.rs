//! Shell. Rate limiting for log messages about frequent events.

use std::time::Duration;

use tokio::time::Instant;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(10);

/// Counts the occurrences of an event and decides which of them to log.
#[derive(Debug)]
pub struct LogLimiter {
    interval: Duration,
    logged_at: Option<Instant>,
    n_unlogged: u64,
}

impl Default for LogLimiter {
    fn default() -> Self {
        Self::new(DEFAULT_INTERVAL)
    }
}

impl LogLimiter {
    /// Creates a limiter with this minimum interval between messages.
    pub const fn new(interval: Duration) -> Self {
        Self { interval, logged_at: None, n_unlogged: 0 }
    }

    /// Records an occurrence. If it should be logged, returns the count since the last message.
    pub fn record(&mut self) -> Option<u64> {
        self.record_at(Instant::now())
    }

    fn record_at(&mut self, now: Instant) -> Option<u64> {
        self.n_unlogged += 1;
        if self.logged_at.is_some_and(|logged_at| now < logged_at + self.interval) {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.n_unlogged))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_events_are_logged_once_per_interval() {
        let (mut limiter, start) = (LogLimiter::default(), Instant::now());
        assert_eq!(limiter.record_at(start), Some(1));
        assert_eq!([(); 3].map(|()| limiter.record_at(start)), [None; 3]);
        assert_eq!(limiter.record_at(start + DEFAULT_INTERVAL), Some(4));
        assert_eq!(limiter.record_at(start + DEFAULT_INTERVAL), None);
    }
}
