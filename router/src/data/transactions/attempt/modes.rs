//! Shell. Decides which of an attempt's locks are shared, and which count as accesses for eviction.

use std::collections::BTreeSet;

use commands::Growth;
use ring::Point;
use runner::{Needs, Rehearsal};
use store::RecordKey;
use transactions::{Extent, Lock, LockMode, Write};

use super::{AbortReason, Attempt, needing};
use crate::data::transactions::Transactions;
use crate::data::transactions::candidacy::yields_to_nominees;
use crate::data::transactions::job::Job;
use crate::data::transactions::scheduler::Batch;

/// The keys of a batch that may write.
#[derive(Default)]
pub(super) struct Modes {
    /// Those that it does not expect to write.
    shared: BTreeSet<Point>,
    /// Those that it has asked for so far. They may repeat.
    locked: Vec<Point>,
}

impl Modes {
    pub(super) fn of(batch: &Batch<Job>) -> Self {
        let entries = batch.entries.iter().filter(|_| batch.mode == LockMode::Exclusive);
        let mut shared: BTreeSet<Point> =
            entries.clone().flat_map(|it| &it.shared).copied().collect();
        for point in entries.flat_map(|entry| &entry.exclusive) {
            shared.remove(point);
        }
        Self { shared, locked: Vec::new() }
    }
}

impl Attempt<'_, '_> {
    pub(super) fn yields_to_nominees(&self) -> bool {
        yields_to_nominees(self.options.candidate, self.batch)
    }

    /// Chooses the modes for a later round, and claims its exclusive keys. If another batch or a
    /// nominee has one, it is better to join the requests there.
    pub(super) fn claim(&self, needs: &Needs, rehearsal: &Rehearsal) -> Result<(), AbortReason> {
        if self.batch.mode != LockMode::Exclusive {
            let writers = rehearsal.unlocked_writers();
            return if writers.is_empty() { Ok(()) } else { Err(AbortReason::Writes(writers)) };
        }
        let Transactions { thread, scheduler, directory, .. } = self.service;
        let shared = &mut self.modes.borrow_mut().shared;
        for point in &needs.written {
            shared.remove(point);
        }
        let may_share = self.jobs().all(|job| self.service.may_share(job));
        for (key, _) in &needs.keys {
            let point = key.point();
            if may_share
                && needs.written.binary_search(&point).is_err()
                && thread.router.write_history.is_read_mostly(point)
            {
                shared.insert(point);
            }
            let is_taken = || !scheduler.borrow_mut().claim(self.holder, point);
            if !shared.contains(&point) && is_taken() && self.may_yield()
                || directory.borrow().is_foreign(point) && self.yields_to_nominees()
            {
                return Err(yield_key(key, Some(rehearsal)));
            }
        }
        Ok(())
    }

    /// Marks the keys of a request that are only to be read.
    pub(super) fn mark_shared(&self, lock: &mut Lock) {
        if lock.mode == LockMode::Exclusive && self.options.candidate.is_some() {
            let Modes { shared, locked } = &mut *self.modes.borrow_mut();
            locked.extend(lock.points());
            lock.options.shared = lock.points().filter(|point| shared.contains(point)).collect();
            lock.options.shared.sort_unstable();
        }
    }

    /// Counts the accesses of a batch in which some request has NO-TOUCH. Only the finished
    /// rehearsal knows who has used which key, so this takes a round of its own, if there are any.
    pub(super) async fn touch(&self, rehearsal: &Rehearsal) -> Result<(), AbortReason> {
        let keys = rehearsal.touched().into_iter().map(|key| (key.clone(), Extent::Nothing));
        let needs = Needs { keys: keys.collect(), ..Needs::default() };
        if needs.keys.is_empty() {
            return Ok(());
        }
        let mut locks = self.divide(needs, Some(rehearsal))?;
        locks.values_mut().for_each(|lock| lock.options.is_no_touch = false);
        self.lock(locks, rehearsal.n_bytes(), Some(rehearsal)).await.map(drop)
    }

    /// Remembers which of the locked keys are among the `writes`, which are in ascending order.
    pub(super) fn record_writes(&self, writes: &[(RecordKey, Write, Growth)]) {
        let mut locked = self.modes.take().locked;
        locked.sort_unstable();
        locked.dedup();
        for point in locked {
            let is_written = writes.binary_search_by_key(&point, |(key, ..)| key.point()).is_ok();
            self.service.thread.router.write_history.record(point, is_written);
        }
    }
}

/// Gives up, so that the requests that need a key can be scheduled with its other users.
pub(super) fn yield_key(key: &RecordKey, rehearsal: Option<&Rehearsal>) -> AbortReason {
    let requests = needing(rehearsal, |point| point == key.point());
    AbortReason::Blocked { key: key.clone(), cause: None, requests }
}
