//! Pure. When the data thread does an fsync by itself: while it has nothing to do but one batch of
//! writes after another, on a quick disk. That spares waking a committer and being woken by it, and
//! the wait for other writers.
//!
//! Whoever else comes waits for that fsync (docs/adr/0002-command-execution.md).

use std::time::Duration;

use store::Patience;

/// So many batches in a row have to be alone.
const MIN_STREAK: u16 = 16;
/// Then a streak begins anew: a thread that waits for the disk does not see other writers come.
const MAX_STREAK: u16 = 512;
/// A commit that takes longer gains little, and would be felt by a read.
const QUICK: Duration = Duration::from_millis(1);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct LoneWriter {
    n_others: u64,
    streak: u16,
}

impl LoneWriter {
    /// For the next batch. `n_others` counts all commands so far that were no writes.
    pub(super) fn patience(&mut self, n_others: u64, n_unreleased: usize) -> Patience {
        if std::mem::replace(&mut self.n_others, n_others) != n_others || n_unreleased > 0 {
            self.streak = 0;
        }
        if self.streak >= MIN_STREAK { Patience::OneFsync } else { Patience::None }
    }

    /// A batch was released so long after it was sealed.
    pub(super) fn released(&mut self, took: Duration) {
        self.streak = if took <= QUICK { (self.streak + 1) % MAX_STREAK } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads before a batch, batches that are still under way, and how long it takes.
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
    fn a_committer_takes_some_batches_now_and_then() {
        let (min, max) = (usize::from(MIN_STREAK), usize::from(MAX_STREAK));
        assert_eq!(n_own_fsyncs(&vec![ALONE; max + min]), max - min);
        assert_eq!(n_own_fsyncs(&vec![ALONE; 3 * max]), 3 * (max - min));
    }
}
