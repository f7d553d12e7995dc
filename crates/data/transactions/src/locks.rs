//! Pure. A shard's lock table, which exists only in memory.
//!
//! Conflicts follow wound-wait. A request gets all its keys or none. It waits for older attempts
//! that hold or await one of them in a conflicting mode, and revokes the tickets of younger
//! holders. It also waits for intents and reservations, but those never wait for a younger attempt.
//! So there is no cycle, and the oldest transaction always proceeds. A vote may wait for anything,
//! through the other parts of its unit, but those give up after a moment.
//!
//! Keys are identified by their points, so that all locks have the same size. Two keys with the
//! same point would merely share a lock.

mod claim;
mod databases;
mod parts;

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::mem;
use std::time::Duration;

use foldhash::HashMap;
use invariant::invariant;
use planted::Bug;
use ring::{DatabaseSet, Point};

use crate::message::{Lock, LockMode, Ticket, TransactionId};
use claim::{Claim, Rank, must_wait};
use databases::Databases;
pub(crate) use databases::Demand;

/// How long a ticket lasts after the attempt's latest [`Lock`].
pub const TICKET_LIFETIME: Duration = Duration::from_secs(3);
/// How often a router renews the tickets of a long attempt.
pub const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// How often a queued attempt asks again if it is not woken.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a queued attempt keeps its place, and its ticket, without asking again.
pub(crate) const PLACE_LIFETIME: Duration = Duration::from_secs(1);
/// How long a released key stays free for the plain commands that were refused.
pub const MAX_RESERVATION: Duration = Duration::from_millis(5);
/// The memory that is charged for each attempt, and for each key that it holds or awaits.
pub const LOCK_BYTES: usize = 256;
/// The number of keys for which the table keeps room after a large transaction.
const RETAINED_KEYS: usize = 1_024;

/// The answer to a request for locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// The attempt has all the keys.
    Granted(Ticket),
    /// The attempt waits for this key.
    Queued(Point),
    /// The attempt cannot continue.
    Revoked,
}

/// What a router should send again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// The request of this queued attempt.
    Attempt(TransactionId),
    /// The plain commands that were refused for this key.
    Key(Point),
}

/// Keys, each with the mode of its lock. An upgraded key has two entries.
pub(crate) type Locks = Vec<(Point, LockMode)>;

/// What an attempt holds and awaits on this shard.
#[derive(Debug)]
pub(crate) struct LockOwner<W> {
    rank: Rank,
    mode: LockMode,
    /// `None` until the first grant.
    pub(crate) ticket: Option<Ticket>,
    pub(crate) held: Locks,
    /// The databases of the held keys.
    pub(crate) databases: DatabaseSet,
    /// The newest batch whose writes the attempt has seen.
    pub(crate) fetched_batch: u64,
    /// When the first of the keys that others can read expires, in Unix milliseconds.
    pub(crate) first_expiry_ms: u64,
    awaited: Locks,
    /// That of its latest request.
    demand: Demand,
    /// The connection of the attempt's latest request.
    pub(crate) connection: W,
    /// Whom to wake, if the attempt is queued and has not been woken.
    waiter: Option<W>,
    expires_at: Duration,
}

impl<W> LockOwner<W> {
    fn new(rank: Rank, mode: LockMode, connection: W) -> Self {
        Self {
            rank,
            mode,
            ticket: None,
            held: Vec::new(),
            databases: DatabaseSet::EMPTY,
            fetched_batch: 0,
            first_expiry_ms: u64::MAX,
            awaited: Vec::new(),
            demand: Demand::default(),
            connection,
            waiter: None,
            expires_at: Duration::ZERO,
        }
    }
}

#[derive(Debug)]
pub(crate) struct LockTable<W> {
    /// No list is empty. The map is never iterated, because its order is random.
    keys: HashMap<Point, Vec<Claim<W>>>,
    databases: Databases<W>,
    attempts: BTreeMap<TransactionId, LockOwner<W>>,
    /// The number of keys that the attempts hold or await.
    n_locks: usize,
    /// The keys whose waiters may be able to proceed.
    changed: Vec<Point>,
    wakes: Vec<(W, Wake)>,
    /// The ends of reservations, in order.
    reservations: VecDeque<(Duration, Point)>,
    /// No attempt expires before this time.
    sweep_at: Option<Duration>,
}

impl<W: Copy + Ord> LockTable<W> {
    pub(crate) fn new() -> Self {
        Self {
            keys: HashMap::default(),
            databases: Databases::new(),
            attempts: BTreeMap::new(),
            n_locks: 0,
            changed: Vec::new(),
            wakes: Vec::new(),
            reservations: VecDeque::new(),
            sweep_at: None,
        }
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.databases.is_empty()
    }

