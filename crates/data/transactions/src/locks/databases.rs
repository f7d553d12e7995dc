//! Pure. The locks on whole databases, which flushes, listings and large requests take (ADR 82).
//!
//! They follow the same rules as the locks on keys, with which they conflict. Keys take no
//! intention locks: each request for one is compared with the few locks on databases instead.

use std::collections::BTreeSet;
use std::mem;

use planted::Bug;
use ring::{DatabaseSet, Point};

use super::claim::Rank;
use super::{LockOwner, LockTable, Wake, exclusive};
use crate::message::{Access, DatabaseLock, LockMode, TransactionId};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Awaited(Rank),
    Held(Rank),
    /// A vote has it, which nothing wounds.
    Stored,
}

#[derive(Clone, Copy, Debug)]
struct Claim {
    id: TransactionId,
    lock: DatabaseLock,
    state: State,
}

impl Claim {
    const fn is_granted(&self) -> bool {
        !matches!(self.state, State::Awaited(_))
    }

    fn precedes(&self, other: Rank) -> bool {
        match self.state {
            State::Awaited(rank) | State::Held(rank) => rank < other,
            State::Stored => true,
        }
    }
}

/// What a request needs of whole databases.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demand {
    /// That of its keys.
    pub(crate) access: Access,
    pub(crate) lock: Option<DatabaseLock>,
}

impl Demand {
    fn conflicts_with(self, other: DatabaseLock) -> bool {
        other.excludes(self.access) || self.lock.is_some_and(|own| other.excludes(own.access()))
    }
}

#[derive(Debug)]
pub(super) struct Databases<W> {
    claims: Vec<Claim>,
    /// For each database, the number of intents and votes that only read it, and that write.
    n_stored: [[usize; 2]; DatabaseSet::CAPACITY as usize],
    /// The plain commands that were refused although their keys have no locks.
    refused: BTreeSet<(Point, W)>,
    /// Whether a queued attempt may be able to proceed.
    pub(super) has_changed: bool,
}

impl<W> Databases<W> {
    pub(super) const fn new() -> Self {
        Self {
            claims: Vec::new(),
            n_stored: [[0; 2]; DatabaseSet::CAPACITY as usize],
            refused: BTreeSet::new(),
            has_changed: false,
        }
    }

    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.claims.is_empty()
    }

    fn excludes_stored(&self, lock: DatabaseLock) -> bool {
        let mut counts = lock.databases.iter().filter_map(|it| self.n_stored.get(usize::from(it)));
        counts.any(|&[n_readers, n_writers]| n_writers > 0 || n_readers > 0 && lock.is_exclusive)
            && !planted::is(Bug::DatabaseLockPassesVotes)
    }
}

impl<W> LockOwner<W> {
    fn access(&self) -> Access {
        Access { databases: self.databases, writes: exclusive(&self.held).next().is_some() }
    }
}

impl<W: Copy + Ord> LockTable<W> {
    /// Whether a lock on a whole database keeps a plain command from running.
    pub(crate) fn excludes(&self, access: Access) -> bool {
        self.databases.claims.iter().any(|it| it.is_granted() && it.lock.excludes(access))
    }

    /// The first lock on databases that an attempt holds.
    pub(crate) fn database_lock_of(&self, id: TransactionId) -> Option<DatabaseLock> {
        let mut claims = self.databases.claims.iter();
        claims.find(|it| it.id == id && matches!(it.state, State::Held(_))).map(|it| it.lock)
    }

    /// Whether the request of `rank` must wait because of a lock on a database, its own included.
    pub(super) fn must_wait_for_databases(&self, rank: Rank, demand: Demand) -> bool {
        let is_obstacle =
            |it: &Claim| it.id != rank.id && it.precedes(rank) && demand.conflicts_with(it.lock);
        self.databases.claims.iter().any(is_obstacle)
            || demand.lock.is_some_and(|lock| {
                let mut older = self.attempts.values().filter(|it| it.rank < rank);
                self.databases.excludes_stored(lock)
                    || older.any(|it| it.mode != LockMode::Soft && lock.excludes(it.access()))
            })
    }

