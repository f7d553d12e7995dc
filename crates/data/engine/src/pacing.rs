//! Pure. Slows writes down gradually as flushes or compactions fall behind, so that many commits
//! wait briefly instead of one waiting for a whole compaction.

use std::time::Duration;

/// The number of level 0 runs from which writes are paced. Flushes stall at 30.
const PACED_L0_RUNS: usize = 20;
/// The write rate at that point, in bytes per second.
const FIRST_RATE: f64 = 256.0 * 1024.0 * 1024.0;
/// Each further run divides the rate by this factor, for at most [`MAX_STEPS`] runs.
const SLOWDOWN_PER_RUN: f64 = 1.45;
const MAX_STEPS: usize = 10;
/// Limits how long one commit is delayed.
const MAX_DELAY: Duration = Duration::from_millis(50);
/// Shorter delays are left to accumulate, because a sleep is not that precise.
const MIN_DELAY: Duration = Duration::from_millis(1);

/// The work that the background threads have yet to do.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Backlog {
    pub(super) n_l0_runs: usize,
    /// The number of memtables that are being flushed or waiting for it.
    pub(super) n_immutable: usize,
    /// How long the last flush took.
    pub(super) flush_time: Duration,
}

impl Backlog {
    /// Returns how long writes must at least take to fill a memtable.
    pub(super) fn min_fill_time(self, memtable_bytes: u64) -> Duration {
        let for_compaction = self.n_l0_runs.checked_sub(PACED_L0_RUNS).map_or(0.0, |n_steps| {
            memtable_bytes as f64 / FIRST_RATE
                * SLOWDOWN_PER_RUN.powi(n_steps.min(MAX_STEPS) as i32)
        });
        // Writes match the flusher with two memtables queued, and fall behind it with more.
        let for_flushes = self.flush_time.mul_f64(self.n_immutable.saturating_sub(1) as f64);
        Duration::from_secs_f64(for_compaction).max(for_flushes)
    }
}

/// Returns how long the next commit must wait, if the active memtable has been filled to
/// `filled_share` within `age`.
pub(super) fn delay(min_fill_time: Duration, filled_share: f64, age: Duration) -> Option<Duration> {
    let delay = min_fill_time.mul_f64(filled_share.min(1.0)).saturating_sub(age);
    (delay >= MIN_DELAY).then(|| delay.min(MAX_DELAY))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMTABLE_BYTES: u64 = 16 << 20;

    #[test]
    fn the_pace_slows_with_the_backlog_and_has_a_floor() {
        let flush_time = Duration::from_millis(40);
        let fill_ms = |n_l0_runs, n_immutable| {
            Backlog { n_l0_runs, n_immutable, flush_time }.min_fill_time(MEMTABLE_BYTES).as_millis()
        };
        assert_eq!([0, 1, 2, 3, 4].map(|n| fill_ms(PACED_L0_RUNS - 1, n)), [0, 0, 40, 80, 120]);
        assert_eq!([20, 25, 30, 200].map(|n| fill_ms(n, 0)), [62, 400, 2_567, 2_567]);
    }

    #[test]
    fn only_writes_that_are_ahead_of_the_pace_wait_and_never_for_long() {
        let delay_at = |ms| delay(Duration::from_secs(1), 0.5, Duration::from_millis(ms));
        let expected = [Some(MAX_DELAY), Some(Duration::from_millis(10)), None];
        assert_eq!([0, 490, 500].map(delay_at), expected);
    }
}
