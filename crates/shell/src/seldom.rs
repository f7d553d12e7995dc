//! Shell. Rate limiting for log messages about frequent events.

use std::time::Duration;

use tokio::time::Instant;

const TELL_EVERY: Duration = Duration::from_secs(10);

/// Counts the occurrences of an event and decides which of them to log.
#[derive(Debug)]
pub struct Seldom {
    pause: Duration,
    told: Option<Instant>,
    times: u64,
}

impl Default for Seldom {
    fn default() -> Self {
        Self::new(TELL_EVERY)
    }
}

impl Seldom {
    /// Creates a limiter with this minimum interval between messages.
    pub const fn new(pause: Duration) -> Self {
        Self { pause, told: None, times: 0 }
    }

    /// Records an occurrence. If it should be logged, returns the count since the last message.
    pub fn tell(&mut self) -> Option<u64> {
        self.tell_at(Instant::now())
    }

    fn tell_at(&mut self, now: Instant) -> Option<u64> {
        self.times += 1;
        if self.told.is_some_and(|told| now < told + self.pause) {
            return None;
        }
        self.told = Some(now);
        Some(std::mem::take(&mut self.times))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_events_are_logged_once_per_interval() {
        let (mut seldom, start) = (Seldom::default(), Instant::now());
        assert_eq!(seldom.tell_at(start), Some(1));
        assert_eq!([(); 3].map(|()| seldom.tell_at(start)), [None; 3]);
        assert_eq!(seldom.tell_at(start + TELL_EVERY), Some(4));
        assert_eq!(seldom.tell_at(start + TELL_EVERY), None);
    }
}
