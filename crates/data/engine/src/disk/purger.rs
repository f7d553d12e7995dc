//! Shell. Runs [purges](crate::purge) on the compaction thread.
//!
//! A purge flushes the memtables, rewrites the SSTs that hold deleted data, and lets the older WAL
//! files expire. The file `PURGE` keeps its schedule and progress across restarts. No data depends
//! on that file: without it, the next purge only examines more.

use std::fs;
use std::sync::atomic::Ordering;

use shell::clock::{Clock as _, SystemClock};
use shell::durable_file::replace;
use tokio::time::Instant;

use super::collector::MAX_WAL_LOCK_WAIT;
use super::log_limit::REPLICAS_PER_VOLUME;
use super::{Shared, read_flushed_position};
use crate::purge::{Age, Cursor, PurgeState};
use crate::tables::Purged;
use crate::{StoreError, Task};

const FILE: &str = "PURGE";

pub(super) struct Purger {
    state: PurgeState,
    /// The contents of the file.
    saved: Option<PurgeState>,
    /// The start time of a purge that waits for its flush, and what it waits for.
    starting: Option<(u64, Awaited)>,
    next_check: Instant,
    next_step: Instant,
}

#[derive(Clone, Copy)]
enum Awaited {
    /// The log must be applied up to this index. That takes a while after a replica has started.
    Entry(u64),
    /// The memtables of all WAL files before this number must be flushed.
    Flush(u64),
}

impl Purger {
    pub(super) fn new(shared: &Shared) -> Self {
        let saved = fs::read(shared.dir.join(FILE)).ok().and_then(|it| PurgeState::decode(&it));
        // The SSTs of an earlier release or of a snapshot may have held deleted data for long.
        let created_ms = || shared.tables.oldest_table_ms().unwrap_or_else(now_ms);
        let mut state = saved.clone().unwrap_or_else(|| PurgeState::new(created_ms()));
        // The numbers start over if recovery finds no file.
        state.flushed_wal_end = state.flushed_wal_end.min(shared.oldest_unflushed_wal());
        state.expired_wal_end = state.expired_wal_end.min(state.flushed_wal_end);
        let next_check = Instant::now() + shared.config.purge_check_interval();
        Self { state, saved, starting: None, next_check, next_step: next_check }
    }

    /// When [`Purger::step`] is due even if no table has changed.
    pub(super) fn deadline(&self) -> Instant {
        self.state.cursor.stage().map_or(self.next_check, |_| self.next_check.min(self.next_step))
    }

    /// Runs the next step, if one is due. Returns whether an SST has been replaced.
    pub(super) fn step(&mut self, shared: &Shared, is_busy: bool) -> Result<bool, StoreError> {
        let started = Instant::now();
        let age = Age::of(&shared.config, self.state.started_ms, now_ms());
        if self.next_check <= started {
            self.next_check = started + shared.config.purge_check_interval();
            self.check_schedule(shared, age)?;
            self.save(shared);
        }
        let age = Age::of(&shared.config, self.state.started_ms, now_ms());
        let yields = is_busy && age == Age::Recent;
        if self.state.cursor.stage().is_none() || started < self.next_step || yields {
            return Ok(false);
        }
        self.purge_next(shared, age)
    }

    fn check_schedule(&mut self, shared: &Shared, age: Age) -> Result<(), StoreError> {
        if age >= Age::Late {
            self.state.expired_wal_end = self.state.flushed_wal_end;
        }
        shared.retention.expire_before(self.state.expired_wal_end);
        shared.remove_released_wals()?;
        // An entry that was applied after its file had been rotated keeps that file until now.
        if shared.first_retained_wal.load(Ordering::Relaxed) < self.state.expired_wal_end {
            shared.flush_applied(0)?;
        }
        if age == Age::Outdated && self.state.cursor.stage().is_none() {
            self.start(shared)?;
        }
        Ok(())
    }

