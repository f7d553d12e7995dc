//! Pure. The model's clients. Each runs one operation at a time, and gets its reply once the data
//! that the operation depends on is on disk.

use std::hash::{Hash, Hasher};

use handoff::Version;
use handoff::invariants::Stored;
use ring::Point;

use crate::scenario::{Operation, Scenario};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Client {
    /// The number of operations that the client may still start.
    pub(crate) left: u8,
    /// The client's id in histories. It changes after an operation that gets no reply.
    pub(crate) thread: u8,
    /// The operation in flight.
    pub(crate) in_flight: Option<InFlight>,
}

/// An operation that has been executed but not yet acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct InFlight {
    /// The shard that executed the operation.
    pub(crate) shard: usize,
    /// The point of the key.
    pub(crate) point: Point,
    pub(crate) operation: Operation,
    /// The record that was written or read.
    pub(crate) found: Option<Stored>,
    /// The version that must be durable on the shard before it replies.
    pub(crate) depends: Version,
}

impl Client {
    pub(crate) fn all(scenario: &Scenario) -> Vec<Self> {
        let client = |thread| Self { left: scenario.n_operations, thread, in_flight: None };
        (0..scenario.n_clients).map(client).collect()
    }

    /// Takes the operation in flight if the given shard can now acknowledge it.
    pub(crate) fn take_acknowledged(&mut self, shard: usize, durable: Version) -> Option<InFlight> {
        self.in_flight.take_if(|in_flight| in_flight.shard == shard && in_flight.depends <= durable)
    }

    /// Takes the operation in flight if it ran on `shard`, which has crashed. Its outcome is
    /// unknown, so the client continues under a new id.
    pub(crate) fn take_lost(&mut self, shard: usize, n_clients: u8) -> Option<InFlight> {
        let lost = self.in_flight.take_if(|in_flight| in_flight.shard == shard)?;
        self.thread += n_clients;
        Some(lost)
    }

    /// Hashes the clients. Their ids and order count only if `are_named` is set, which checking
    /// histories requires. Otherwise, states that differ only in those are searched once.
    pub(crate) fn hash_all(clients: &[Self], are_named: bool, to: &mut impl Hasher) {
        if are_named {
            return clients.hash(to);
        }
        let mut alike: Vec<_> =
            clients.iter().map(|client| (client.left, &client.in_flight)).collect();
        alike.sort_unstable();
        alike.hash(to);
    }
}
