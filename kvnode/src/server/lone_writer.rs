//! Pure. Decides when the data thread performs an fsync inline: while its only work is one batch of
//! writes after another, on a fast disk. This saves two thread wakeups and the wait for other
//! writers.
//!
//! Any other client that arrives must wait for that fsync (docs/adr/0002-command-execution.md).

use std::time::Duration;

use store::Patience;

/// Consecutive uncontended batches required before fsyncs run inline.
const MIN_STREAK: u16 = 16;
/// A streak restarts at this length, because a thread blocked on fsync cannot see other writers.
const MAX_STREAK: u16 = 512;
/// Slower commits gain little from running inline, and would delay reads noticeably.
const QUICK: Duration = Duration::from_millis(1);

/// Tracks the current streak of fast, uncontended batches.
#[derive(Debug, Default)]
pub(super) struct LoneWriter {
    n_others: u64,
    streak: u16,
}

impl LoneWriter {
    /// Decides how to commit the next batch. `n_others` is the running total of non-write commands.
    pub(super) fn patience(&mut self, n_others: u64, n_unreleased: usize) -> Patience {
        if std::mem::replace(&mut self.n_others, n_others) != n_others || n_unreleased > 0 {
            self.streak = 0;
        }
        if self.streak >= MIN_STREAK { Patience::OneFsync } else { Patience::None }
    }

    /// Records the time from sealing a batch to its release.
    pub(super) fn released(&mut self, took: Duration) {
        self.streak = if took <= QUICK { (self.streak + 1) % MAX_STREAK } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads before the batch, batches still in flight, and the commit latency.
    type Batch = (u64, usize, Duration);
    const ALONE: Batch = (0, 0, QUICK);

    fn n_own_fsyncs(batches: &[Batch]) -> usize {
        let (mut writer, mut n_others) = (LoneWriter::default(), 0);
        let own = batches.iter().filter(|(n_reads, n_unreleased, took)| {
            n_others += n_reads;
            let patience = writer.patience(n_others, *n_unreleased);
            writer.released(*took);
            patience == Patience::OneFsync
        });
        own.count()
    }

    #[test]
    fn a_read_another_writer_or_a_slow_fsync_ends_a_streak() {
        let streak = vec![ALONE; MIN_STREAK.into()];
        let around = |batch| n_own_fsyncs(&[&streak[..], &[batch], &streak[1..]].concat());
        assert_eq!(around(ALONE), streak.len());
        assert_eq!(around((1, 0, QUICK)), 0);
        assert_eq!(around((0, 1, QUICK)), 0);
        assert_eq!(around((0, 0, QUICK + Duration::from_micros(1))), 1);
    }

    #[test]
    fn a_streak_restarts_periodically() {
        let (min, max) = (usize::from(MIN_STREAK), usize::from(MAX_STREAK));
        assert_eq!(n_own_fsyncs(&vec![ALONE; max + min]), max - min);
        assert_eq!(n_own_fsyncs(&vec![ALONE; 3 * max]), 3 * (max - min));
    }
}