    /// Starts a purge as soon as everything that the log holds now has been flushed.
    fn start(&mut self, shared: &Shared) -> Result<(), StoreError> {
        let last_entry = || Some(shared.wal.try_lock_for(MAX_WAL_LOCK_WAIT)?.last().index);
        self.starting = self.starting.or_else(|| Some((now_ms(), Awaited::Entry(last_entry()?))));
        match self.starting {
            Some((started_ms, Awaited::Entry(index))) => {
                if let Some(end) = shared.flush_applied(index)? {
                    self.starting = Some((started_ms, Awaited::Flush(end)));
                }
            }
            Some((started_ms, Awaited::Flush(end))) if shared.oldest_unflushed_wal() >= end => {
                self.starting = None;
                self.state.started_ms = started_ms;
                self.state.flushed_wal_end = end;
                self.state.target = shared.tables.flush_mark();
                self.state.cursor = Cursor::default();
            }
            _ => {}
        }
        Ok(())
    }

    fn purge_next(&mut self, shared: &Shared, age: Age) -> Result<bool, StoreError> {
        let started = Instant::now();
        let PurgeState { cursor, purged, target, .. } = &mut self.state;
        let before = cursor.clone();
        let outcome = match shared.tables.purge_next(cursor, *purged, shared.max_purged_bytes()?) {
            Err(error) if error.is_no_space() => Ok(Purged::LacksRoom),
            outcome => outcome,
        };
        let task = if age == Age::Recent { Task::Purge } else { Task::LatePurge };
        self.next_step = Instant::now() + shared.pacer.pause_after(task, started.elapsed());
        match &outcome {
            Ok(Purged::Nothing | Purged::Replaced) => {}
            Ok(Purged::LacksRoom) if age < Age::Overdue => {
                *cursor = before;
                self.next_step += shared.config.purge_check_interval();
            }
            Ok(Purged::LacksRoom) => {
                tracing::warn!("deleted data stays in an SST, because the volume is nearly full");
                *target = *purged;
            }
            Err(error) if error.is_fatal() => return outcome.map(|_| false),
            Err(error) => {
                shared.read_failures.record(error);
                *target = *purged;
            }
        }
        if cursor.stage().is_none() {
            tracing::debug!("finished a purge of deleted data");
            *purged = *target;
        }
        Ok(matches!(outcome, Ok(Purged::Replaced)))
    }

    /// After a failure, a restart repeats some work.
    fn save(&mut self, shared: &Shared) {
        if self.saved.as_ref() != Some(&self.state) {
            match replace(&shared.dir.join(FILE), &self.state.encode()) {
                Ok(()) => self.saved = Some(self.state.clone()),
                Err(error) => tracing::debug!(%error, "cannot store the progress of a purge"),
            }
        }
    }
}

impl Shared {
    /// Queues all applied entries for flushing, and returns the WAL number that is then active.
    /// Returns `None` if the log has an unapplied entry up to `min_index`, or commits are stalled.
    fn flush_applied(&self, min_index: u64) -> Result<Option<u64>, StoreError> {
        let Some(wal) = self.wal.try_lock_for(MAX_WAL_LOCK_WAIT) else { return Ok(None) };
        let (applied, last) = (wal.applied.index, wal.last().index);
        drop(wal);
        if applied < min_index.min(last) {
            return Ok(None);
        }
        // Entries without changes leave the memtable empty, but must be flushed to leave the log.
        let flushed = read_flushed_position(&self.dir, &self.tables);
        self.flush_active(flushed.is_ok_and(|flushed| flushed.index < applied))
    }

    /// The largest SST that may be copied. The other replicas on the volume may do the same, and
    /// a backup or a replica's snapshot keeps the replaced SSTs.
    fn max_purged_bytes(&self) -> Result<u64, StoreError> {
        let spare_bytes = self.reserve.free_bytes()?.saturating_sub(self.config.disk_reserve_bytes);
        Ok((spare_bytes / REPLICAS_PER_VOLUME).saturating_sub(self.snapshots.pinned_bytes()))
    }
}

fn now_ms() -> u64 {
    SystemClock::new().unix_ms()
}
