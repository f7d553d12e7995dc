//! Shell. Applies the [pacing](crate::pacing) of writes.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{BackgroundState, Shared};
use crate::pacing::{Backlog, delay};

impl Shared {
    pub(super) fn update_pace(&self, work: &BackgroundState) {
        let backlog = Backlog {
            n_l0_runs: self.tables.n_l0_runs(),
            n_immutable: self.memtables.read().immutable.len(),
            flush_time: work.flush_time,
            compaction_time: work.compaction_time,
        };
        let fill_time = backlog.min_fill_time(self.config.memtable_bytes).as_micros();
        self.min_fill_us.store(fill_time.try_into().unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Returns how long the next commit must wait, if at all.
    #[inline]
    pub(super) fn commit_delay(&self) -> Option<Duration> {
        let own_us = self.min_fill_us.load(Ordering::Relaxed);
        let peer_us = self.peer_fill_us.load(Ordering::Relaxed);
        let fill_us = Some(own_us.max(peer_us)).filter(|us| *us > 0)?;
        let memtables = self.memtables.read();
        let filled_share = memtables.active.n_bytes() as f64 / self.config.memtable_bytes as f64;
        delay(Duration::from_micros(fill_us), filled_share, memtables.active_since.elapsed())
    }

    /// Sleeps if writes are ahead of their pace. The caller must hold no lock of the engine.
    pub(super) fn keep_pace(&self) {
        self.commit_delay().into_iter().for_each(std::thread::sleep);
    }
}
