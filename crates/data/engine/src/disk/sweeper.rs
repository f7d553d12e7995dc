//! Shell. Decides when the compaction thread looks for dead blobs.

use std::time::Duration;

use lsm_tree::UserKey;
use tokio::time::Instant;

use super::Shared;
use crate::garbage::Tolerance;
use crate::tables::Swept;
use crate::{StoreError, Task};

/// Small SSTs of blobs are merged while there are more than this. Every flush lists all of them in
/// a new manifest.
const MAX_BLOB_TABLES: usize = 1_024;
/// A pass samples all blobs, so it waits for one change for this many of them.
const BLOBS_PER_CHANGE: u64 = 32;
/// A pass over this many blobs is cheap enough to follow any flush.
const FEW_BLOBS: u64 = 16_384;
/// A few changes may have deleted huge values, so they get a pass after this time.
const MAX_PASS_DELAY: Duration = Duration::from_secs(3_600);

#[derive(Default)]
pub(super) struct Sweeper {
    /// The last key that the current pass has examined, or `None` between passes.
    after: Option<UserKey>,
    last_pass: Option<Pass>,
    /// The number of trims whose records have been flushed. Each new one gets a thorough pass.
    pub(super) n_trims: u64,
    /// When [`Sweeper::step`] is due even if no table has changed.
    pub(super) paused_until: Option<Instant>,
}

/// The circumstances in which a pass starts.
#[derive(Clone, Copy)]
struct Pass {
    /// The manifest number of the records.
    manifest: u64,
    n_changes: u64,
    dead_percent: u64,
    n_damaged_tables: usize,
    n_trims: u64,
    started: Instant,
}

impl Pass {
    /// Whether this pass may find enough that an earlier one has left.
    fn is_due_after(&self, earlier: &Self, n_blobs: impl FnOnce() -> u64) -> bool {
        let n_paid_for = FEW_BLOBS + (self.n_changes - earlier.n_changes) * BLOBS_PER_CHANGE;
        self.dead_percent < earlier.dead_percent
            || self.n_damaged_tables != earlier.n_damaged_tables
            || self.n_trims != earlier.n_trims
            || self.manifest != earlier.manifest
                && (self.dead_percent < Tolerance::Quiet.dead_percent()
                    || self.started >= earlier.started + MAX_PASS_DELAY
                    || n_blobs() <= n_paid_for)
    }
}

impl Sweeper {
    /// Runs the next step, if one is due. Returns whether it did.
    pub(super) fn step(&mut self, shared: &Shared, is_full: bool) -> Result<bool, StoreError> {
        let started = Instant::now();
        self.paused_until.take_if(|until| *until <= started);
        let Some(manifest) = shared.tables.manifest_if_has_blobs() else { return Ok(false) };
        if self.paused_until.is_some() {
            return Ok(false);
        }
        let is_trimmed = self.last_pass.map_or(0, |pass| pass.n_trims) != self.n_trims;
        let tolerance = if is_full || is_trimmed { Tolerance::Minimal } else { shared.tolerance() };
        let mut percent = tolerance.dead_percent();
        let pass = Pass {
            manifest,
            n_changes: shared.tables.n_flushed_records(),
            dead_percent: percent,
            n_damaged_tables: shared.tables.n_damaged_blob_tables(),
            n_trims: self.n_trims,
            started,
        };
        match self.last_pass {
            Some(current) if self.after.is_some() => percent = percent.min(current.dead_percent),
            Some(last) if !pass.is_due_after(&last, || shared.tables.n_blobs()) => {
                return Ok(false);
            }
            _ => self.last_pass = Some(pass),
        }
        let max_tables = if is_full { usize::MAX } else { MAX_BLOB_TABLES };
        match shared.tables.sweep_blobs(&mut self.after, percent, max_tables) {
            Ok(Swept::Freed) => return Ok(true),
            Ok(Swept::Nothing) => {}
            Err(error) if error.is_fatal() => {
                // The caller tries again if the volume was full.
                self.last_pass = None;
                return Err(error);
            }
            Err(error) => shared.read_failures.record(&error),
        }
        let task =
            if tolerance == Tolerance::Minimal { Task::TableGarbage } else { Task::BlobCheck };
        self.paused_until =
            Some(Instant::now() + shared.pacer.pause_after(task, started.elapsed()));
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_changes_between_two_passes_grow_with_the_number_of_blobs() {
        let started = Instant::now();
        let earlier = Pass {
            manifest: 1,
            n_changes: 0,
            dead_percent: Tolerance::Quiet.dead_percent(),
            n_damaged_tables: 0,
            n_trims: 0,
            started,
        };
        let is_due = |n_changes, n_blobs, started| {
            Pass { manifest: 2, n_changes, started, ..earlier }.is_due_after(&earlier, || n_blobs)
        };
        assert!(is_due(1, FEW_BLOBS, started));
        assert!(is_due(32_000, 1_000_000, started) && !is_due(32_000, 10_000_000, started));
        assert!(is_due(1, 10_000_000, started + MAX_PASS_DELAY));
        assert!(!earlier.is_due_after(&earlier, || 0));
    }
}
