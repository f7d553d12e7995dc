//! Shell. The queue that carries writes from the data thread to a handoff's source driver.

use std::collections::VecDeque;

use bytes::Bytes;
use handoff::Version;
use parking_lot::Mutex;
use store::{BatchNo, RecordKey};
use tokio::sync::Notify;

/// Memory charged per entry, in addition to its key and record.
const ENTRY_OVERHEAD_BYTES: usize = 64;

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
/// reads find expired.
#[derive(Debug)]
pub(crate) struct CaptureQueue {
    limit_bytes: usize,
    inner: Mutex<Inner>,
    pushed: Notify,
    drained: Notify,
}

#[derive(Debug, Default)]
struct Inner {
    entries: VecDeque<CapturedWrite>,
    bytes: usize,
}

impl CaptureQueue {
    pub(crate) fn new(limit_bytes: usize) -> Self {
        Self { limit_bytes, inner: Mutex::default(), pushed: Notify::new(), drained: Notify::new() }
    }

    /// Appends a write. Batch numbers must not decrease. Consecutive writes to one key in one batch
    /// are collapsed into the last.
    pub(crate) fn push(&self, entry: CapturedWrite) {
        let mut inner = self.inner.lock();
        let is_same = |last: &CapturedWrite| last.batch == entry.batch && last.key == entry.key;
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

    /// Removes writes of batches up to `durable`, in order, until about `max_bytes` are reached.
    /// Returns at least one write if any is durable.
    pub(crate) fn drain_durable(&self, durable: BatchNo, max_bytes: usize) -> Vec<CapturedWrite> {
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

    /// Whether the queue is full, so that writers must wait.
    pub(crate) fn over_limit(&self) -> bool {
        self.inner.lock().bytes >= self.limit_bytes
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.inner.lock().bytes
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
