//! Pure. The blocked clients that wait for a shard's keys, and which of them a write wakes.
//!
//! A write wakes the oldest waiters, until they would take all that the key holds. Elements are
//! *allotted* to a woken waiter until it answers, so that they wake nobody else. Wake-ups are only
//! hints: routers also poll, so a lost one costs time but no element.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use resp::redis::Awaited;
use ring::Point;
use router_protocol::attempt::{POLL_INTERVAL, WaiterId};
use store::RecordKey;

/// A waiter whose router has not polled for this long is dropped.
const MAX_SILENCE: Duration = POLL_INTERVAL.saturating_mul(3);

/// The waiters that wait for the same thing on one key.
#[derive(Default)]
struct Queue {
    /// Those that have not been woken, by their order of arrival.
    sleeping: BTreeMap<u64, WaiterId>,
    /// Those that were woken since the key was last found empty.
    woken: BTreeSet<WaiterId>,
    /// The number of elements that are allotted to them.
    n_allotted: u64,
}

struct Waiter {
    keys: Vec<RecordKey>,
    awaited: Awaited,
    max_elements: u64,
    arrival: u64,
    polled_at: Duration,
    /// The key of the wake-up that it has not answered yet, and the number of allotted elements.
    allotment: Option<(RecordKey, u64)>,
}

/// The waiters of one shard.
#[derive(Default)]
pub(crate) struct Waiters {
    all: BTreeMap<WaiterId, Waiter>,
    queues: BTreeMap<RecordKey, BTreeMap<Awaited, Queue>>,
    /// A key for each write that may wake a waiter. A wake-up that is passed on names its queue.
    written: Vec<(RecordKey, Option<Awaited>)>,
    n_arrivals: u64,
    next_expiry_at: Duration,
}

impl Waiters {
    /// Records a write, for [`Self::take_wakeups`].
    #[inline]
    pub(crate) fn on_write(&mut self, key: &RecordKey) {
        if !self.queues.is_empty() && self.queues.contains_key(key) {
            self.written.push((key.clone(), None));
        }
    }

    #[inline]
    pub(crate) fn has_writes(&self) -> bool {
        !self.written.is_empty()
    }

    /// Whether a write to this key may wake a waiter.
    #[inline]
    pub(crate) fn is_awaited(&self, key: &RecordKey) -> bool {
        self.queues.get(key).is_some_and(|all| all.values().any(|queue| !queue.sleeping.is_empty()))
    }

    /// Registers a waiter that has found nothing. A known waiter keeps its place in the queues.
    pub(crate) fn register(
        &mut self,
        id: WaiterId,
        keys: Vec<RecordKey>,
        awaited: Awaited,
        max_elements: u64,
        now: Duration,
    ) {
        self.dequeue(id);
        self.n_arrivals += 1;
        let arrival = self.all.get(&id).map_or(self.n_arrivals, |known| known.arrival);
        for key in &keys {
            let queues = self.queues.entry(key.clone()).or_default();
            let queue = queues.entry(awaited.clone()).or_default();
            queue.sleeping.insert(arrival, id);
            // The allotted elements are gone, and their waiters' router may be too.
            queue.woken.clear();
            queue.n_allotted = 0;
        }
        let waiter =
            Waiter { keys, awaited, max_elements, arrival, polled_at: now, allotment: None };
        self.all.insert(id, waiter);
    }

    /// Removes a waiter. If it was woken, it may have left its elements, so the wake-up passes on.
    pub(crate) fn remove(&mut self, id: WaiterId) {
        self.dequeue(id);
        if let Some(Waiter { allotment: Some((key, _)), awaited, .. }) = self.all.remove(&id) {
            self.written.push((key, Some(awaited)));
        }
    }

    /// Removes the waiters that routers have stopped polling for.
    pub(crate) fn expire(&mut self, now: Duration) {
        if now < self.next_expiry_at {
            return;
        }
        self.next_expiry_at = now + POLL_INTERVAL;
        let silent = self.all.iter().filter(|(_, waiter)| waiter.polled_at + MAX_SILENCE <= now);
        let silent: Vec<WaiterId> = silent.map(|(id, _)| *id).collect();
        silent.into_iter().for_each(|id| self.remove(id));
    }

    /// Returns the waiters to wake for the recorded writes, oldest first for each key, and with
    /// its point. `n_available` counts the elements that a key offers, and is 0 for a missing key.
    pub(crate) fn take_wakeups(
        &mut self,
        mut n_available: impl FnMut(&RecordKey, &Awaited) -> u64,
    ) -> Vec<(WaiterId, Point)> {
        let mut woken = Vec::new();
        let mut written = std::mem::take(&mut self.written);
        written.dedup();
        for (key, only) in written {
            let Some(queues) = self.queues.get(&key) else { continue };
            let queues = match &only {
                Some(awaited) => queues.range::<Awaited, _>(awaited..=awaited),
                None => queues.range::<Awaited, _>(..),
            };
            let chosen = queues
                .filter(|(_, queue)| !queue.sleeping.is_empty())
                .flat_map(|(awaited, queue)| self.choose(queue, n_available(&key, awaited)));
            for (id, n_elements) in chosen.collect::<Vec<_>>() {
                self.dequeue(id);
                self.allot(id, &key, n_elements);
                woken.push((id, key.point()));
            }
        }
        woken
    }

    /// Divides the elements that are not allotted yet among the oldest waiters of a queue.
    fn choose(&self, queue: &Queue, n_available: u64) -> impl Iterator<Item = (WaiterId, u64)> {
        let mut n_left = n_available.saturating_sub(queue.n_allotted);
        queue.sleeping.values().map_while(move |id| {
            let waiter = self.all.get(id).filter(|_| n_left > 0)?;
            let n_taken = match waiter.awaited {
                Awaited::StreamEntry => 0,
                _ => waiter.max_elements.min(n_left),
            };
            n_left -= n_taken;
            Some((*id, n_taken))
        })
    }

    fn allot(&mut self, id: WaiterId, key: &RecordKey, n_elements: u64) {
        let Some(waiter) = self.all.get_mut(&id).filter(|_| n_elements > 0) else { return };
        waiter.allotment = Some((key.clone(), n_elements));
        let queues = self.queues.entry(key.clone()).or_default();
        let queue = queues.entry(waiter.awaited.clone()).or_default();
        queue.woken.insert(id);
        queue.n_allotted += n_elements;
    }

    /// Takes a waiter and its allotment out of the queues.
    fn dequeue(&mut self, id: WaiterId) {
        let Some(Waiter { keys, awaited, arrival, allotment, .. }) = self.all.get(&id) else {
            return;
        };
        for key in keys {
            let Some(queues) = self.queues.get_mut(key) else { continue };
            let Some(queue) = queues.get_mut(awaited) else { continue };
            queue.sleeping.remove(arrival);
            if let Some((_, n_elements)) = allotment
                && queue.woken.remove(&id)
            {
                queue.n_allotted -= n_elements;
            }
            if queue.sleeping.is_empty() && queue.n_allotted == 0 {
                queues.remove(awaited);
            }
            if queues.is_empty() {
                self.queues.remove(key);
            }
        }
    }
}

#[cfg(test)]
mod tests;
