//! A replica group with instant message delivery, for deterministic tests.

use std::collections::BTreeMap;
use std::time::Duration;

use super::disk::Disk;
use crate::{Entry, LeaseDuration, LogFault, Message, Replica, ReplicaId, TICK};

#[derive(Default)]
pub(super) struct Group {
    pub(super) replicas: BTreeMap<ReplicaId, Replica<Disk>>,
    pub(super) now: Duration,
    /// The errors that replicas returned for incoming messages.
    pub(super) faults: Vec<LogFault>,
    /// The entries that each replica has applied since it started.
    pub(super) applied: BTreeMap<ReplicaId, Vec<Entry>>,
}

impl Group {
    /// Creates a group with one replica, the leader.
    pub(super) fn new() -> Self {
        let mut group = Self::default();
        group.start(1);
        group.tick(40);
        assert_eq!(group.voters(), [1]);
        group
    }

    /// Creates a group of three replicas, led by replica 1.
    pub(super) fn of_three() -> Self {
        let mut group = Self::new();
        group.start(2);
        group.start(3);
        group.reconcile_members(&[1, 2, 3]);
        assert_eq!(group.voters(), [1, 2, 3]);
        group
    }

    /// Like [`Group::of_three`], but these replicas have fast failover with the default lease.
    pub(super) fn with_fast_failover(ids: &[ReplicaId]) -> Self {
        let mut group = Self::of_three();
        for id in ids {
            let replica = group.replicas.remove(id).unwrap();
            group.replicas.insert(*id, replica.with_fast_failover(Some(LeaseDuration::default())));
        }
        let now = group.now;
        group.leader().confirm_leadership(now);
        while group.deliver_all() {}
        group
    }

    pub(super) fn start(&mut self, id: ReplicaId) {
        self.start_with(id, &Disk::new(&[1]));
    }

    pub(super) fn start_with(&mut self, id: ReplicaId, disk: &Disk) {
        let (replica, committed) = Replica::start(id, disk.open(), self.now).unwrap();
        self.replicas.insert(id, replica);
        self.applied.insert(id, committed);
    }

    /// Kills a replica and returns its disk.
    pub(super) fn kill(&mut self, id: ReplicaId) -> Disk {
        self.replicas.remove(&id).unwrap().log().clone()
    }

    pub(super) fn leader(&mut self) -> &mut Replica<Disk> {
        self.replicas.values_mut().find(|replica| replica.is_leader()).unwrap()
    }

    pub(super) fn voters(&mut self) -> Vec<ReplicaId> {
        self.leader().voters()
    }

    pub(super) fn tick(&mut self, n_ticks: u32) {
        for _ in 0..n_ticks {
            self.now += TICK;
            let now = self.now;
            self.replicas.values_mut().for_each(|replica| replica.tick(now));
            while self.deliver_all() {}
        }
    }

    /// Delivers one round of messages, and returns whether there were any.
    pub(super) fn deliver_all(&mut self) -> bool {
        let ids: Vec<_> = self.replicas.keys().copied().collect();
        let messages: Vec<_> = ids.into_iter().flat_map(|id| self.outgoing(id)).collect();
        let any = !messages.is_empty();
        self.deliver(messages);
        any
    }

    /// Completes a replica's pending writes and returns its outgoing messages.
    pub(super) fn outgoing(&mut self, id: ReplicaId) -> Vec<Message> {
        let (replica, mut messages) = (self.replicas.get_mut(&id).unwrap(), Vec::new());
        while let Some((pending, sent)) = replica.begin_write() {
            messages.extend(sent);
            let (sent, committed) = replica.end_write(pending, self.now).unwrap();
            messages.extend(sent);
            self.applied.entry(id).or_default().extend(committed);
        }
        replica.pace(messages, self.now)
    }

    pub(super) fn deliver(&mut self, messages: Vec<Message>) {
        for message in messages {
            if let Some(replica) = self.replicas.get_mut(&message.to) {
                self.faults.extend(replica.receive(message, self.now).err());
            }
        }
    }

    /// Drives the membership towards these replicas.
    pub(super) fn reconcile_members(&mut self, replicas: &[ReplicaId]) {
        for _ in 0..20 {
            self.leader().reconcile_members(replicas);
            self.tick(1);
        }
    }
}
