//! Pure. Decides which of a worker's waiting requests start, and which share a transaction.
//!
//! A running batch *claims* the keys that it locks exclusively. Requests for those keys wait here
//! instead of on the shards, and then form the next batch together. Claims only save work: the
//! shards' locks provide the isolation. The one guarantee made here is that a client is in at most
//! one batch at a time, with its requests adjacent and in order.

use std::collections::VecDeque;
use std::time::Duration;

use foldhash::fast::FixedState;
use foldhash::{HashMap, HashMapExt as _, HashSet, HashSetExt as _};
use ring::Point;
use tokio::time::Instant;
use transactions::LockMode;

use super::cause::Cause;

mod grouping;

use grouping::Grouping;
pub(super) use grouping::{MAX_BATCH_REQUESTS, MAX_UNIT_REPLY_BYTES};

/// A wait beyond this is not ordinary contention, and must not spread to other requests.
pub(super) const PATIENCE: Duration = Duration::from_millis(250);

/// A client's requests start together if they can be a unit, and are no more than this.
const MAX_WHOLE_RUN: usize = 64;

/// With whom a request may share a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sharing {
    Nobody,
    /// Requests that are linked to it by clients or keys.
    Related,
    /// Also unrelated requests that depend on exactly the same shards.
    SameShards,
}

/// A request, as far as scheduling is concerned.
pub(super) struct Entry<T> {
    pub(super) client: u64,
    /// The keys that it is known to use, and expects to write.
    pub(super) exclusive: Vec<Point>,
    /// Its other known keys.
    pub(super) shared: Vec<Point>,
    /// One bit for each shard that owns a declared key.
    pub(super) shards: u128,
    /// The database in which it starts.
    pub(super) database: u8,
    pub(super) n_bytes: usize,
    /// The expected size of its reply, unless that is short.
    pub(super) reply_bytes: usize,
    /// The strongest kind of lock that it needs.
    pub(super) mode: LockMode,
    pub(super) sharing: Sharing,
    /// Whether the shards can execute it themselves.
    pub(super) may_be_unit: bool,
    /// When it first failed, or met a slow holder. Waiting for its turn does not count.
    pub(super) delayed_since: Option<Instant>,
    pub(super) job: T,
}

impl<T> Entry<T> {
    pub(super) fn points(&self) -> impl Iterator<Item = Point> {
        self.exclusive.iter().chain(&self.shared).copied()
    }

    fn spans_slots(&self) -> bool {
        let mut slots = self.points().map(Point::slot);
        slots.next().is_some_and(|first| slots.any(|slot| slot != first))
    }
}

/// Identifies a running batch or an obstacle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct HolderId(u64);

/// Requests that run as one transaction.
pub(super) struct Batch<T> {
    pub(super) entries: Vec<Entry<T>>,
    pub(super) mode: LockMode,
    /// Whether some of the requests are unrelated.
    pub(super) is_mixed: bool,
    /// Whether it runs as a unit. Its requests are then all related.
    pub(super) is_unit: bool,
}

struct Holder {
    clients: Vec<u64>,
    points: Vec<Point>,
    /// From when on it counts as slow.
    slow_at: Instant,
    /// What those who wait for it are told if they time out.
    cause: Cause,
    /// When a request was last seen waiting for it.
    awaited_at: Instant,
    /// Whether plain commands should queue behind it. A batch of only such commands attracts no
    /// more, or a hot key would never return to the fast path.
    attracts: bool,
}

impl Holder {
    fn new(clients: Vec<u64>, now: Instant) -> Self {
        let slow_at = now + PATIENCE;
        let cause = Cause::Locked;
        Self { clients, points: Vec::new(), slow_at, cause, awaited_at: now, attracts: false }
    }
}

/// The waiting requests and the claims of one worker. Its hash maps are never iterated over.
pub(super) struct Scheduler<T> {
    /// The requests that have not started, for each client that is in `turns` or in a batch.
    /// Dropping them closes connections, whose order a simulation must be able to repeat. The
    /// router assigns the IDs, so a fixed seed is safe.
    queues: std::collections::HashMap<u64, VecDeque<Entry<T>>, FixedState>,
    /// The clients that are in no batch, the longest waiting first.
    turns: VecDeque<u64>,
    holders: HashMap<HolderId, Holder>,
    claims: HashMap<Point, HolderId>,
    last_id: u64,
}

impl<T> Scheduler<T> {
    pub(super) fn new() -> Self {
        Self {
            queues: std::collections::HashMap::default(),
            turns: VecDeque::new(),
            holders: HashMap::new(),
            claims: HashMap::new(),
            last_id: 0,
        }
    }

