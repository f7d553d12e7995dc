//! Shell. A clock that excludes time during which its thread was suspended or starved of CPU, so
//! that a stall in the router does not make shards or commands appear to time out.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::Instant;

/// A longer gap between two readings is a stall, because a running thread reads the clock at least
/// every [`TICK_INTERVAL`].
const MAX_GAP: Duration = Duration::from_millis(500);
/// Maximum interval between clock readings on an idle thread.
pub(crate) const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// A per-thread clock. Its instants lag the system clock by the total stall time, so they can only
/// be compared with each other.
#[derive(Debug)]
pub(crate) struct StallClock {
    start: Instant,
    last_reading: Cell<Instant>,
    /// The time from `start` to `last_reading`.
    elapsed_micros: Cell<u64>,
    stalled: Cell<Duration>,
}

impl StallClock {
    pub(crate) fn start_at(now: Instant) -> Self {
        Self {
            start: now,
            last_reading: Cell::new(now),
            elapsed_micros: Cell::new(0),
            stalled: Cell::default(),
        }
    }

    /// Returns the current time. The first reading after a stall detects it, and all later readings
    /// exclude it too.
    pub(crate) fn now(&self) -> Instant {
        self.at(Instant::now())
    }

    /// The time of the latest reading in microseconds, including stalls, because clients wait
    /// through those too. Commands are timed with it, so a whole batch shares one reading.
    pub(crate) fn elapsed_micros(&self) -> u64 {
        self.elapsed_micros.get()
    }

    fn at(&self, now: Instant) -> Instant {
        let elapsed = now.saturating_duration_since(self.start);
        self.elapsed_micros.set(elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros()));
        let gap = now.saturating_duration_since(self.last_reading.replace(now));
        if gap > MAX_GAP {
            self.stalled.set(self.stalled.get() + gap.saturating_sub(TICK_INTERVAL));
        }
        now.checked_sub(self.stalled.get()).unwrap_or(now)
    }

    /// Converts an instant of this clock to the system clock, assuming no further stalls.
    pub(crate) fn to_system(&self, instant: Instant) -> Instant {
        instant + self.stalled.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: Duration = TICK_INTERVAL;

    #[test]
    fn time_advances_while_the_thread_runs() {
        let start = Instant::now();
        let clock = StallClock::start_at(start);
        for n in 1..=100 {
            assert_eq!(clock.at(start + STEP * n), start + STEP * n);
        }
        let at_limit = start + STEP * 100 + MAX_GAP;
        assert_eq!(clock.at(at_limit), at_limit);
    }

    #[test]
    fn stalls_are_excluded() {
        let start = Instant::now();
        let clock = StallClock::start_at(start);
        let before = clock.at(start + STEP);
        let pause = Duration::from_secs(12);
        let after = clock.at(start + STEP + pause);
        assert_eq!(after - before, STEP);
        assert_eq!(clock.elapsed_micros(), 12_100_000, "latency includes the stall");
        assert_eq!(clock.at(start + STEP + pause), after);
        assert_eq!(clock.at(start + STEP + pause + STEP), after + STEP);
        let again = clock.at(start + STEP + pause + STEP + pause);
        assert_eq!(again - before, STEP * 3);
    }

    #[test]
    fn deadlines_convert_to_system_time() {
        let start = Instant::now();
        let clock = StallClock::start_at(start);
        let system = start + Duration::from_secs(7);
        let instant = clock.at(system);
        assert_eq!(clock.to_system(instant), system);
    }
}
