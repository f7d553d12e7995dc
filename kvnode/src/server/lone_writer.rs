//! Pure. When the data thread does an fsync by itself: while it has nothing to do but one write
//! after another, on a quick disk. That spares waking a committer, and being woken by it.
//!
//! Whoever else comes waits for that one fsync, and the committer does the next ones
//! (docs/adr/0002-command-execution.md).

use std::time::Duration;

use crate::store::Patience;

/// So many batches of a single command have to follow each other.
const MIN_STREAK: u8 = 16;
/// A commit that takes longer gains little, and would be felt by a read.
const QUICK: Duration = Duration::from_millis(1);

/// See the module.
#[derive(Debug, Default)]
pub(super) struct LoneWriter {
    n_commands: u64,
    streak: u8,
}

impl LoneWriter {
    /// For a batch that is sealed after so many commands since the start.
    pub(super) fn patience(&mut self, n_commands: u64) -> Patience {
        if n_commands != std::mem::replace(&mut self.n_commands, n_commands) + 1 {
            self.streak = 0;
        }
        if self.streak >= MIN_STREAK { Patience::OneFsync } else { Patience::None }
    }

    /// A batch was released so long after it was sealed.
    pub(super) fn released(&mut self, took: Duration) {
        self.streak = if took <= QUICK { self.streak.saturating_add(1) } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of each batch: how many commands ran before it was sealed, and how long it took.
    fn n_own_fsyncs(batches: impl IntoIterator<Item = (u64, Duration)>) -> usize {
        let (mut writer, mut n_commands) = (LoneWriter::default(), 0);
        let own = batches.into_iter().filter(|(n_more, took)| {
            n_commands += n_more;
            let patience = writer.patience(n_commands);
            writer.released(*took);
            patience == Patience::OneFsync
        });
        own.count()
    }

    #[test]
    fn only_single_quick_writes_in_a_row_are_waited_for() {
        let (streak, slow) = (usize::from(MIN_STREAK), QUICK + Duration::from_micros(1));
        assert_eq!(n_own_fsyncs([(1, QUICK); 300]), 300 - streak);
        assert_eq!(n_own_fsyncs([(2, QUICK); 300]), 0, "a read or another write beside each");
        assert_eq!(n_own_fsyncs([(1, slow); 300]), 0);
    }

    #[test]
    fn another_command_or_a_slow_fsync_ends_that() {
        let (streak, slow) = (vec![(1, QUICK); MIN_STREAK.into()], QUICK * 2);
        let around = |batch| n_own_fsyncs([&streak[..], &[batch], &streak[1..]].concat());
        assert_eq!(around((1, QUICK)), streak.len());
        assert_eq!(around((2, QUICK)), 0);
        assert_eq!(around((1, slow)), 1);
    }
}
