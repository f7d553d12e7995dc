//! Pure. Slows writes down gradually as flushes or compactions fall behind, so that many commits
//! wait briefly instead of one waiting for a whole compaction.

use std::time::Duration;

/// The number of level 0 runs from which writes are paced. Flushes stall at 30.
const PACED_L0_RUNS: usize = 20;
/// The write rate at that point, in bytes per second, unless compactions are slow.
const FIRST_RATE: f64 = 256.0 * 1024.0 * 1024.0;
/// At that point, at most this many memtables are filled in the time of one compaction.
const MEMTABLES_PER_COMPACTION: f64 = 16.0;
/// Each further run, and each memtable that waits to become one, divides the rate by this factor.
/// The [`MAX_STEPS`] steps to a stall then take as long as 25 compactions.
const SLOWDOWN_PER_RUN: f64 = 1.45;
const MAX_STEPS: usize = 13;
/// Limits how long one commit is delayed, to well below the timeouts that detect a dead disk.
const MAX_DELAY: Duration = Duration::from_secs(1);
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
    /// How long the slowest recent compaction took.
    pub(super) compaction_time: Duration,
}

impl Backlog {
    /// Returns how long writes must at least take to fill a memtable.
    pub(super) fn min_fill_time(self, memtable_bytes: u64) -> Duration {
        let n_queued = self.n_immutable.saturating_sub(1);
        let first_seconds = (memtable_bytes as f64 / FIRST_RATE)
            .max(self.compaction_time.as_secs_f64() / MEMTABLES_PER_COMPACTION);
        let for_compaction = self.n_l0_runs.checked_sub(PACED_L0_RUNS).map_or(0.0, |n_steps| {
            first_seconds * SLOWDOWN_PER_RUN.powi((n_steps + n_queued).min(MAX_STEPS) as i32)
        });
        // Writes match the flusher with two memtables queued, and fall behind it with more.
        let for_flushes = self.flush_time.mul_f64(n_queued as f64);
        Duration::from_secs_f64(for_compaction).max(for_flushes)
    }
}

/// Updates [`Backlog::compaction_time`]. Short compactions far outnumber those of level 0, so each
/// of them lowers it only a little.
pub(super) fn slowest_compaction(earlier: Duration, latest: Duration) -> Duration {
    latest.max(earlier - earlier / 32)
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
            Backlog { n_l0_runs, n_immutable, flush_time, ..Backlog::default() }
                .min_fill_time(MEMTABLE_BYTES)
                .as_millis()
        };
        assert_eq!([0, 1, 2, 3, 4].map(|n| fill_ms(PACED_L0_RUNS - 1, n)), [0, 0, 40, 80, 120]);
        assert_eq!([20, 25, 30, 200].map(|n| fill_ms(n, 0)), [62, 400, 2_567, 7_828]);
    }

    #[test]
    fn the_way_to_a_stall_outlasts_many_compactions_on_any_disk() {
        for compaction_time in [2, 60].map(Duration::from_secs) {
            let steps = (PACED_L0_RUNS..=30).map(|n| (n, 0)).chain((2..=4).map(|n| (30, n)));
            let fill_times = steps.map(|(n_l0_runs, n_immutable)| {
                let backlog =
                    Backlog { n_l0_runs, n_immutable, compaction_time, ..Backlog::default() };
                backlog.min_fill_time(MEMTABLE_BYTES)
            });
            assert!(fill_times.sum::<Duration>() > 24 * compaction_time);
        }
    }

    #[test]
    fn only_writes_that_are_ahead_of_the_pace_wait_and_never_for_long() {
        let delay_at = |ms| delay(Duration::from_secs(4), 0.5, Duration::from_millis(ms));
        let expected = [Some(MAX_DELAY), Some(Duration::from_millis(10)), None];
        assert_eq!([0, 1_990, 2_000].map(delay_at), expected);
    }
}
