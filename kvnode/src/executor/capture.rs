//! Shell. Writes on their way from the data thread to the source driver of a handoff.

use std::collections::VecDeque;

use bytes::Bytes;
use handoff::Version;
use parking_lot::Mutex;
use store::{BatchNo, RecordKey};
use tokio::sync::Notify;

/// What an entry costs beside its bytes.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// One write: the whole new record, tombstones included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Captured {
    /// The batch that holds it; it may be streamed when that batch is durable.
    pub(crate) batch: BatchNo,
    /// Its version.
    pub(crate) version: Version,
    /// Its key.
    pub(crate) key: RecordKey,
    /// The encoded record.
    pub(crate) record: Bytes,
}

/// The writes of one capture in the order in which they were made.
///
/// It is soft-bounded: past `limit_bytes` the data thread holds further writes on its ranges, so it
/// grows past the limit by one command at most, and by the tombstones of records that reads find
/// expired.
#[derive(Debug)]
pub(crate) struct CaptureQueue {
    limit_bytes: usize,
    inner: Mutex<Inner>,
    pushed: Notify,
    drained: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    entries: VecDeque<Captured>,
    bytes: usize,
}

impl CaptureQueue {
    /// An empty queue.
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self { limit_bytes, inner: Mutex::default(), pushed: Notify::new(), drained: Notify::new() }
    }

    /// Appends a write. Batches come in rising order. One command may write a key often; only what
    /// it leaves counts.
    pub(crate) fn push(&self, entry: Captured) {
        let mut inner = self.inner.lock();
        let is_same = |last: &Captured| last.batch == entry.batch && last.key == entry.key;
        if inner.entries.back().is_some_and(is_same)
            && let Some(replaced) = inner.entries.pop_back()
        {
            inner.bytes -= cost(&replaced);
        }
        inner.bytes += cost(&entry);
        inner.entries.push_back(entry);
        drop(inner);
        self.pushed.notify_one();
    }

    /// Takes writes of batches up to `durable`, in order, about `max_bytes` of them (one at least).
    pub(crate) fn drain_durable(&self, durable: BatchNo, max_bytes: usize) -> Vec<Captured> {
        let mut inner = self.inner.lock();
        let was_over = inner.bytes >= self.limit_bytes;
        let (mut taken, mut bytes) = (Vec::new(), 0);
        while bytes < max_bytes || taken.is_empty() {
            if inner.entries.front().is_none_or(|entry| entry.batch > durable) {
                break;
            }
            let Some(entry) = inner.entries.pop_front() else { break };
            bytes += cost(&entry);
            taken.push(entry);
        }
        inner.bytes = inner.bytes.saturating_sub(bytes);
        let is_over = inner.bytes >= self.limit_bytes;
        drop(inner);
        if was_over && !is_over {
            self.drained.notify_waiters();
        }
        taken
    }

    /// Whether writers have to wait.
    pub(crate) fn over_limit(&self) -> bool {
        self.inner.lock().bytes >= self.limit_bytes
    }

    /// What waits in it.
    pub(crate) fn len_bytes(&self) -> usize {
        self.inner.lock().bytes
    }

    /// Ends when something was pushed since the last call. For one waiter.
    pub(crate) async fn pushed(&self) {
        self.pushed.notified().await;
    }

    /// Ends at the next fall below the limit. To miss none: create it, then ask `over_limit`, then
    /// await it.
    pub(crate) fn drained(&self) -> tokio::sync::futures::Notified<'_> {
        self.drained.notified()
    }
}

fn cost(entry: &Captured) -> usize {
    entry.key.as_bytes().len() + entry.record.len() + ENTRY_OVERHEAD_BYTES
}
