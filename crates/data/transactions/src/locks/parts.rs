//! Pure. The parts of units in the lock table. A part holds no ticket: it queues like an attempt,
//! and its vote then holds its keys like an intent.

use std::time::Duration;

use ring::Point;

use super::claim::{Rank, must_wait};
use super::{Demand, LOCK_BYTES, LockOwner, LockTable, Locks};
use crate::message::{Access, LockMode, Priority, TransactionId};

impl<W: Copy + Ord> LockTable<W> {
    /// Gives up the part's place in the queues, and returns whether it may have all its `locks`. If
    /// so, their younger holders have been wounded.
    pub(crate) fn admit_part(
        &mut self,
        id: TransactionId,
        priority: Priority,
        (locks, access): (&[(Point, LockMode)], Access),
    ) -> bool {
        if let Some(mut place) = self.attempts.remove(&id) {
            self.leave_queues(&mut place);
        }
        let rank = Rank { priority, id };
        let demand = Demand { access, lock: None };
        if locks.iter().any(|&(point, mode)| must_wait(self.claims(point), rank, mode))
            || self.must_wait_for_databases(rank, demand)
        {
            return false;
        }
        if !self.attempts.is_empty() {
            self.grant_databases(rank, demand);
            locks.iter().for_each(|&(point, mode)| self.wound(rank, point, mode));
        }
        true
    }

    /// Whether another attempt with this many locks would keep the table within `max_bytes`.
    pub(crate) fn has_room(&self, n_locks: usize, max_bytes: usize) -> bool {
        self.n_bytes() + (1 + n_locks) * LOCK_BYTES <= max_bytes
    }

    /// Queues a part that was not admitted. `waiter` is woken by `until` at the latest.
    pub(crate) fn queue_part(
        &mut self,
        id: TransactionId,
        priority: Priority,
        (locks, access): (Locks, Access),
        waiter: W,
        until: Duration,
    ) {
        let mut place = LockOwner::new(Rank { priority, id }, LockMode::Exclusive, waiter);
        place.demand.access = access;
        self.n_locks += locks.len();
        self.enter_queues(&mut place, locks);
        self.insert(place, until);
    }
}
