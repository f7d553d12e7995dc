//! Shell. Frees the space of deleted and overwritten records on a volume that is not full.
//!
//! The compactor thread estimates the garbage of each tree periodically, and collects it whenever
//! no regular compaction is due. The estimate comes from the tables, so it needs no state that a
//! restart or a follower would lack.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use shell::clock::{Clock as _, SystemClock};
use tokio::time::Instant;

use super::{MAX_IMMUTABLE, Shared};
use crate::garbage::{TRIM_LIFETIME_MS, TRIMMED_AT_KEY, Tolerance, is_worth_flushing};
use crate::tables::ReclaimPass;
use crate::{ColumnFamily, RANDOM_READ_BYTES, StoreError, Task};

/// Timeout for the WAL lock, because the commit that holds it may be waiting for this thread.
pub(super) const MAX_WAL_LOCK_WAIT: Duration = Duration::from_millis(100);
/// A step may use one of this many equal shares of the free space. Replicas on the same volume
/// collect at the same time, and must not fill the volume between them.
pub(super) const FREE_SPACE_SHARES: u64 = 12;
/// Intervals to skip after a collection that failed or may have left garbage behind.
const BACKOFF_INTERVALS: u32 = 12;

pub(super) struct Collector {
    next_estimate: Instant,
    paused_until: Option<Instant>,
    collection: Option<Collection>,
    /// Keeps steady deletions, as in a queue, from starting one collection after another.
    ignores_tombstones_until: Instant,
    /// The value of [`TRIMMED_AT_KEY`] at the last estimate, and when a collection last started.
    seen_trim_ms: Option<u64>,
    collected_trim_ms: Option<u64>,
    /// The active memtable at the last estimate.
    seen_fill: Fill,
    /// The number of trims whose records have been flushed and collected.
    pub(super) n_collected_trims: u64,
}

/// The size of the active memtable at some time.
struct Fill {
    wal_number: u64,
    n_bytes: u64,
    at: Instant,
}

impl Fill {
    fn of(shared: &Shared) -> Self {
        let active = &shared.memtables.read().active;
        Self { wal_number: active.wal_number, n_bytes: active.n_bytes(), at: Instant::now() }
    }
}

struct Collection {
    /// The trees that are left. The last is being collected.
    trees: Vec<ColumnFamily>,
    /// The steps wait until the memtables of all WAL files before this number have been flushed.
    awaited_wal: u64,
    /// Whether it has needed more than one step for a tree.
    is_incremental: bool,
    /// Whether it follows a trim. It then visits each tree once, whatever later estimates say.
    is_for_trim: bool,
}

impl Collector {
    pub(super) fn new(shared: &Shared) -> Self {
        let next_estimate = Instant::now() + shared.config.garbage_interval;
        Self {
            next_estimate,
            paused_until: None,
            collection: None,
            ignores_tombstones_until: next_estimate,
            seen_trim_ms: None,
            collected_trim_ms: None,
            seen_fill: Fill::of(shared),
            n_collected_trims: 0,
        }
    }

    /// When [`Collector::step`] is due even if no table has changed.
    pub(super) fn deadline(&self) -> Instant {
        self.paused_until.map_or(self.next_estimate, |until| until.min(self.next_estimate))
    }

    /// Skips an estimate that is overdue, because the compactor has more urgent work.
    pub(super) fn postpone(&mut self, shared: &Shared) {
        self.paused_until = None;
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
        if let Err(error) = &stepped {
            let is_for_trim = self.collection.take().is_some_and(|it| it.is_for_trim);
            self.collected_trim_ms.take_if(|_| is_for_trim && error.is_no_space());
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
            self.estimate(shared, pass)?;
        }
        let started = Instant::now();
        self.paused_until.take_if(|until| *until <= started);
        let Some(collection) = &mut self.collection else { return Ok(false) };
        if shared.oldest_unflushed_wal() < collection.awaited_wal || self.paused_until.is_some() {
            return Ok(false);
        }
        let max_bytes = shared.reserve.free_bytes()? / FREE_SPACE_SHARES;
        match collection.trees.last() {
            Some(cf) if shared.tables.collect(*cf, pass, max_bytes)? => {
                collection.is_incremental = true;
            }
            _ => drop(collection.trees.pop()),
        }
        let pause = shared.pacer.pause_after(Task::TableGarbage, started.elapsed());
        self.paused_until = Some(Instant::now() + pause);
        if let Some(finished) = self.collection.take_if(|it| it.trees.is_empty()) {
            self.n_collected_trims += u64::from(finished.is_for_trim);
            if finished.is_incremental && !finished.is_for_trim {
                self.back_off(shared);
            }
        }
        Ok(true)
    }