    pub(super) fn has_waiting(&self) -> bool {
        !self.turns.is_empty()
    }

    /// Whether a plain command on this key would be refused, and should join the next batch.
    pub(super) fn attracts(&self, point: Point) -> bool {
        self.holder_of(point).is_some_and(|holder| holder.attracts)
    }

    /// Whether a batch with another client's requests has claimed this key.
    pub(super) fn is_contended(&self, point: Point, client: u64) -> bool {
        self.holder_of(point).is_some_and(|holder| holder.clients.iter().any(|it| *it != client))
    }

    fn holder_of(&self, point: Point) -> Option<&Holder> {
        self.holders.get(self.claims.get(&point)?)
    }

    pub(super) fn push(&mut self, entry: Entry<T>) {
        let queue = self.queues.entry(entry.client).or_insert_with(|| {
            self.turns.push_back(entry.client);
            VecDeque::new()
        });
        queue.push_back(entry);
    }

    /// Removes a client's requests that are not running.
    pub(super) fn cancel(&mut self, client: u64) -> VecDeque<Entry<T>> {
        self.queues.get_mut(&client).map(std::mem::take).unwrap_or_default()
    }

    /// Removes the next requests of each waiting client for which `choose` returns a destination
    /// and their number. They claim no keys, but must be passed to [`Self::finish`] like a batch.
    pub(super) fn divert<D>(
        &mut self,
        now: Instant,
        choose: impl Fn(&VecDeque<Entry<T>>) -> Option<(D, usize)>,
    ) -> Vec<(HolderId, D, Vec<Entry<T>>)> {
        let mut diverted = Vec::new();
        let mut turns = std::mem::take(&mut self.turns);
        turns.retain(|client| {
            let Some(queue) = self.queues.get_mut(client) else { return true };
            let Some((destination, n_requests)) = choose(queue) else { return true };
            let entries = queue.drain(..n_requests).collect();
            diverted.push((self.add(Holder::new(vec![*client], now)), destination, entries));
            false
        });
        self.turns = turns;
        diverted
    }

    /// Starts every request that need not wait. Each batch must be passed to [`Self::finish`].
    pub(super) fn start(&mut self, now: Instant, tries_units: bool) -> Vec<(HolderId, Batch<T>)> {
        let mut grouping = Grouping::new(self.turns.len());
        // The keys of waiting requests, which those behind them could otherwise keep busy forever.
        let mut for_writers = HashSet::new();
        let mut for_readers = HashSet::new();
        let Self { queues, turns, holders, claims, .. } = self;
        turns.retain(|client| {
            let Some(queue) = queues.get_mut(client).filter(|queue| !queue.is_empty()) else {
                queues.remove(client);
                return false;
            };
            let may_start = |entry: &Entry<T>| {
                entry.points().all(|it| !claims.contains_key(&it) && !for_writers.contains(&it))
                    && !entry.exclusive.iter().any(|point| for_readers.contains(point))
            };
            let is_prompt = |entry: &Entry<T>| {
                let mut awaited =
                    entry.points().filter_map(|point| holders.get(claims.get(&point)?));
                awaited.all(|holder| now < holder.slow_at)
            };
            // In pieces, such a run would take a commit for each of its busy keys.
            let waits_whole = tries_units
                && queue.len() <= MAX_WHOLE_RUN
                && queue.iter().all(|entry| entry.may_be_unit)
                && !queue.iter().all(may_start)
                && queue.iter().all(is_prompt);
            if !waits_whole && grouping.take_run(queue, may_start) {
                return false;
            }
            let n_waiting = if waits_whole { queue.len() } else { 1 };
            for entry in queue.iter().take(n_waiting).filter(|entry| is_prompt(entry)) {
                for_writers.extend(entry.exclusive.iter().copied());
                for_readers.extend(entry.shared.iter().copied());
            }
            true
        });
        grouping
            .into_batches(tries_units)
            .into_iter()
            .map(|it| (self.register(&it, now), it))
            .collect()
    }

    fn register(&mut self, batch: &Batch<T>, now: Instant) -> HolderId {
        let mut clients: Vec<u64> = batch.entries.iter().map(|entry| entry.client).collect();
        clients.dedup();
        let attracts = |it: &Entry<T>| it.mode == LockMode::Exclusive && it.spans_slots();
        self.add(Holder {
            points: batch.entries.iter().flat_map(|entry| &entry.exclusive).copied().collect(),
            attracts: batch.entries.iter().any(attracts),
            ..Holder::new(clients, now)
        })
    }

