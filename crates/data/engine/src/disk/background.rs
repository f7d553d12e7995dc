//! Pure. The state that the engine's background threads and its committers share.

use std::time::Duration;

use tokio::time::Instant;

use crate::StoreError;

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
}
