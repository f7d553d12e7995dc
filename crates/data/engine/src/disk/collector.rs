//! Shell. Frees the space of deleted and overwritten records on a volume that is not full.
//!
//! The compactor thread estimates the garbage periodically, and collects it whenever no regular
//! compaction is due. The estimate comes from the tables, so it needs no state that a restart or a
//! follower would lack.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use shell::clock::since_boot;
use tokio::time::Instant;

use super::{MAX_IMMUTABLE, Shared};
use crate::garbage::{Garbage, is_busy};
use crate::tables::ReclaimPass;
use crate::{ColumnFamily, StoreError};

/// The pause after an estimate is at least this many times as long as the estimate took.
const PAUSE_FACTOR: u32 = 50;
/// About what an estimate reads: a block or two for each of its samples.
const ESTIMATE_BYTES: u64 = 1 << 20;
/// Timeout for the WAL lock, because the commit that holds it may be waiting for this thread.
const MAX_WAL_LOCK_WAIT: Duration = Duration::from_millis(100);
/// A step may use one of this many equal shares of the free space. Replicas on the same volume
/// collect at the same time, and must not fill the volume between them.
const FREE_SPACE_SHARES: u64 = 12;
/// Intervals to skip after a collection that failed or may have left garbage behind.
const BACKOFF_INTERVALS: u32 = 12;

pub(super) struct Collector {
    next_estimate: Instant,
    /// `Some` during a collection. Its steps wait until the memtables of all WAL files before this
    /// number have been flushed.
    awaited_wal: Option<u64>,
    /// Whether the collection has needed more than one step.
    is_incremental: bool,
    /// Keeps steady deletions, as in a queue, from starting one collection after another.
    ignores_tombstones_until: Instant,
}

impl Collector {
    pub(super) fn new(shared: &Shared) -> Self {
        let next_estimate = Instant::now() + shared.config.garbage_interval;
        Self {
            next_estimate,
            awaited_wal: None,
            is_incremental: false,
            ignores_tombstones_until: next_estimate,
        }
    }

    /// When [`Collector::step`] is due even if no table has changed.
    pub(super) const fn deadline(&self) -> Instant {
        self.next_estimate
    }

    /// Skips an estimate that is overdue, because the compactor has more urgent work.
    pub(super) fn postpone(&mut self, shared: &Shared) {
        if self.next_estimate <= Instant::now() {
            self.next_estimate = Instant::now() + shared.config.garbage_interval;
        }
    }

    /// Runs the next step of garbage collection. Returns whether the SSTs may have changed.
    pub(super) fn step(
        &mut self,
        shared: &Shared,
        pass: &mut ReclaimPass,
    ) -> Result<bool, StoreError> {
        let stepped = self.try_step(shared, pass);
        if stepped.is_err() {
            self.back_off(shared);
        }
        match stepped {
            // Regular compaction may not need the corrupt SST, so it can continue.
            Err(error) if !error.is_fatal() => {
                shared.read_failures.record(&error);
                Ok(false)
            }
            stepped => stepped,
        }
    }

    fn try_step(&mut self, shared: &Shared, pass: &mut ReclaimPass) -> Result<bool, StoreError> {
        if self.next_estimate <= Instant::now() {
            shared.remove_released_wals()?;
            self.estimate(shared)?;
        }
        if self.awaited_wal.is_none_or(|wal_number| shared.oldest_unflushed_wal() < wal_number) {
            return Ok(false);
        }
        let max_bytes = shared.reserve.free_bytes()? / FREE_SPACE_SHARES;
        if shared.tables.collect(pass, max_bytes)? {
            self.is_incremental = true;
        } else if self.is_incremental {
            self.back_off(shared);
        } else {
            self.awaited_wal = None;
        }
        Ok(true)
    }

    /// Estimates the garbage, and starts or stops a collection accordingly.
    fn estimate(&mut self, shared: &Shared) -> Result<(), StoreError> {
        let started = Instant::now();
        let mut garbage = shared.tables.garbage(|cf, key| {
            shared.memtables.read().newest_first().any(|memtable| memtable.contains(cf, key))
        })?;
        let pause = shared.config.garbage_interval.max(started.elapsed() * PAUSE_FACTOR);
        let pause = pause.max(shared.read_budget.charge(ESTIMATE_BYTES, since_boot()));
        self.next_estimate = Instant::now() + pause;
        if garbage.has_damaged_blob {
            shared.flush_active()?;
        }
        let since_full_memtable = shared.background.lock().filled_at.map(|at| at.elapsed());
        shared.garbage_bytes.store(garbage.dead_bytes, Ordering::Relaxed);
        if self.awaited_wal.is_none() && started < self.ignores_tombstones_until {
            garbage.n_dense_tombstones = 0;
        } else if !is_busy(&shared.config, since_full_memtable) {
            shared.add_unflushed_tombstones(&mut garbage);
        }
        if !garbage.is_worth_collecting(&shared.config, since_full_memtable) {
            self.awaited_wal = None;
        } else if self.awaited_wal.is_none() {
            tracing::debug!(?garbage, "collecting garbage");
            self.ignores_tombstones_until =
                started + shared.config.garbage_interval * BACKOFF_INTERVALS;
            (self.awaited_wal, self.is_incremental) = (shared.flush_active()?, false);
        }
        Ok(())
    }

    fn back_off(&mut self, shared: &Shared) {
        self.awaited_wal = None;
        self.next_estimate = Instant::now() + shared.config.garbage_interval * BACKOFF_INTERVALS;
    }
}

impl Shared {
    /// A quiet store may never flush its last deletions.
    fn add_unflushed_tombstones(&self, garbage: &mut Garbage) {
        let active = Arc::clone(&self.memtables.read().active);
        for cf in ColumnFamily::ALL {
            active.with_entries(cf, |entries| {
                let n_tombstones = entries.values().filter(|value| value.is_none()).count();
                garbage.add_tombstones(n_tombstones as u64, entries.len() as u64);
            });
        }
    }

    /// Returns the WAL number of the oldest unflushed memtable.
    fn oldest_unflushed_wal(&self) -> u64 {
        let memtables = self.memtables.read();
        memtables.immutable.back().unwrap_or(&memtables.active).wal_number
    }

    /// Queues the active memtable for flushing unless it is empty, and returns the WAL number that
    /// is active afterwards. Returns `None` if commits are stalled or about to stall.
    fn flush_active(&self) -> Result<Option<u64>, StoreError> {
        let Some(mut wal) = self.wal.try_lock_for(MAX_WAL_LOCK_WAIT) else { return Ok(None) };
        let memtables = self.memtables.read();
        if memtables.active.n_bytes() == 0 {
            return Ok(Some(memtables.active.wal_number));
        }
        if memtables.immutable.len() + 1 >= MAX_IMMUTABLE {
            return Ok(None);
        }
        drop(memtables);
        Ok(Some(self.rotate_memtable(&mut wal)?.wal_number))
    }

    /// Deletes the WAL files that are no longer retained for a lagging replica. Otherwise they
    /// would remain until the next flush, which never happens in an idle store.
    fn remove_released_wals(&self) -> Result<(), StoreError> {
        let first_retained = self.first_retained_wal.load(Ordering::Relaxed);
        if first_retained != u64::MAX {
            self.remove_wals(first_retained.min(self.oldest_unflushed_wal()))?;
        }
        Ok(())
    }
}
