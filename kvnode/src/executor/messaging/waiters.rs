//! Pure. The blocked clients that wait for a shard's keys, and which of them a write wakes.
//!
//! A write wakes the oldest of the waiters that compete for an element. Once that waiter is done,
//! the wake-up passes to its next competitor if the key still exists. Wake-ups are only hints:
//! routers also poll, so a lost one costs time but no element.

use std::collections::BTreeMap;
use std::time::Duration;

use resp::redis::Awaited;
use shard_api::router_protocol::attempt::{POLL_INTERVAL, WaiterId};
use store::RecordKey;

/// A waiter whose router has not polled for this long is dropped.
const MAX_SILENCE: Duration = POLL_INTERVAL.saturating_mul(3);

/// Waiters by their order of arrival.
type Queue = BTreeMap<u64, WaiterId>;

struct Waiter {
    keys: Vec<RecordKey>,
    awaited: Awaited,
    arrival: u64,
    polled_at: Duration,
    /// The key of the wake-up that the waiter has not answered yet.
    woken_by: Option<RecordKey>,
}

/// The waiters of one shard.
#[derive(Default)]
pub(crate) struct Waiters {
    all: BTreeMap<WaiterId, Waiter>,
    /// The waiters that have not been woken.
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

    /// Registers a waiter that has found nothing. A known waiter keeps its place in the queues.
    pub(crate) fn register(
        &mut self,
        id: WaiterId,
        keys: Vec<RecordKey>,
        awaited: Awaited,
        now: Duration,
    ) {
        self.dequeue(id);
        self.n_arrivals += 1;
        let arrival = self.all.get(&id).map_or(self.n_arrivals, |known| known.arrival);
        for key in &keys {
            let queues = self.queues.entry(key.clone()).or_default();
            queues.entry(awaited.clone()).or_default().insert(arrival, id);
        }
        self.all.insert(id, Waiter { keys, awaited, arrival, polled_at: now, woken_by: None });
    }

    /// Removes a waiter. If it was woken, it may have left the element, so the wake-up passes on.
    pub(crate) fn remove(&mut self, id: WaiterId) {
        self.dequeue(id);
        if let Some(Waiter { woken_by: Some(key), awaited, .. }) = self.all.remove(&id)
            && awaited != Awaited::StreamEntry
            && !self.written.iter().any(|(written, only)| *written == key && only.is_none())
        {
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

    /// Returns the waiters to wake for the recorded writes to keys that still exist.
    pub(crate) fn take_wakeups(
        &mut self,
        mut exists: impl FnMut(&RecordKey) -> bool,
    ) -> Vec<WaiterId> {
        let mut woken = Vec::new();
        for (key, only) in std::mem::take(&mut self.written) {
            let Some(queues) = self.queues.get(&key).filter(|_| exists(&key)) else { continue };
            let queues = match &only {
                Some(awaited) => queues.range::<Awaited, _>(awaited..=awaited),
                None => queues.range::<Awaited, _>(..),
            };
            let chosen = queues.flat_map(|(awaited, queue)| {
                queue.values().take(if *awaited == Awaited::StreamEntry { usize::MAX } else { 1 })
            });
            for id in chosen.copied().collect::<Vec<_>>() {
                self.dequeue(id);
                self.all.entry(id).and_modify(|waiter| waiter.woken_by = Some(key.clone()));
                woken.push(id);
            }
        }
        woken
    }

    fn dequeue(&mut self, id: WaiterId) {
        let Some(Waiter { keys, awaited, arrival, .. }) = self.all.get(&id) else { return };
        for key in keys {
            let Some(queues) = self.queues.get_mut(key) else { continue };
            if let Some(queue) = queues.get_mut(awaited)
                && queue.remove(arrival).is_some()
                && queue.is_empty()
            {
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