    pub(crate) fn n_attempts(&self) -> usize {
        self.attempts.len()
    }

    pub(crate) fn n_bytes(&self) -> usize {
        (self.attempts.len() + self.n_locks) * LOCK_BYTES
    }

    pub(crate) fn attempt(&mut self, id: TransactionId) -> Option<&mut LockOwner<W>> {
        self.attempts.get_mut(&id)
    }

    fn claims(&self, point: Point) -> &[Claim<W>] {
        self.keys.get(&point).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn blocks_reads(&self, point: Point) -> bool {
        self.claims(point).iter().any(Claim::blocks_reads)
    }

    pub(crate) fn blocks_writes(&self, point: Point) -> bool {
        self.claims(point).iter().any(Claim::blocks_writes)
    }

    pub(crate) fn has_writer(&self, point: Point) -> bool {
        self.claims(point).iter().any(Claim::is_writer)
    }

    pub(crate) fn exclusive_points(&self) -> impl Iterator<Item = Point> {
        self.attempts.values().flat_map(|attempt| exclusive(&attempt.held))
    }

    fn add(&mut self, point: Point, claim: Claim<W>) {
        self.keys.entry(point).or_insert_with(|| Vec::with_capacity(1)).push(claim);
    }

    /// Returns the number of claims that were removed.
    fn remove(&mut self, point: Point, is_removed: impl Fn(&Claim<W>) -> bool) -> usize {
        let Entry::Occupied(mut claims) = self.keys.entry(point) else { return 0 };
        let n_before = claims.get().len();
        claims.get_mut().retain(|claim| !is_removed(claim));
        let n_removed = n_before - claims.get().len();
        if claims.get().is_empty() {
            claims.remove();
        } else if n_removed > 0 {
            self.changed.push(point);
        }
        n_removed
    }

    /// The distinct locks of a request that its attempt does not hold yet.
    pub(crate) fn missing(&self, id: TransactionId, lock: &Lock) -> Locks {
        let mut points: Locks = lock.points().map(|point| (point, lock.mode_of(point))).collect();
        if self.attempts.contains_key(&id) {
            points.retain(|&(point, mode)| {
                !self.claims(point).iter().any(|it| it.is_held_by(id, mode))
            });
        }
        points.sort_unstable();
        points.dedup();
        points
    }

    /// Grants the [missing](Self::missing) keys of a request, or queues for them.
    pub(crate) fn acquire(
        &mut self,
        id: TransactionId,
        lock: &Lock,
        points: Locks,
        waiter: W,
        fresh: Ticket,
        now: Duration,
    ) -> Admission {
        let new = || LockOwner::new(Rank { priority: lock.priority, id }, lock.mode, waiter);
        let mut attempt = self.attempts.remove(&id).unwrap_or_else(new);
        attempt.connection = waiter;
        let has_waited = !attempt.awaited.is_empty();
        self.leave_queues(&mut attempt);
        attempt.demand = Demand { access: lock.access(), lock: lock.database_lock() };
        let obstacle = self.obstacle(&attempt, &points);
        let is_queued = obstacle.is_some();
        let is_stale = lock.ticket.is_some() && lock.ticket != attempt.ticket;
        // Everyone overtakes a soft request, so it could wait forever.
        let is_overtaken = is_queued && has_waited && attempt.mode == LockMode::Soft;
        if is_stale || is_overtaken || lock.mode != attempt.mode {
            self.release(attempt);
            return Admission::Revoked;
        }
        self.n_locks += points.len();
        let admission = if let Some(obstacle) = obstacle {
            self.enter_queues(&mut attempt, points);
            Admission::Queued(obstacle)
        } else {
            self.grant(&mut attempt, points);
            Admission::Granted(*attempt.ticket.get_or_insert(fresh))
        };
        self.insert(attempt, now + if is_queued { PLACE_LIFETIME } else { TICKET_LIFETIME });
        admission
    }

    fn insert(&mut self, attempt: LockOwner<W>, expires_at: Duration) {
        self.sweep_at = Some(self.sweep_at.unwrap_or(Duration::MAX).min(expires_at));
        self.attempts.insert(attempt.rank.id, LockOwner { expires_at, ..attempt });
    }

    fn enter_queues(&mut self, attempt: &mut LockOwner<W>, points: Locks) {
        for &(point, mode) in &points {
            self.add(point, Claim::Awaited { rank: attempt.rank, mode });
        }
        self.await_databases(attempt.rank, attempt.demand);
        attempt.awaited = points;
        attempt.waiter = Some(attempt.connection);
    }

    /// The first of `points` for which the attempt must wait.
    fn obstacle(&self, attempt: &LockOwner<W>, points: &Locks) -> Option<Point> {
        if self.must_wait_for_databases(attempt.rank, attempt.demand) {
            return Some(points.first().map_or(Point::MIN, |(point, _)| *point));
        }
        points.iter().find_map(|&(point, mode)| {
            must_wait(self.claims(point), attempt.rank, mode).then_some(point)
        })
    }

    /// Ends the attempts that hold a key which `rank` need not wait for.
    fn wound(&mut self, rank: Rank, point: Point, mode: LockMode) {
        let is_upgrade =
            || self.claims(point).iter().any(|it| it.is_held_by(rank.id, LockMode::Shared));
        let wounds_readers =
            mode == LockMode::Exclusive && !(planted::is(Bug::UpgradeKeepsReaders) && is_upgrade());
        let min_mode = if wounds_readers { LockMode::Soft } else { LockMode::Exclusive };
        let rival = |claim: &Claim<W>| claim.holder(min_mode).filter(|it| *it != rank);
        while let Some(wounded) = self.claims(point).iter().find_map(rival) {
            invariant!(
                self.attempts
                    .get(&wounded.id)
                    .is_some_and(|holder| holder.mode == LockMode::Soft || wounded > rank),
                "only a soft or a younger holder is wounded"
            );
            self.end(wounded.id);
        }
        invariant!(!self.blocks_reads(point), "a granted key has no intent or exclusive holder");
    }

    fn grant(&mut self, attempt: &mut LockOwner<W>, points: Locks) {
        let rank = attempt.rank;
        self.grant_databases(rank, attempt.demand);
        attempt.databases = attempt.databases | attempt.demand.access.databases;
        for &(point, mode) in &points {
            self.wound(rank, point, mode);
            self.add(point, Claim::Held { rank, mode, fetched_at_ms: None });
        }
        if attempt.held.is_empty() {
            attempt.held = points;
        } else {
            attempt.held.extend(points);
        }
    }

    pub(crate) fn fetched_at_ms(&mut self, id: TransactionId, point: Point, now_ms: u64) -> u64 {
        let mut claims = self.keys.get_mut(&point).into_iter().flatten();
        match claims.find(|claim| claim.is_held_by(id, LockMode::Soft)) {
            Some(Claim::Held { fetched_at_ms, .. }) => *fetched_at_ms.get_or_insert(now_ms),
            _ => now_ms,
        }
    }

    pub(crate) fn n_awaited(&self, id: TransactionId) -> usize {
        self.attempts.get(&id).map_or(0, |attempt| attempt.awaited.len())
    }

    fn leave_queues(&mut self, attempt: &mut LockOwner<W>) {
        let id = attempt.rank.id;
        attempt.waiter = None;
        self.leave_database_queue(id);
        self.n_locks -= attempt.awaited.len();
        for (point, _) in mem::take(&mut attempt.awaited) {
            let n_removed = self.remove(
                point,
                |claim| matches!(claim, Claim::Awaited { rank, .. } if rank.id == id),
            );
            invariant!(n_removed == 1, "an attempt is queued once for each key that it awaits");
        }
    }

    fn release(&mut self, mut attempt: LockOwner<W>) {
        let id = attempt.rank.id;
        self.wakes.extend(attempt.waiter.map(|waiter| (waiter, Wake::Attempt(id))));
        self.leave_queues(&mut attempt);
        self.release_databases(id);
        self.n_locks -= attempt.held.len();
        let is_own = |claim: &Claim<W>| claim.is_held_by(id, LockMode::Soft);
        let n_removed: usize =
            attempt.held.iter().map(|(point, _)| self.remove(*point, is_own)).sum();
        invariant!(n_removed == attempt.held.len(), "an attempt has one claim for each lock");
    }

    /// Ends the ticket of an attempt, and its places in the queues.
    pub(crate) fn end(&mut self, id: TransactionId) {
        if let Some(attempt) = self.attempts.remove(&id) {
            self.release(attempt);
        }
    }

    pub(crate) fn end_where(&mut self, is_ended: impl Fn(&LockOwner<W>) -> bool) {
        let ended = self.attempts.values().filter(|attempt| is_ended(attempt));
        let ended: Vec<TransactionId> = ended.map(|attempt| attempt.rank.id).collect();
        ended.into_iter().for_each(|id| self.end(id));
    }

    pub(crate) fn revoke(&mut self, covers: impl Fn(Point) -> bool) {
        self.end_where(|it| it.held.iter().chain(&it.awaited).any(|(point, _)| covers(*point)));
    }

    /// Ends the attempts, other than `spared`, that hold a key only for reading.
    pub(crate) fn revoke_readers(&mut self, point: Point, spared: Option<TransactionId>) {
        let reader = |claim: &Claim<W>| {
            let id = claim.holder(LockMode::Soft)?.id;
            (!claim.blocks_reads() && Some(id) != spared).then_some(id)
        };
        while let Some(id) = self.claims(point).iter().find_map(reader) {
            self.end(id);
        }
    }

    pub(crate) fn add_stored(&mut self, id: TransactionId, point: Point, mode: LockMode) {
        self.add(point, Claim::Stored { id, mode });
    }

    /// Returns the number of claims that were removed.
    pub(crate) fn remove_stored(&mut self, owner: TransactionId, point: Point) -> usize {
        self.remove(point, |claim| matches!(claim, Claim::Stored { id, .. } if *id == owner))
    }

    pub(crate) fn add_refused(&mut self, point: Point, refused: W) {
        self.remove(point, |it| matches!(it, Claim::Refused { waiter, .. } if *waiter == refused));
        self.add(point, Claim::Refused { waiter: refused, reserved_until: None });
        self.changed.push(point);
    }

    /// A waiter that has not been woken yet keeps its claim, because it is owed a wake-up.
    pub(crate) fn end_reservation(&mut self, point: Point, served: W) {
        self.remove(point, |claim| {
            matches!(claim, Claim::Refused { waiter, reserved_until: Some(_) } if *waiter == served)
        });
    }

    #[inline]
    pub(crate) fn needs_poll(&self) -> bool {
        !self.changed.is_empty() || !self.wakes.is_empty() || self.databases.has_changed
    }

    pub(crate) fn next_deadline(&self) -> Option<Duration> {
        let reservation = self.reservations.front().map(|(until, _)| *until);
        [reservation, self.sweep_at].into_iter().flatten().min()
    }

    pub(crate) fn poll(&mut self, now: Duration) -> Vec<(W, Wake)> {
        self.expire(now);
        let mut queued = self.take_unblocked();
        for point in self.changed.drain(..) {
            let Some(claims) = self.keys.get_mut(&point) else { continue };
            let is_readable = !claims.iter().any(Claim::blocks_reads);
            let is_free = !claims.iter().any(Claim::blocks_writes);
            for claim in claims {
                match claim {
                    Claim::Awaited { rank, mode } if is_readable || *mode != LockMode::Soft => {
                        queued.insert(rank.id);
                    }
                    Claim::Refused { waiter, reserved_until: until @ None } if is_free => {
                        *until = Some(now + MAX_RESERVATION);
                        self.reservations.push_back((now + MAX_RESERVATION, point));
                        self.wakes.push((*waiter, Wake::Key(point)));
                    }
                    _ => {}
                }
            }
        }
        self.wake_attempts(queued);
        mem::take(&mut self.wakes)
    }

    /// Wakes those of the attempts that would not be queued again. That includes all soft ones,
    /// whose keys may never be free at the same time.
    fn wake_attempts(&mut self, ids: BTreeSet<TransactionId>) {
        for id in ids {
            let is_ready = self.attempts.get(&id).is_some_and(|attempt| {
                attempt.mode == LockMode::Soft || self.obstacle(attempt, &attempt.awaited).is_none()
            });
            if is_ready && let Some(waiter) = self.attempt(id).and_then(|it| it.waiter.take()) {
                self.wakes.push((waiter, Wake::Attempt(id)));
            }
        }
    }

    fn count_locks(&self) -> usize {
        self.attempts.values().map(|attempt| attempt.held.len() + attempt.awaited.len()).sum()
    }

    fn expire(&mut self, now: Duration) {
        let is_due = |deadline: Option<Duration>| deadline.is_some_and(|deadline| deadline <= now);
        while let Some(&(until, point)) = self.reservations.front()
            && until <= now
        {
            self.reservations.pop_front();
            self.remove(point, |claim| match claim {
                Claim::Refused { reserved_until, .. } => is_due(*reserved_until),
                _ => false,
            });
        }
        if is_due(self.sweep_at) {
            self.end_where(|attempt| attempt.expires_at <= now);
            self.sweep_at = self.attempts.values().map(|attempt| attempt.expires_at).min();
            self.keys.shrink_to(RETAINED_KEYS);
            invariant!(self.n_locks == self.count_locks(), "each lock is charged once");
        }
    }
}

/// The keys of the exclusive locks among `locks`.
pub(crate) fn exclusive(locks: &[(Point, LockMode)]) -> impl Iterator<Item = Point> {
    locks.iter().filter_map(|&(point, mode)| (mode == LockMode::Exclusive).then_some(point))
}
