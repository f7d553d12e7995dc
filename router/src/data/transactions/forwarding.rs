//! Shell. Brings the requests for a contended key together on one worker of the cluster (ADR 57).
//!
//! Shards nominate that worker, and the [`directory`] remembers it. A request travels from its
//! [`origin`] through a mailbox or a [`relay`], and the [`nominee`] queues it like one of its own.

use std::rc::Rc;

use ring::{ClusterVersion, Point};
use shell::clock::since_boot;
use transactions::forwarding::Message;
use transactions::{Nomination, WorkerId};

use super::Transactions;

mod directory;
mod nominee;
mod origin;
mod packing;
mod relay;
mod settlement;

pub(super) use directory::Directory;
pub(super) use origin::{Calls, MAX_RUN_BYTES};
pub(super) use relay::RelayConnections;

impl Transactions {
    /// Handles the messages of other workers, until dropped.
    pub(super) async fn receive_all(self: &Rc<Self>) {
        let Some(mut letters) = self.thread.router.mail.take(self.thread.id) else { return };
        while let Some((from, payload)) = letters.recv().await {
            match Message::decode(&payload) {
                Some(Message::Call(call)) => self.on_call(from, call),
                Some(Message::Answer(answer)) => self.on_answer(from, answer),
                None => tracing::debug!("ignored a malformed message from another worker"),
            }
        }
    }

    /// Takes note of nominations, and makes sure that others can act on those of this worker.
    pub(super) fn learn(&self, nominations: &[Nomination]) {
        for nomination in nominations {
            self.directory.borrow_mut().insert(*nomination, since_boot());
            let history = &self.thread.router.write_history;
            // A router that only forwards would never learn by itself that a key is read-mostly.
            if nomination.is_read_mostly && !history.is_read_mostly(nomination.point) {
                history.record(nomination.point, false);
            }
            if nomination.nominee.worker == self.thread.id {
                self.listen(nomination.point);
            }
        }
    }

    /// Forgets what has expired, and stays reachable wherever its keys have moved.
    pub(super) fn tick_forwarding(&self) {
        let now = since_boot();
        self.directory.borrow_mut().expire(now);
        self.ledger.borrow_mut().expire(now);
        self.return_obsolete();
        self.free_bytes();
        self.directory.borrow().own_keys().for_each(|point| self.listen(point));
        self.ledger.borrow().unfinished().for_each(|point| self.listen(point));
        self.relays.borrow_mut().close_unused(self.thread.now());
    }

    /// Connects to both shards through which the calls about a key may arrive.
    fn listen(&self, point: Point) {
        let routes = self.routes();
        for via in [point, routes.detour(point)] {
            self.relays.borrow_mut().connect(via, &routes, &self.thread);
        }
    }

    /// Sends a message, which may be lost. To another router, it goes through the owner of `via`.
    /// Returns false if there is no route.
    fn send(&self, to: WorkerId, via: Point, message: &Message) -> bool {
        let mail = &self.thread.router.mail;
        if mail.is_local(to) {
            // The workers of one process are of one release, whatever the cluster's version.
            mail.post(to, (self.thread.id, message.encode(ClusterVersion::NEWEST)));
            return true;
        }
        let mut relays = self.relays.borrow_mut();
        let relay = relays.connect(via, &self.routes(), &self.thread);
        relay.is_some_and(|relay| relay.send(to, message.encode(self.thread.version.get())))
    }
}
