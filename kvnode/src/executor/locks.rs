//! Shell. The locks, intents and votes of transactions across shards, as other commands see them.

use std::collections::BTreeMap;

use commands::{CommandError, ShardSession};
use planted::Bug;
use resp::commands::CommandSpec;
use ring::{Point, RangeSet, RingRange};
use runner::{may_be_rival, role_of};
use shell::clock::since_boot;
use shell::memory::{MemoryBudget, Reservation};
use store::{BatchNo, RecordKey, TransactionRecordKind, VoteLog};
use transactions::{Limits, Participant, Role, Usage};

use super::NotRun;
use super::messaging::woken::Woken;
use crate::memory::UNCOUNTED_BYTES;

const MAX_LOCK_BYTES: usize = 64 << 20;
const MAX_INTENT_BYTES: usize = 32 << 20;
/// Locks and intents may each use the shared memory budget divided by this.
const BUDGET_DIVISOR: usize = 8;

pub(super) const DAMAGED: &str = resp::refusal!(
    "ERR the record of an unfinished transaction cannot be read, so \
    its keys are unavailable; see the shard's log"
);

/// Whom to wake when a key is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum LockWaiter {
    /// The router on the connection with this ID.
    Router(u64),
    /// All direct clients that have a held command.
    Clients,
}

impl LockWaiter {
    pub(super) const fn of(session: &ShardSession) -> Self {
        if session.is_router { Self::Router(session.client.id()) } else { Self::Clients }
    }
}

pub(super) struct Locks {
    pub(super) participant: Participant<LockWaiter>,
    /// The blocked clients that go first on their keys.
    pub(super) woken: Woken,
    /// The owned ranges whose intents and decisions could not be listed. They are closed.
    pub(super) unlisted: RangeSet,
    /// Whether the log of votes cannot be read, so that any key may have a vote.
    pub(super) has_damaged_votes: bool,
    /// A batch by which all votes that have been finished are applied.
    pub(super) last_finish: BatchNo,
    /// For each connection and slot that is blocked because of a lock, the point of that lock.
    blocked: BTreeMap<(u64, Point), Point>,
    memory: Reservation,
}

impl Locks {
    /// Starts with the votes in `log`.
    pub(super) fn new(budget: &MemoryBudget, log: &mut VoteLog) -> Self {
        let mut participant = Participant::new(limits(budget));
        Self {
            has_damaged_votes: !participant.load_votes(log, since_boot()),
            participant,
            woken: Woken::default(),
            unlisted: RangeSet::default(),
            last_finish: 0,
            blocked: BTreeMap::new(),
            memory: budget.charge(0),
        }
    }

    pub(super) fn use_budget(&mut self, budget: &MemoryBudget) {
        self.participant.set_limits(limits(budget));
        self.memory = budget.charge(0);
    }

    /// Whether only a transaction may change the record at `point`.
    #[inline]
    pub(super) fn is_locked(&self, point: Point) -> bool {
        self.participant.is_locked(point)
            || !self.unlisted.is_empty() && self.unlisted.contains(point)
    }

    /// Whether a lock on its whole database keeps anyone else from reading or writing a key.
    #[inline]
    pub(super) fn locks_database_of(&self, key: &RecordKey, writes: bool) -> bool {
        !self.participant.is_idle()
            && self.participant.locks_database(key.database(), writes)
            && !planted::is(Bug::CommandsPassDatabaseLock)
    }

    /// Checks that a command would pass no blocked client that one of its keys has woken.
    #[inline]
    pub(super) fn check_waiters(&self, keys: &[RecordKey], role: Role) -> Result<(), NotRun> {
        if self.woken.is_empty() {
            return Ok(());
        }
        let is_taken = |it: &Point| self.woken.precedence(*it).is_some_and(|it| !it.admits(role));
        keys.iter()
            .map(RecordKey::point)
            .find(is_taken)
            .map_or(Ok(()), |it| Err(NotRun::Locked(it)))
    }

