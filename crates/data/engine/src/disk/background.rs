//! Pure. The state that the engine's background threads and its committers share.

use std::time::Duration;

use tokio::time::Instant;

use crate::{StoreConfig, StoreError};

/// A burst fills at least this many memtables. It has then caused a compaction of level 0 already,
/// so one more at its end at most doubles that work.
const MIN_BURST_MEMTABLES: u32 = 8;

#[derive(Debug, Default)]
pub(super) struct BackgroundState {
    /// Why the engine stopped. Once this is set, commits fail and background threads exit.
    pub(super) stop_reason: Option<String>,
    /// SSTs have changed since the compactor last ran.
    pub(super) needs_compaction: bool,
    /// The volume is full, so the space of deleted and overwritten records must be reclaimed.
    pub(super) is_disk_full: bool,
    /// The volume is not full yet, but that space is reclaimed as if it were.
    pub(super) is_reclaiming_early: bool,
    /// The volume is almost full, so less garbage is tolerated.
    pub(super) is_short_of_space: bool,
    /// When deletions were last flushed early to reclaim space.
    pub(super) flushed_at: Option<Instant>,
    /// When commits last filled a memtable.
    pub(super) filled_at: Option<Instant>,
    /// The memtables that have been filled without a pause, unless level 0 has been emptied since.
    pub(super) n_burst_memtables: u32,
    /// How long the last flush took.
    pub(super) flush_time: Duration,
    /// How long the slowest recent compaction took.
    pub(super) compaction_time: Duration,
    /// A read error prevents even compaction within level 0.
    pub(super) is_l0_stuck: bool,
}

impl BackgroundState {
    pub(super) fn check(&self) -> Result<(), StoreError> {
        self.stop_reason.clone().map_or(Ok(()), |why| Err(StoreError::Stopped(why)))
    }

    /// Records that commits have filled a memtable.
    pub(super) fn record_fill(&mut self, config: &StoreConfig, now: Instant) {
        let is_burst = self.filled_at.replace(now).is_some_and(|at| now < at + max_pause(config));
        self.n_burst_memtables =
            if is_burst { self.n_burst_memtables.saturating_add(1) } else { 1 };
    }

    /// When the latest burst of writes counts as ended, unless level 0 has been emptied since.
    pub(super) fn burst_end(&self, config: &StoreConfig) -> Option<Instant> {
        let filled_at = self.filled_at.filter(|_| self.n_burst_memtables >= MIN_BURST_MEMTABLES)?;
        Some(filled_at + max_pause(config))
    }
}

/// The longest time between two full memtables of one burst.
fn max_pause(config: &StoreConfig) -> Duration {
    config.garbage_interval / 2
}

#[cfg(test)]
mod tests;
