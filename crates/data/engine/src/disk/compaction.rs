//! Shell. The compaction thread. It keeps the store writable for as long as possible even if some
//! SSTs are unreadable.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use super::collector::Collector;
use super::migrator::Migrator;
use super::purger::Purger;
use super::sweeper::Sweeper;
use super::{BackgroundState, Shared};
use crate::StoreError;
use crate::pacing::slowest_compaction;
use crate::tables::ReclaimPass;

/// Number of level 0 runs at which flushes stall until a compaction has finished.
const MAX_L0_RUNS: usize = 30;
/// The level 0 limit on a full volume, where each run takes space that compaction needs.
const MAX_L0_RUNS_IF_FULL: usize = 4;
/// The level 0 limit if an SST in that level is unreadable. A manifest can hold 255 runs per level.
const MAX_L0_RUNS_IF_STUCK: usize = 200;
/// Delay before retrying a compaction that hit a read error.
const RETRY_DELAY: Duration = Duration::from_secs(300);

/// Which SSTs are compacted. Each read error temporarily narrows the scope by one step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CompactionScope {
    All,
    /// Runs are merged only within level 0, and only when writes would otherwise stall.
    Level0,
    Nothing,
}

impl CompactionScope {
    const fn narrowed(self) -> Self {
        match self {
            Self::All => Self::Level0,
            Self::Level0 | Self::Nothing => Self::Nothing,
        }
    }
}

impl BackgroundState {
    /// Whether the compactor may go on waiting. This consumes any request to run.
    fn is_idle(&mut self) -> bool {
        self.stop_reason.is_none() && !std::mem::take(&mut self.needs_compaction)
    }

    /// Returns the number of level 0 runs at which flushes stall.
    pub(super) const fn max_l0_runs(&self) -> usize {
        match (self.is_l0_stuck, self.is_disk_full) {
            (true, _) => MAX_L0_RUNS_IF_STUCK,
            (false, true) => MAX_L0_RUNS_IF_FULL,
            (false, false) => MAX_L0_RUNS,
        }
    }
}

impl Shared {
    /// A compaction that lacks space is followed by a sweep, because dead blobs may hold it.
    pub(super) fn run_compactor(&self) -> Result<(), StoreError> {
        let (mut scope, mut paused_until, mut pass) =
            (CompactionScope::All, Instant::now(), ReclaimPass::default());
        let (mut collector, mut sweeper) = (Collector::new(self), Sweeper::default());
        let mut migrator = Migrator::default();
        let mut purger = Purger::new(self);
        loop {
            let mut work = self.background.lock();
            let burst_end = work.burst_end(&self.config).filter(|end| *end > Instant::now());
            let pauses =
                [sweeper.paused_until, migrator.paused_until, burst_end, Some(purger.deadline())];
            let due = pauses.into_iter().flatten().fold(collector.deadline(), Instant::min);
            let until_due = due.saturating_duration_since(Instant::now());
            self.changed.wait_while_for(
                &mut work,
                BackgroundState::is_idle,
                until_due.min(RETRY_DELAY),
            );
            if work.stop_reason.is_some() {
                return Ok(());
            }
            let (is_full, max_l0_runs) = (work.is_disk_full, work.max_l0_runs());
            let is_reclaiming = is_full || work.is_reclaiming_early;
            drop(work);
            let _turn = self.wait_for_turn()?;
            self.make_room(is_full)?;
            if Instant::now() >= paused_until {
                scope = CompactionScope::All;
            }
            if is_reclaiming || scope != CompactionScope::All {
                collector.postpone(self);
            }
            let started = Instant::now();
            let compacted = match scope {
                CompactionScope::All if is_reclaiming => self.tables.reclaim(&mut pass),
                CompactionScope::All => match self.compact() {
                    Ok(false) => collector.step(self, &mut pass),
                    compacted => compacted,
                },
                CompactionScope::Level0 => {
                    self.tables.compact_within_l0(|list| list.n_l0_runs >= max_l0_runs)
                }
                CompactionScope::Nothing => {
                    self.check_stuck_l0()?;
                    Ok(false)
                }
            };
            let compaction_time = matches!(compacted, Ok(true)).then(|| started.elapsed());
            sweeper.n_trims = collector.n_collected_trims;
            let compacted = match compacted {
                Ok(any) => sweeper.step(self, is_full).and_then(|swept| {
                    let is_blocked = any || is_full || scope != CompactionScope::All;
                    let migrated = migrator.step(self, is_blocked)?;
                    Ok(purger.step(self, any)? || migrated || swept || any)
                }),
                Err(error) if error.is_no_space() => sweeper.step(self, true).and(Err(error)),
                failed => failed,
            };
            if let Err(error) = &compacted
                && !error.is_fatal()
            {
                self.read_failures.record(error);
                scope = scope.narrowed();
                paused_until = Instant::now() + RETRY_DELAY;
            } else if self.recover_from_no_space(compacted)? == Some(false) {
                continue;
            }
            self.announce_step(scope, compaction_time);
        }
    }

    /// Fails if level 0, which cannot be compacted, has no room for another flush.
    fn check_stuck_l0(&self) -> Result<(), StoreError> {
        if self.tables.n_l0_runs() < MAX_L0_RUNS_IF_STUCK {
            return Ok(());
        }
        let why = "level 0 is full and cannot be compacted because of a read error";
        Err(StoreError::Stopped(why.to_owned()))
    }

    /// Runs a compaction that is due. Returns whether one ran. Level 0 is due after a burst of
    /// writes too, or else the next flush, such as a restart's, could start a large compaction.
    fn compact(&self) -> Result<bool, StoreError> {
        if self.tables.compact(self.is_flush_behind())? {
            return Ok(true);
        }
        let burst_end = self.background.lock().burst_end(&self.config);
        if burst_end.is_none_or(|end| end > Instant::now()) {
            return Ok(false);
        }
        let merged = self.tables.empty_l0();
        if !matches!(merged, Ok(true)) {
            self.background.lock().n_burst_memtables = 0;
        }
        merged
    }

    /// Takes back the revocable space that is needed, and limits merges to what is left.
    fn make_room(&self, is_full: bool) -> Result<(), StoreError> {
        self.trim_retained_log()?;
        self.revoke_snapshots_if_needed(is_full)?;
        let room = self.reserve.available_bytes()? + self.revocable_bytes();
        let (_, usual_bytes) = self.config.usual_working_bytes();
        let room = if self.is_held_log_at_risk()? { room.min(usual_bytes) } else { room };
        self.tables.max_merge_bytes.store(room, Ordering::Relaxed);
        Ok(())
    }

    /// Wakes the writers that wait for level 0, and asks for another step.
    fn announce_step(&self, scope: CompactionScope, compaction_time: Option<Duration>) {
        self.notify(|work| {
            work.needs_compaction = true;
            work.is_l0_stuck = scope == CompactionScope::Nothing;
            if let Some(latest) = compaction_time {
                work.compaction_time = slowest_compaction(work.compaction_time, latest);
            }
        });
    }
}