    fn add(&mut self, holder: Holder) -> HolderId {
        self.last_id += 1;
        let id = HolderId(self.last_id);
        self.claims.extend(holder.points.iter().map(|point| (*point, id)));
        self.holders.insert(id, holder);
        id
    }

    /// Claims a key that a running batch turns out to need. Returns false if another has it.
    pub(super) fn claim(&mut self, id: HolderId, point: Point) -> bool {
        let Some(holder) = self.holders.get_mut(&id) else { return false };
        let claimant = self.claims.entry(point).or_insert_with(|| {
            holder.points.push(point);
            holder.attracts = true;
            id
        });
        *claimant == id
    }

    /// Makes the requests for a key wait until [`Self::finish`]. Returns `None` if they do already.
    pub(super) fn obstruct(&mut self, at: Point, cause: Cause, now: Instant) -> Option<HolderId> {
        let holder =
            Holder { points: vec![at], slow_at: now, cause, ..Holder::new(Vec::new(), now) };
        (!self.claims.contains_key(&at)).then(|| self.add(holder))
    }

    pub(super) fn set_cause(&mut self, id: HolderId, cause: Cause) {
        if let Some(holder) = self.holders.get_mut(&id) {
            holder.cause = cause;
        }
    }

    /// Whether [`Self::expire`] has recently found a request waiting for this holder.
    pub(super) fn is_awaited(&self, id: HolderId, now: Instant) -> bool {
        self.holders.get(&id).is_some_and(|holder| now < holder.awaited_at + 4 * PATIENCE)
    }

    /// Lets others have the keys of a batch that has committed, but cannot end yet.
    pub(super) fn release_keys(&mut self, id: HolderId) {
        for point in self.holders.get_mut(&id).into_iter().flat_map(|it| it.points.drain(..)) {
            self.claims.remove(&point);
        }
    }

    /// Ends a batch or an obstacle. The `unfinished` requests go first, and the batch's other
    /// clients last.
    pub(super) fn finish(&mut self, id: HolderId, unfinished: Vec<Entry<T>>) {
        self.release_keys(id);
        let Some(holder) = self.holders.remove(&id) else { return };
        let mut unfinished = unfinished.into_iter().rev().peekable();
        for client in holder.clients.into_iter().rev() {
            let Some(mut queue) = self.queues.remove(&client) else { continue };
            if unfinished.peek().is_some_and(|entry| entry.client == client) {
                self.turns.push_front(client);
            } else if queue.is_empty() {
                continue;
            } else {
                self.turns.push_back(client);
            }
            while let Some(entry) = unfinished.next_if(|entry| entry.client == client) {
                queue.push_front(entry);
            }
            self.queues.insert(client, queue);
        }
    }

    /// Removes the requests that are next for their clients, and have waited for a slow holder
    /// beyond the timeout for its cause. Must be called several times a second.
    pub(super) fn expire(
        &mut self,
        now: Instant,
        timeout: impl Fn(&Cause) -> Duration,
    ) -> Vec<(Entry<T>, Cause)> {
        let mut expired = Vec::new();
        for client in &self.turns {
            let Some(queue) = self.queues.get_mut(client) else { continue };
            let mut causes = Vec::new();
            for (position, entry) in queue.iter_mut().enumerate() {
                let points = entry.exclusive.iter().chain(&entry.shared);
                for id in points.filter_map(|point| self.claims.get(point)) {
                    let slow = self.holders.get_mut(id).filter(|holder| holder.slow_at <= now);
                    let Some(holder) = slow else { continue };
                    holder.awaited_at = now;
                    let waited = now - *entry.delayed_since.get_or_insert(now);
                    if position == causes.len() && waited >= timeout(&holder.cause) {
                        causes.push(holder.cause.clone());
                    }
                }
            }
            share_delay(queue, &causes);
            expired.extend(queue.drain(..causes.len()).zip(causes));
        }
        expired
    }
}

/// The first requests of `queue` have timed out for these `causes`. Counts their wait for a shard
/// toward the later requests that need the same shards. Each batch of a deep pipeline would
/// otherwise take a whole timeout to fail.
fn share_delay<T>(queue: &mut VecDeque<Entry<T>>, causes: &[Cause]) {
    if causes.first().is_none_or(|cause| *cause == Cause::Locked) {
        return;
    }
    let since = queue.front().and_then(|first| first.delayed_since);
    let shards = queue.iter().take(causes.len()).fold(u128::MAX, |shards, it| shards & it.shards);
    for entry in queue.iter_mut().filter(|entry| shards != 0 && entry.shards & shards == shards) {
        entry.delayed_since = entry.delayed_since.or(since);
    }
}

#[cfg(test)]
mod tests;
