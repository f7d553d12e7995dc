//! Shell. Carries wake-ups to the connections whose requests have met a lock, and provides the
//! timers of transactions across shards.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use router_protocol::wakeup::Wakeup;
use shell::clock::since_boot;
use tokio::sync::Notify;

/// The wake-ups that one connection has yet to send.
#[derive(Default)]
pub(super) struct Mailbox {
    pub(super) wakeups: RefCell<BTreeSet<Wakeup>>,
    pub(super) filled: Notify,
}

/// The mailboxes of the open connections, by their IDs.
#[derive(Default)]
pub(super) struct Mailboxes(RefCell<BTreeMap<u64, Rc<Mailbox>>>);

impl Mailboxes {
    pub(super) fn open(&self, connection: u64) -> Rc<Mailbox> {
        Rc::clone(self.0.borrow_mut().entry(connection).or_default())
    }

    pub(super) fn close(&self, connection: u64) {
        self.0.borrow_mut().remove(&connection);
    }

    pub(super) fn send(&self, connection: u64, wakeup: Wakeup) {
        if let Some(mailbox) = self.0.borrow().get(&connection) {
            mailbox.wakeups.borrow_mut().insert(wakeup);
            mailbox.filled.notify_one();
        }
    }
}

/// A deadline that other tasks can bring forward. It is measured since system boot.
#[derive(Default)]
pub(super) struct Alarm {
    deadline: Cell<Option<Duration>>,
    changed: Notify,
}

impl Alarm {
    /// Makes the alarm ring at `deadline`, unless it is set to an earlier time.
    pub(super) fn ring_by(&self, deadline: Duration) {
        if self.deadline.get().is_none_or(|current| deadline < current) {
            self.deadline.set(Some(deadline));
            self.changed.notify_one();
        }
    }

    /// Waits for the deadline, and clears it. Cancelling the wait has no effect.
    pub(super) async fn wait(&self) {
        loop {
            let changed = self.changed.notified();
            match self.deadline.get().map(|deadline| deadline.saturating_sub(since_boot())) {
                None => changed.await,
                Some(Duration::ZERO) => return self.deadline.set(None),
                Some(delay) => {
                    let _ = tokio::time::timeout(delay, changed).await;
                }
            }
        }
    }
}