    /// Estimates the garbage, and starts or stops a collection accordingly.
    fn estimate(&mut self, shared: &Shared, pass: &mut ReclaimPass) -> Result<(), StoreError> {
        let started = Instant::now();
        // A rescale trims many times, so the collection waits for a pause between them.
        let trim_ms = shared.recent_trim_ms();
        let is_settled = std::mem::replace(&mut self.seen_trim_ms, trim_ms) == trim_ms;
        let is_for_trim = is_settled && trim_ms.is_some() && trim_ms != self.collected_trim_ms;
        let tolerance = if is_for_trim { Tolerance::Minimal } else { shared.tolerance() };
        let (n_new_bytes, elapsed) = self.growth(shared);
        let tolerance = tolerance.after_growth(&shared.config, n_new_bytes, elapsed);
        let ignores_tombstones =
            self.collection.is_none() && started < self.ignores_tombstones_until;
        let mut trees = Vec::new();
        let mut needs_flush = tolerance != Tolerance::Busy && shared.has_dense_tombstones();
        let mut dead_bytes = 0;
        let mut n_lookups = 0;
        for cf in ColumnFamily::ALL {
            let is_in_memory = |key: &[u8]| {
                shared.memtables.read().newest_first().any(|memtable| memtable.contains(cf, key))
            };
            let (mut garbage, n_new_lookups) = shared.tables.garbage(cf, is_in_memory)?;
            if ignores_tombstones {
                garbage.n_dense_tombstones = 0;
            }
            // The sample is too small to tell a few percent from none, so a trim skips no records.
            let is_trimmed = is_for_trim && cf == ColumnFamily::Records;
            if is_trimmed || garbage.is_worth_collecting(&shared.config, tolerance) {
                trees.insert(0, cf);
            }
            needs_flush |= garbage.has_damaged_blob;
            dead_bytes += garbage.dead_bytes;
            n_lookups += n_new_lookups;
        }
        shared.garbage_bytes.store(dead_bytes, Ordering::Relaxed);
        let for_reads = shared.pacer.pause_after_read(n_lookups * RANDOM_READ_BYTES);
        let pause = shared.pacer.pause_after(Task::GarbageEstimate, started.elapsed());
        self.next_estimate =
            Instant::now() + pause.max(for_reads).max(shared.config.garbage_interval);
        if needs_flush {
            shared.flush_active(false)?;
        }
        self.collection.take_if(|it| !it.is_for_trim && (is_for_trim || trees.is_empty()));
        if self.collection.is_none()
            && !trees.is_empty()
            && let Some(awaited_wal) = shared.flush_active(false)?
        {
            tracing::debug!(?trees, dead_bytes, is_for_trim, "collecting garbage");
            self.ignores_tombstones_until =
                started + shared.config.garbage_interval * BACKOFF_INTERVALS;
            self.collected_trim_ms = if is_for_trim { trim_ms } else { self.collected_trim_ms };
            *pass = if is_for_trim { ReclaimPass::after_trim() } else { ReclaimPass::default() };
            self.collection =
                Some(Collection { trees, awaited_wal, is_incremental: false, is_for_trim });
        }
        Ok(())
    }

    /// The bytes by which the active memtable has grown since the last call, and in what time.
    fn growth(&mut self, shared: &Shared) -> (u64, Duration) {
        let before = std::mem::replace(&mut self.seen_fill, Fill::of(shared));
        let Fill { wal_number, n_bytes, at } = self.seen_fill;
        let n_old_bytes = if wal_number == before.wal_number { before.n_bytes } else { 0 };
        (n_bytes.saturating_sub(n_old_bytes), at - before.at)
    }

    fn back_off(&mut self, shared: &Shared) {
        self.next_estimate = Instant::now() + shared.config.garbage_interval * BACKOFF_INTERVALS;
    }
}

impl Shared {
    /// How much garbage the store puts up with, apart from that of trims.
    pub(super) fn tolerance(&self) -> Tolerance {
        let work = self.background.lock();
        if work.is_short_of_space {
            return Tolerance::ShortOfSpace;
        }
        Tolerance::of(&self.config, work.filled_at.map(|at| at.elapsed()))
    }

    /// The value of [`TRIMMED_AT_KEY`], unless it is old or unreadable.
    fn recent_trim_ms(&self) -> Option<u64> {
        let trim_ms = u64::from_be_bytes(*self.get_meta(TRIMMED_AT_KEY).ok()??.first_chunk()?);
        (trim_ms.abs_diff(SystemClock::new().unix_ms()) < TRIM_LIFETIME_MS).then_some(trim_ms)
    }

    /// A quiet store may never flush its last deletions.
    fn has_dense_tombstones(&self) -> bool {
        let active = Arc::clone(&self.memtables.read().active);
        ColumnFamily::ALL.into_iter().any(|cf| {
            active.with_entries(cf, |entries| {
                let n_tombstones = entries.values().filter(|value| value.is_none()).count();
                is_worth_flushing(n_tombstones as u64, entries.len() as u64)
            })
        })
    }

    /// Returns the WAL number of the oldest unflushed memtable.
    pub(super) fn oldest_unflushed_wal(&self) -> u64 {
        let memtables = self.memtables.read();
        memtables.immutable.back().unwrap_or(&memtables.active).wal_number
    }

    /// Queues the active memtable for flushing, and returns the WAL number that is active
    /// afterwards. Returns `None` if commits are stalled or about to stall.
    pub(super) fn flush_active(&self, even_if_empty: bool) -> Result<Option<u64>, StoreError> {
        let Some(mut wal) = self.wal.try_lock_for(MAX_WAL_LOCK_WAIT) else { return Ok(None) };
        let memtables = self.memtables.read();
        if memtables.active.n_bytes() == 0 && !even_if_empty {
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
    pub(super) fn remove_released_wals(&self) -> Result<(), StoreError> {
        let first_retained = self.first_retained_wal.load(Ordering::Relaxed);
        if first_retained != u64::MAX {
            self.remove_wals(first_retained.min(self.oldest_unflushed_wal()))?;
        }
        Ok(())
    }
}
