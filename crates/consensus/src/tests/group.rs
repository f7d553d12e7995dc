//! A replica group with instant message delivery, for deterministic tests.

use std::collections::BTreeMap;
use std::time::Duration;

use super::disk::Disk;
use crate::{CopyId, Entry, LogFault, Message, ServerCopy, TICK};

#[derive(Default)]
pub(super) struct Group {
    pub(super) copies: BTreeMap<CopyId, ServerCopy<Disk>>,
    pub(super) now: Duration,
    /// The errors that replicas returned for incoming messages.
    pub(super) faults: Vec<LogFault>,
    /// The entries that each replica has applied since it started.
    pub(super) applied: BTreeMap<CopyId, Vec<Entry>>,
}

impl Group {
    /// Creates a group with one replica, the leader.
    pub(super) fn new() -> Self {
        let mut group = Self::default();
        group.start(1);
        group.pass(40);
        assert_eq!(group.voters(), [1]);
        group
    }

    /// Creates a group of three replicas, led by replica 1.
    pub(super) fn of_three() -> Self {
        let mut group = Self::new();
        group.start(2);
        group.start(3);
        group.settle(&[1, 2, 3]);
        assert_eq!(group.voters(), [1, 2, 3]);
        group
    }

    pub(super) fn start(&mut self, id: CopyId) {
        self.start_with(id, &Disk::new(&[1]));
    }

    pub(super) fn start_with(&mut self, id: CopyId, disk: &Disk) {
        let (copy, committed) = ServerCopy::start(id, disk.open(), self.now).unwrap();
        self.copies.insert(id, copy);
        self.applied.insert(id, committed);
    }

    /// Kills a replica and returns its disk.
    pub(super) fn kill(&mut self, id: CopyId) -> Disk {
        self.copies.remove(&id).unwrap().log().clone()
    }

    pub(super) fn leader(&mut self) -> &mut ServerCopy<Disk> {
        self.copies.values_mut().find(|copy| copy.leads()).unwrap()
    }

    pub(super) fn voters(&mut self) -> Vec<CopyId> {
        self.leader().voters()
    }

    pub(super) fn pass(&mut self, n_ticks: u32) {
        for _ in 0..n_ticks {
            self.now += TICK;
            let now = self.now;
            self.copies.values_mut().for_each(|copy| copy.tick(now));
            while self.talk() {}
        }
    }

    /// Delivers one round of messages, and returns whether there were any.
    pub(super) fn talk(&mut self) -> bool {
        let ids: Vec<_> = self.copies.keys().copied().collect();
        let messages: Vec<_> = ids.into_iter().flat_map(|id| self.said_by(id)).collect();
        let any = !messages.is_empty();
        self.deliver(messages);
        any
    }

    /// Completes a replica's pending writes and returns its outgoing messages.
    pub(super) fn said_by(&mut self, id: CopyId) -> Vec<Message> {
        let (copy, mut messages) = (self.copies.get_mut(&id).unwrap(), Vec::new());
        while let Some((writing, sent)) = copy.begin_write() {
            messages.extend(sent);
            let (sent, committed) = copy.end_write(writing, self.now).unwrap();
            messages.extend(sent);
            self.applied.entry(id).or_default().extend(committed);
        }
        copy.pace(messages, self.now)
    }

    pub(super) fn deliver(&mut self, messages: Vec<Message>) {
        for message in messages {
            if let Some(copy) = self.copies.get_mut(&message.to) {
                self.faults.extend(copy.receive(message, self.now).err());
            }
        }
    }

    /// Drives the membership towards these replicas.
    pub(super) fn settle(&mut self, copies: &[CopyId]) {
        for _ in 0..20 {
            self.leader().settle(copies);
            self.pass(1);
        }
    }
}