    /// Grants a request that need not wait, and wounds the attempts that are in its way.
    pub(super) fn grant_databases(&mut self, rank: Rank, demand: Demand) {
        let is_rival = |it: &&Claim| {
            it.id != rank.id && matches!(it.state, State::Held(_)) && demand.conflicts_with(it.lock)
        };
        while let Some(&Claim { id, .. }) = self.databases.claims.iter().find(is_rival) {
            self.end(id);
            self.drop_database_claims(id, |_| true);
        }
        let Some(lock) = demand.lock else { return };
        self.end_where(|holder| lock.excludes(holder.access()));
        let claims = &mut self.databases.claims;
        if !claims.iter().any(|it| it.id == rank.id && it.lock == lock) {
            claims.push(Claim { id: rank.id, lock, state: State::Held(rank) });
        }
    }

    pub(super) fn await_databases(&mut self, rank: Rank, demand: Demand) {
        let claim = |lock| Claim { id: rank.id, lock, state: State::Awaited(rank) };
        self.databases.claims.extend(demand.lock.map(claim));
    }

    pub(super) fn leave_database_queue(&mut self, id: TransactionId) {
        self.drop_database_claims(id, |state| matches!(state, State::Awaited(_)));
    }

    pub(super) fn release_databases(&mut self, id: TransactionId) {
        self.databases.has_changed |= !self.databases.is_empty();
        self.drop_database_claims(id, |state| state != State::Stored);
    }

    fn drop_database_claims(&mut self, id: TransactionId, is_dropped: impl Fn(State) -> bool) {
        let Databases { claims, has_changed, .. } = &mut self.databases;
        let mut was_granted = false;
        for claim in claims.extract_if(.., |it| it.id == id && is_dropped(it.state)) {
            *has_changed = true;
            was_granted |= claim.is_granted();
        }
        if was_granted {
            let refused = mem::take(&mut self.databases.refused).into_iter();
            self.wakes.extend(refused.map(|(point, waiter)| (waiter, Wake::Key(point))));
        }
    }

    /// Ends the attempts that hold a lock on a database.
    pub(crate) fn revoke_databases(&mut self) {
        let held = self.databases.claims.iter().filter(|it| matches!(it.state, State::Held(_)));
        Vec::from_iter(held.map(|claim| claim.id)).into_iter().for_each(|id| self.end(id));
    }

    /// Counts an intent or a vote, and gives it `lock`.
    pub(crate) fn store_databases(&mut self, id: TransactionId, demand: Demand) {
        self.count_stored(demand.access, |n| n + 1);
        let claim = |lock| Claim { id, lock, state: State::Stored };
        self.databases.claims.extend(demand.lock.map(claim));
    }

    /// Undoes [`Self::store_databases`].
    pub(crate) fn unstore_databases(&mut self, id: TransactionId, demand: Demand) {
        self.count_stored(demand.access, |n| n.saturating_sub(1));
        self.databases.has_changed |= !self.databases.is_empty();
        if demand.lock.is_some() {
            self.drop_database_claims(id, |state| state == State::Stored);
        }
    }

    fn count_stored(&mut self, Access { databases, writes }: Access, update: fn(usize) -> usize) {
        for database in databases.iter() {
            if let Some([n_readers, n_writers]) =
                self.databases.n_stored.get_mut(usize::from(database))
            {
                let count = if writes { n_writers } else { n_readers };
                *count = update(*count);
            }
        }
    }

    /// Remembers a refused command without reserving its key, which the holder of the database may
    /// be about to lock.
    pub(crate) fn set_aside(&mut self, point: Point, waiter: W) {
        self.databases.refused.insert((point, waiter));
    }

    /// Wakes the commands that were set aside for a key.
    pub(crate) fn wake_set_aside(&mut self, point: Point) {
        let woken = self.databases.refused.extract_if(.., |(key, _)| *key == point);
        self.wakes.extend(woken.map(|(_, waiter)| (waiter, Wake::Key(point))));
    }

    /// The queued attempts that a change among the locks on databases has freed.
    pub(super) fn take_unblocked(&mut self) -> BTreeSet<TransactionId> {
        if !mem::take(&mut self.databases.has_changed) {
            return BTreeSet::new();
        }
        let queued = self.attempts.values().filter(|attempt| attempt.waiter.is_some());
        let ready = queued.filter(|attempt| self.obstacle(attempt, &attempt.awaited).is_none());
        ready.map(|attempt| attempt.rank.id).collect()
    }
}
