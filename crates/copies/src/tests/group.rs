//! Copies that reach each other at once, for tests that need no chance.

use std::collections::BTreeMap;
use std::time::Duration;

use super::disk::Disk;
use crate::{CopyId, Forgotten, Message, ServerCopy, TICK};

/// See the module.
pub(super) struct Group {
    pub(super) copies: BTreeMap<CopyId, ServerCopy<Disk>>,
    pub(super) now: Duration,
    /// Messages that a copy could not take.
    pub(super) n_forgotten: usize,
}

impl Group {
    /// Of one copy, which leads.
    pub(super) fn new() -> Self {
        let mut group = Self { copies: BTreeMap::new(), now: Duration::ZERO, n_forgotten: 0 };
        group.start(1);
        group.pass(40);
        assert_eq!(group.voters(), [1]);
        group
    }

    /// Of three copies, of which the first leads.
    pub(super) fn of_three() -> Self {
        let mut group = Self::new();
        group.start(2);
        group.start(3);
        group.settle(&[1, 2, 3]);
        assert_eq!(group.voters(), [1, 2, 3]);
        group
    }

    pub(super) fn start(&mut self, id: CopyId) {
        let (copy, _) = ServerCopy::start(id, Disk::new(&[1]), self.now).unwrap();
        self.copies.insert(id, copy);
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

    /// Delivers what they have to say; whether that was anything.
    pub(super) fn talk(&mut self) -> bool {
        let ids: Vec<_> = self.copies.keys().copied().collect();
        let messages: Vec<_> = ids.into_iter().flat_map(|id| self.said_by(id)).collect();
        let any = !messages.is_empty();
        self.deliver(messages);
        any
    }

    /// What a copy has to say.
    pub(super) fn said_by(&mut self, id: CopyId) -> Vec<Message> {
        let (copy, mut messages) = (self.copies.get_mut(&id).unwrap(), Vec::new());
        while let Some((writing, sent)) = copy.begin_write() {
            messages.extend(sent);
            messages.extend(copy.end_write(writing, self.now).unwrap().0);
        }
        copy.pace(messages, self.now)
    }

    pub(super) fn deliver(&mut self, messages: Vec<Message>) {
        for message in messages {
            if let Some(copy) = self.copies.get_mut(&message.to) {
                let taken = copy.receive(message, self.now);
                self.n_forgotten += usize::from(taken == Err(Forgotten));
            }
        }
    }

    /// Has it consist of these.
    pub(super) fn settle(&mut self, copies: &[CopyId]) {
        for _ in 0..20 {
            self.leader().settle(copies);
            self.pass(1);
        }
    }
}
