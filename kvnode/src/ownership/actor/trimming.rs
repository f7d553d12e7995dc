//! Shell. Schedules the deletion of tombstones and of records in ranges that were handed off.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use handoff::{Trim, TrimKind};
use ring::RangeSet;
use tokio::sync::watch;
use tokio::time::Instant;

use super::Actor;
use crate::ownership::TrimJob;

/// Caps the configured delay, so that adding it to an `Instant` cannot overflow.
const MAX_DELAY: Duration = Duration::from_secs(u32::MAX as u64);

/// The state of trimming, which runs one job at a time.
#[derive(Default)]
pub(super) struct Trims {
    /// When trimming may start, or `None` if there is nothing to delete.
    due_at: Option<Instant>,
    running: Option<Running>,
}

struct Running {
    ranges: RangeSet,
    stop: Arc<AtomicBool>,
    /// Dropped when the job finishes.
    ended: watch::Sender<()>,
}

impl Trims {
    /// Returns when [`Actor::trim`] should be called next.
    pub(super) fn wake_at(&self) -> Option<Instant> {
        self.due_at.filter(|_| self.running.is_none())
    }

    pub(super) fn finish(&mut self) {
        self.running = None;
    }

    /// Stops the running job if it overlaps `ranges`. The returned channel closes when it finishes.
    pub(super) fn stop(&self, ranges: &RangeSet) -> Option<watch::Receiver<()>> {
        let overlaps = |running: &&Running| !running.ranges.intersection(ranges).is_empty();
        let running = self.running.as_ref().filter(overlaps)?;
        running.stop.store(true, Ordering::Release);
        Some(running.ended.subscribe())
    }
}

impl Actor {
    /// Starts the next eligible job. Jobs are delayed because they slow down a rebalance. A shard
    /// that owns nothing skips the delay, because it cannot leave until it has deleted everything.
    pub(super) fn trim(&mut self) {
        if self.trims.running.is_some() {
            return;
        }
        let Some(job) = self.decisions.trims().iter().find_map(|trim| self.trim_job(trim)) else {
            self.trims.due_at = None;
            return;
        };
        let (now, delay) = (Instant::now(), self.env.trim_delay.min(MAX_DELAY));
        let due_at = *self.trims.due_at.get_or_insert(now + delay);
        if now >= due_at || self.decisions.owned().is_empty() {
            let (ranges, stop) = (job.ranges.clone(), Arc::clone(&job.stop));
            self.trims.running = Some(Running { ranges, stop, ended: watch::Sender::new(()) });
            Arc::clone(&self.env.drivers).trim(job);
        }
    }

    /// Tombstones are kept while a capture is open, because a resumed stream may have to send them.
    fn trim_job(&self, trim: &Trim) -> Option<TrimJob> {
        let Trim { id, kind, mut ranges, mut max_version } = trim.clone();
        for preparation in &self.preparations {
            ranges = ranges.subtract(preparation.ranges());
        }
        if kind == TrimKind::Tombstones {
            ranges = ranges.subtract(&self.decisions.captured());
            let captures = self.captures.iter().filter_map(|id| self.decisions.handoffs().get(id));
            for handoff in captures {
                ranges = ranges.subtract(&handoff.ranges);
            }
            max_version = max_version.min(self.env.clock.last_version());
        }
        let stop = Arc::new(AtomicBool::new(false));
        (!ranges.is_empty()).then_some(TrimJob { id, kind, ranges, max_version, stop })
    }
}