    /// The same for the commands of a MULTI, each with its keys.
    pub(super) fn check_waiters_of_all<'a>(
        &self,
        mut calls: impl Iterator<Item = (&'a CommandSpec, &'a [RecordKey])> + Clone,
    ) -> Result<(), NotRun> {
        if self.woken.is_empty() {
            return Ok(());
        }
        let has_rival = calls.clone().any(|(spec, keys)| {
            may_be_rival(spec) && keys.iter().any(|it| self.woken.precedence(it.point()).is_some())
        });
        calls.try_for_each(|(spec, keys)| {
            self.check_waiters(keys, role_of(spec).within(|| has_rival))
        })
    }

    /// Whether a [locked](Self::is_locked) record may still be read.
    #[cold]
    pub(super) fn allows_reads(&self, point: Point) -> bool {
        self.participant.allows_reads(point) && !self.unlisted.contains(point)
    }

    /// Why a command cannot use a [locked](Self::is_locked) key.
    #[cold]
    pub(super) fn refusal(&self, point: Point) -> NotRun {
        self.check_readable(point.slot()).err().unwrap_or(NotRun::Locked(point))
    }

    /// Checks that all intents in `range` are known.
    pub(super) fn check_readable(&self, range: RingRange) -> Result<(), NotRun> {
        let damaged = self.participant.damaged().iter();
        let intents = damaged.filter(|record| record.kind == TransactionRecordKind::Intent);
        let mut closed = intents.map(|record| record.slot.slot()).chain(self.unlisted.iter());
        if closed.any(|closed| closed.intersection(&range).is_some()) {
            return Err(CommandError::limit(DAMAGED).into());
        }
        Ok(())
    }

    /// Checks that no key in `range` is locked.
    pub(super) fn check_range(&self, range: RingRange) -> Result<(), NotRun> {
        self.check_readable(range)?;
        let locked = self.participant.locked_points().find(|point| range.contains(*point));
        locked.map_or(Ok(()), |point| Err(NotRun::Locked(point)))
    }

    /// Arranges a wake-up for a command that has met the lock at `point`.
    pub(super) fn note_refused(&mut self, session: &ShardSession, point: Point) {
        let waiter = LockWaiter::of(session);
        self.woken.note_delayed(point, since_boot());
        if self.woken.precedence(point).is_some() || self.participant.has_database_lock() {
            self.participant.set_aside(point, waiter);
        } else {
            self.participant.note_refused(point, waiter);
        }
        if session.is_router {
            self.blocked.insert((session.client.id(), point.slot().start()), point);
        }
    }

    /// Lets transactions have the keys again that were kept free for a refused command.
    #[inline]
    pub(super) fn note_served(&mut self, session: &ShardSession, keys: &[RecordKey]) {
        if !self.participant.is_idle() {
            let waiter = LockWaiter::of(session);
            keys.iter().for_each(|key| self.participant.note_served(key.point(), waiter));
        }
    }

    /// If `range` is blocked on a connection because of a lock, returns the point of that lock.
    pub(super) fn blocker(&self, connection: u64, range: RingRange) -> Option<Point> {
        self.blocked.get(&(connection, range.start())).copied().filter(|it| it.slot() == range)
    }

    /// Forgets why `range` was blocked on a connection.
    pub(super) fn unblock(&mut self, connection: u64, range: RingRange) {
        let slots = (connection, range.start())..=(connection, range.last());
        while let Some((&slot, _)) = self.blocked.range(slots.clone()).next() {
            self.blocked.remove(&slot);
        }
    }

    /// Counts the tickets and records. An unlisted range counts as one damaged record.
    pub(super) fn usage(&self) -> Usage {
        let usage = self.participant.usage();
        Usage { damaged_records: usage.damaged_records + self.unlisted.len(), ..usage }
    }

    /// Counts the current locks and intents against the memory budget.
    pub(super) fn charge_memory(&mut self) {
        self.memory.resize(self.participant.n_bytes().saturating_sub(UNCOUNTED_BYTES));
    }
}

fn limits(budget: &MemoryBudget) -> Limits {
    let share = budget.capacity() / BUDGET_DIVISOR;
    Limits { lock_bytes: share.min(MAX_LOCK_BYTES), intent_bytes: share.min(MAX_INTENT_BYTES) }
}
