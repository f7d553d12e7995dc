//! Shell. Reclaims space when the volume is full.
//!
//! A deletion frees no space until it is compacted with the SST that holds the deleted record. The
//! engine therefore flushes memtables with deletions early, and runs compactions that it would
//! otherwise skip.
//!
//! Snapshots and checkpoints keep replaced SSTs on disk, and an archiver or a lagging replica keeps
//! flushed WAL files. That space is reported as free, so no write is refused because of it, and the
//! background threads take it back before it is needed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use planted::Bug;
use tokio::time::Instant;

use super::log_limit::{Reader, Space};
use super::{BackgroundState, MAX_IMMUTABLE, Shared};
use crate::{StoreConfig, StoreError};

/// Minimum interval between early flushes of deletions.
const FLUSH_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before retrying a flush or compaction that ran out of space.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A store that reclaims early acts as on a full volume from this many memtables before that.
const URGENT_MARGIN_MEMTABLES: u64 = 2;
/// It starts to reclaim when it could grow by no more than that, plus the volume's size divided by
/// this, or its own size if that is less. The volume then stays below the alert for a full disk.
/// From there on, any other store tolerates less garbage.
const EARLY_MARGIN_DIVISOR: u64 = 6;
/// The number of level 0 runs while compaction keeps up.
const USUAL_L0_RUNS: u64 = 4;

impl StoreConfig {
    /// The bytes that must be free for flushes, and for compactions that keep up with them.
    #[must_use]
    pub const fn usual_working_bytes(&self) -> (u64, u64) {
        self.working_bytes(USUAL_L0_RUNS)
    }

    /// The space to flush all memtables, and the space to then compact level 0. That compaction
    /// rewrites the level's SSTs and about as many overlapping ones.
    const fn working_bytes(&self, n_l0_runs: u64) -> (u64, u64) {
        let n_memtables = MAX_IMMUTABLE as u64 + 1;
        let n_compacted = 2 * (n_l0_runs + n_memtables);
        (
            self.memtable_bytes.saturating_mul(n_memtables),
            self.memtable_bytes.saturating_mul(n_compacted),
        )
    }
}

impl Shared {
    /// Enough space to flush all memtables and then compact level 0.
    pub(super) fn headroom_bytes(&self) -> u64 {
        let n_l0_runs = self.tables.n_l0_runs() as u64;
        let (flushed_bytes, compacted_bytes) = self.config.working_bytes(n_l0_runs);
        self.tables.n_bytes().min(compacted_bytes) + flushed_bytes
    }

    /// The space that is in use, but counts as free.
    pub(super) fn revocable_bytes(&self) -> u64 {
        self.snapshots.pinned_bytes() + self.retention.usage().n_bytes
    }

    /// Deletes the retained WAL files that nobody needs, or whose space may soon be needed.
    pub(crate) fn trim_retained_log(&self) -> Result<(), StoreError> {
        // Files that are retained after the marker has been read belong to a newer one.
        let had_files = self.retention.usage().n_bytes > 0;
        let archived_index = self.live_marker().map(|marker| marker.archived_index);
        if archived_index.is_some() || had_files {
            self.retention.trim(archived_index, self.max_retained_bytes()?);
        }
        Ok(())
    }

    fn max_retained_bytes(&self) -> Result<u64, StoreError> {
        let total_bytes = self.reserve.total_bytes()?;
        let free_bytes = self.reserve.free_bytes()? + self.retention.usage().n_bytes;
        let is_planted = planted::is(Bug::RetainedLogFillsDisk);
        let space = Space {
            total_bytes,
            free_bytes: if is_planted { u64::MAX } else { free_bytes },
            reserve_bytes: self.config.disk_reserve_bytes,
            headroom_bytes: self.headroom_bytes(),
        };
        let reader = if self.first_retained_wal.load(Ordering::Relaxed) == u64::MAX {
            Reader::ArchiverOfUnreplicatedStore
        } else if !self.retention.has_held_files() {
            Reader::ArchiverOfReplica
        } else if self.retention.is_held_for_snapshot() {
            Reader::SnapshotReceiver
        } else {
            Reader::LaggingReplica
        };
        Ok(space.max_retained_bytes(reader))
    }

    /// Whether the volume is within `margin_bytes` of being full.
    fn is_within(&self, margin_bytes: u64) -> Result<bool, StoreError> {
        let free_bytes = self.reserve.free_bytes()? + self.revocable_bytes();
        Ok(free_bytes < self.config.disk_reserve_bytes + self.headroom_bytes() + margin_bytes)
    }

