//! Shell. The clients of one shard connection that wait because of a transaction's lock.
//!
//! A refusal blocks its slot only until the connection resumes it, so that the slot's other keys
//! do not wait for the lock. The refused clients also wait for the shard's wake-up.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ring::{Point, RingRange};

use crate::data::client::Client;

/// A slot is named by its first point.
#[derive(Default)]
pub(super) struct LockWaiters {
    /// The slots that the connection refuses although they are served.
    blocked_slots: BTreeSet<Point>,
    /// The clients that could not send to such a slot.
    held: Vec<Rc<Client>>,
    /// The clients that the shard has refused, by slot and ID.
    refused: BTreeMap<Point, BTreeMap<u64, Rc<Client>>>,
}

impl LockWaiters {
    pub(super) fn block(&mut self, slot: RingRange) {
        self.blocked_slots.insert(slot.start());
    }

    pub(super) fn add_refused(&mut self, slot: RingRange, client: &Rc<Client>) {
        self.block(slot);
        let id = client.state.borrow().session.id();
        self.refused.entry(slot.start()).or_default().insert(id, Rc::clone(client));
    }

    /// Registers the client if `range` has a blocked slot, and returns whether it has.
    pub(super) fn hold(&mut self, range: RingRange, client: &Rc<Client>) -> bool {
        let is_blocked = self.blocked_slots.range(range.start()..=range.last()).next().is_some();
        if is_blocked && !self.held.last().is_some_and(|last| Rc::ptr_eq(last, client)) {
            self.held.push(Rc::clone(client));
        }
        is_blocked
    }

    /// Wakes the held clients if the connection has resumed a slot.
    pub(super) fn on_resume(&mut self, is_refused: impl Fn(Point) -> bool) {
        let n_blocked = self.blocked_slots.len();
        if n_blocked == 0 {
            return;
        }
        self.blocked_slots.retain(|slot| is_refused(*slot));
        if self.blocked_slots.len() < n_blocked {
            self.held.drain(..).for_each(|client| client.on_unlocked());
        }
    }

    pub(super) fn on_wakeup(&mut self, slot: Point) {
        self.refused.remove(&slot).unwrap_or_default().values().for_each(|it| it.on_unlocked());
    }
}
