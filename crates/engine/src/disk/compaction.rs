//! Shell. The compaction thread. It keeps the store writable for as long as possible even if some
//! SSTs are unreadable.

use std::time::Duration;

use tokio::time::Instant;

use super::collector::Collector;
use super::{Shared, Work};
use crate::StoreError;
use crate::tables::Pass;

/// Number of level 0 runs at which flushes stall until a compaction has finished.
const MAX_UNSORTED: usize = 30;
/// The level 0 limit on a full volume, where each run takes space that compaction needs.
const MAX_UNSORTED_IF_FULL: usize = 4;
/// The level 0 limit if one of its SSTs is unreadable. A manifest can hold 255 runs per level.
const MAX_UNMERGED: usize = 200;
/// Delay before retrying a compaction that hit a read error.
const PAUSE: Duration = Duration::from_secs(300);

/// Which SSTs are compacted. Each read error temporarily narrows the scope by one step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reach {
    All,
    /// Only level 0 with itself, and only when writes would otherwise stall.
    New,
    Nothing,
}

impl Work {
    /// Returns the number of level 0 runs at which flushes stall.
    pub(super) const fn max_unsorted(&self) -> usize {
        match (self.is_unmerged, self.is_full) {
            (true, _) => MAX_UNMERGED,
            (false, true) => MAX_UNSORTED_IF_FULL,
            (false, false) => MAX_UNSORTED,
        }
    }
}

impl Shared {
    pub(super) fn compact(&self) -> Result<(), StoreError> {
        let (mut reach, mut paused_until, mut pass) = (Reach::All, Instant::now(), Pass::default());
        let mut collector = Collector::new(self);
        loop {
            let is_idle = |work: &mut Work| {
                work.stopped.is_none() && !std::mem::take(&mut work.is_uncompacted)
            };
            let mut work = self.work.lock();
            let until_due = collector.deadline().saturating_duration_since(Instant::now());
            self.changed.wait_while_for(&mut work, is_idle, until_due.min(PAUSE));
            if work.stopped.is_some() {
                return Ok(());
            }
            let (is_full, max_unsorted) = (work.is_full, work.max_unsorted());
            drop(work);
            if Instant::now() >= paused_until {
                reach = Reach::All;
            }
            if is_full || reach != Reach::All {
                collector.postpone(self);
            }
            let compacted = match reach {
                Reach::All if is_full => self.tables.reclaim(&mut pass),
                Reach::All => match self.tables.compact(self.is_late()) {
                    Ok(false) => collector.step(self, &mut pass),
                    compacted => compacted,
                },
                Reach::New => self.tables.merge_new(max_unsorted),
                Reach::Nothing if self.tables.n_unsorted() < MAX_UNMERGED => Ok(false),
                Reach::Nothing => {
                    let why = "level 0 is full and cannot be compacted because of a read error";
                    return Err(StoreError::Stopped(why.to_owned()));
                }
            };
            if let Err(error) = &compacted
                && !error.is_fatal()
            {
                self.read_failures.note(error);
                reach = if reach == Reach::All { Reach::New } else { Reach::Nothing };
                paused_until = Instant::now() + PAUSE;
            } else if self.unless_no_space(compacted)? == Some(false) {
                continue;
            }
            self.tell(|work| {
                work.is_uncompacted = true;
                work.is_unmerged = reach == Reach::Nothing;
            });
        }
    }
}
