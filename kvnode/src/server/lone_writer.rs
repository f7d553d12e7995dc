//! Pure. Decides when the data thread performs an fsync inline. It does so while the disk is fast
//! and the thread's only work is one batch of writes after another. This saves two thread wakeups
//! and the wait for other writers.
//!
//! Any other client that arrives must wait for that fsync (docs/adr/0002-command-execution.md).

use std::time::Duration;

use store::BlockingLimit;

/// Consecutive uncontended batches required before fsyncs run inline.
const MIN_STREAK: u16 = 16;
/// A streak restarts at this length, because a thread blocked on fsync cannot see other writers.
const MAX_STREAK: u16 = 512;
/// Slower commits gain little from running inline, and would delay reads noticeably.
const MAX_INLINE_COMMIT_TIME: Duration = Duration::from_millis(1);

/// Tracks the current streak of fast, uncontended batches.
#[derive(Debug, Default)]
pub(super) struct InlineFsyncPolicy {
    n_non_writes: u64,
    streak: u16,
}

impl InlineFsyncPolicy {
    /// Decides how to commit the next batch. `n_non_writes` is the running total of non-write
    /// commands, and `n_unreleased` is the number of earlier batches that are still being
    /// committed.
    pub(super) fn blocking_limit(
        &mut self,
        n_non_writes: u64,
        n_unreleased: usize,
    ) -> BlockingLimit {
        // Any other command since the last batch, or a batch in flight, means contention.
        if std::mem::replace(&mut self.n_non_writes, n_non_writes) != n_non_writes
            || n_unreleased > 0
        {
            self.streak = 0;
        }
        if self.streak >= MIN_STREAK { BlockingLimit::OneFsync } else { BlockingLimit::None }
    }

    /// Records the time from sealing a batch to its release.
    pub(super) fn record_commit(&mut self, latency: Duration) {
        self.streak =
            if latency <= MAX_INLINE_COMMIT_TIME { (self.streak + 1) % MAX_STREAK } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads before the batch, batches still in flight, and the commit latency.
    type Batch = (u64, usize, Duration);
    const UNCONTENDED: Batch = (0, 0, MAX_INLINE_COMMIT_TIME);

    fn n_inline_fsyncs(batches: &[Batch]) -> usize {
        let (mut writer, mut n_non_writes) = (InlineFsyncPolicy::default(), 0);
        let own = batches.iter().filter(|(n_reads, n_unreleased, latency)| {
            n_non_writes += n_reads;
            let blocking_limit = writer.blocking_limit(n_non_writes, *n_unreleased);
            writer.record_commit(*latency);
            blocking_limit == BlockingLimit::OneFsync
        });
        own.count()
    }

    #[test]
    fn a_read_another_writer_or_a_slow_fsync_ends_a_streak() {
        let streak = vec![UNCONTENDED; MIN_STREAK.into()];
        let around = |batch| n_inline_fsyncs(&[&streak[..], &[batch], &streak[1..]].concat());
        assert_eq!(around(UNCONTENDED), streak.len());
        assert_eq!(around((1, 0, MAX_INLINE_COMMIT_TIME)), 0);
        assert_eq!(around((0, 1, MAX_INLINE_COMMIT_TIME)), 0);
        assert_eq!(around((0, 0, MAX_INLINE_COMMIT_TIME + Duration::from_micros(1))), 1);
    }

    #[test]
    fn a_streak_restarts_periodically() {
        let (min, max) = (usize::from(MIN_STREAK), usize::from(MAX_STREAK));
        assert_eq!(n_inline_fsyncs(&vec![UNCONTENDED; max + min]), max - min);
        assert_eq!(n_inline_fsyncs(&vec![UNCONTENDED; 3 * max]), 3 * (max - min));
    }
}