    /// Implements [`Engine::manage_space`](super::Engine::manage_space).
    pub(super) fn manage_space(&self, is_full: bool) -> Result<(), StoreError> {
        self.reserve.maintain()?;
        let urgent_margin = URGENT_MARGIN_MEMTABLES * self.config.memtable_bytes;
        let spare_bytes = self.reserve.total_bytes()? / EARLY_MARGIN_DIVISOR;
        let early_margin = urgent_margin + self.tables.n_bytes().min(spare_bytes);
        let is_short = self.is_within(early_margin)?;
        let is_early = self.config.reclaims_early && is_short;
        let is_urgent = is_early && self.is_within(urgent_margin)?;
        let is_full = is_full || is_urgent;
        // Writers may be waiting for the space, so no memtable would fill up.
        let flush_interval = if is_urgent { Duration::ZERO } else { FLUSH_INTERVAL };
        let mut is_due = false;
        // The compactor revokes snapshots, because deleting their files may take seconds.
        let has_revocable_files = self.revocable_bytes() > 0;
        self.notify(|work| {
            work.needs_compaction |= has_revocable_files || is_full && !work.is_disk_full;
            work.needs_compaction |= is_early && !work.is_reclaiming_early;
            work.is_disk_full = is_full;
            work.is_reclaiming_early = is_early;
            work.is_short_of_space = is_short;
            is_due = is_full && work.flushed_at.is_none_or(|at| at.elapsed() >= flush_interval);
        });
        if is_due && self.flush_removals()? {
            self.background.lock().flushed_at = Some(Instant::now());
        }
        Ok(())
    }

    /// Queues the active memtable for flushing if it contains a deletion and the flush queue has
    /// room. Returns whether it did.
    fn flush_removals(&self) -> Result<bool, StoreError> {
        let mut wal = self.wal.lock();
        let memtables = self.memtables.read();
        let is_due = memtables.immutable.len() < MAX_IMMUTABLE && memtables.active.has_removals();
        drop(memtables);
        if is_due {
            self.rotate_memtable(&mut wal)?;
        }
        Ok(is_due)
    }

    /// Revokes the snapshots that pin replaced SSTs if the volume is full or nearly so. The margin
    /// of a second reserve is for other stores on the volume, which see that space as used.
    pub(super) fn revoke_snapshots_if_needed(&self, is_full: bool) -> Result<(), StoreError> {
        self.snapshots.measure();
        let min_free_bytes = || 2 * self.config.disk_reserve_bytes + self.headroom_bytes();
        if self.snapshots.pinned_bytes() > 0
            && (is_full || self.reserve.free_bytes()? < min_free_bytes())
        {
            self.snapshots.revoke_for_space();
            // A checkpoint restores a replica, so it may use half of the headroom, even on a volume
            // that is full anyway.
            let (flushed_bytes, _) = self.config.usual_working_bytes();
            let is_large = self.snapshots.pinned_bytes() > self.headroom_bytes() / 2;
            let needed_bytes = if is_large { self.headroom_bytes() } else { flushed_bytes / 2 };
            if self.reserve.free_bytes()? < self.config.disk_reserve_bytes + needed_bytes {
                self.snapshots.revoke_checkpoints();
            }
            self.reserve.maintain()?;
        }
        Ok(())
    }

    /// Handles the result of a flush or compaction. If it ran out of space, frees revocable space,
    /// releases the reserve or sleeps briefly, and returns `None` so that the caller retries.
    pub(super) fn recover_from_no_space<T>(
        &self,
        written: Result<T, StoreError>,
    ) -> Result<Option<T>, StoreError> {
        match written {
            Err(error) if error.is_no_space() => {
                if !self.retention.trim(None, 0)
                    && !self.snapshots.revoke_for_space()
                    && !self.snapshots.revoke_checkpoints()
                    && !self.reserve.release()
                {
                    tracing::warn!(%error, "no space for a flush or compaction; retrying");
                    let should_continue = |work: &mut BackgroundState| work.stop_reason.is_none();
                    self.changed.wait_while_for(
                        &mut self.background.lock(),
                        should_continue,
                        RETRY_DELAY,
                    );
                }
                Ok(None)
            }
            written => written.map(Some),
        }
    }
}
