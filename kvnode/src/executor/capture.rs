//! Shell. The queue that carries writes from the data thread to a handoff's source driver.

use std::collections::VecDeque;

use bytes::Bytes;
use handoff::Version;
use invariant::invariant;
use parking_lot::Mutex;
use shell::memory::{MemoryBudget, Reservation};
use store::{BatchNo, RecordKey};
use tokio::sync::Notify;

/// Memory charged per entry, in addition to its key and record.
const ENTRY_OVERHEAD_BYTES: usize = 64;
/// A queue accepts this much whatever the others hold, so a slow target delays only its own ranges.
const MIN_LIMIT_BYTES: usize = 1 << 20;

/// A captured write: the complete new record, which may be a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CapturedWrite {
    /// The batch that contains the write. The write may be streamed once this batch is durable.
    pub(crate) batch: BatchNo,
    pub(crate) version: Version,
    pub(crate) key: RecordKey,
    /// The encoded record.
    pub(crate) record: Bytes,
}

/// The writes to the ranges of one handoff (its capture), in execution order.
///
/// `limit_bytes` is a soft limit. Above it, the data thread holds further writes to the captured
/// ranges, so the queue exceeds the limit only by one command, plus the tombstones of records that
/// reads find expired. The limit is lower while the budget that all queues share is overdrawn.
#[derive(Debug)]
pub(crate) struct CaptureQueue {
    limit_bytes: usize,
    memory: MemoryBudget,
    inner: Mutex<Inner>,
    pushed: Notify,
    drained: Notify,
}

#[derive(Debug)]
struct Inner {
    entries: VecDeque<CapturedWrite>,
    reservation: Reservation,
    last_drained: (Version, BatchNo),
}

impl CaptureQueue {
    pub(crate) fn new(limit_bytes: usize, memory: &MemoryBudget) -> Self {
        let inner = Mutex::new(Inner {
            entries: VecDeque::new(),
            reservation: memory.charge(0),
            last_drained: (0, 0),
        });
        Self {
            limit_bytes,
            memory: memory.clone(),
            inner,
            pushed: Notify::new(),
            drained: Notify::new(),
        }
    }

    /// Appends a write. Versions and batch numbers must not decrease. Consecutive writes to one key
    /// in one batch are collapsed into the last.
    pub(crate) fn push(&self, entry: CapturedWrite) {
        let mut inner = self.inner.lock();
        let precedes =
            |last: &CapturedWrite| last.version <= entry.version && last.batch <= entry.batch;
        invariant!(inner.entries.back().is_none_or(precedes), "writes are captured in order");
        let mut n_bytes = inner.reservation.bytes() + cost(&entry);
        let is_same = |last: &CapturedWrite| last.batch == entry.batch && last.key == entry.key;
        if inner.entries.back().is_some_and(is_same)
            && let Some(replaced) = inner.entries.pop_back()
        {
            n_bytes -= cost(&replaced);
        }
        inner.reservation.resize(n_bytes);
        inner.entries.push_back(entry);
        drop(inner);
        self.pushed.notify_one();
    }

    /// Removes writes of batches up to `durable`, in order, until about `max_bytes` are reached.
    /// Returns at least one write if any is durable.
    pub(crate) fn drain_durable(&self, durable: BatchNo, max_bytes: usize) -> Vec<CapturedWrite> {
        let mut inner = self.inner.lock();
        let n_before = inner.reservation.bytes();
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes || taken.is_empty() {
            if inner.entries.front().is_none_or(|entry| entry.batch > durable) {
                break;
            }
            let Some(entry) = inner.entries.pop_front() else { break };
            bytes += cost(&entry);
            inner.last_drained = (entry.version, entry.batch);
            taken.push(entry);
        }
        inner.reservation.resize(n_before.saturating_sub(bytes));
        invariant!(
            inner.entries.is_empty() == (n_before == bytes),
            "a capture is charged for exactly its queued writes"
        );
        drop(inner);
        if n_before >= self.limit_bytes.min(MIN_LIMIT_BYTES) && !self.over_limit() {
            self.drained.notify_waiters();
        }
        taken
    }

    /// The version and batch of the newest write that has left the queue, or zeros if none has.
    pub(crate) fn last_drained(&self) -> (Version, BatchNo) {
        self.inner.lock().last_drained
    }

    /// Whether the queue is full, so that writers must wait.
    pub(crate) fn over_limit(&self) -> bool {
        let n_bytes = self.len_bytes();
        n_bytes >= self.limit_bytes || (n_bytes >= MIN_LIMIT_BYTES && self.memory.is_overdrawn())
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.inner.lock().reservation.bytes()
    }

    /// Completes once a write has been pushed since the last call. Supports a single waiter.
    pub(crate) async fn pushed(&self) {
        self.pushed.notified().await;
    }

    /// Completes the next time the queue drops below its limit. To avoid a lost wakeup, create the
    /// future, then check `over_limit`, then await it.
    pub(crate) fn drained(&self) -> tokio::sync::futures::Notified<'_> {
        self.drained.notified()
    }
}

fn cost(entry: &CapturedWrite) -> usize {
    entry.key.as_bytes().len() + entry.record.len() + ENTRY_OVERHEAD_BYTES
}
