//! Shell. A handoff's capture: the queue to which the data thread adds writes to the moving ranges.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use handoff::{HandoffId, Version};
use ring::RangeSet;
use store::{BatchNo, RecordKey};
use tokio::sync::oneshot;

use super::Context;
use crate::executor::{CaptureQueue, ControlRequest, OpenedCapture};
use crate::ownership::Message;

pub(super) struct Capture {
    queue: Arc<CaptureQueue>,
    opened: Option<oneshot::Receiver<OpenedCapture>>,
    /// The highest version of any write that preceded the capture.
    base: Version,
    /// The newest batch with a write that preceded the capture.
    batch: BatchNo,
}

/// The boundary between a stream's scan and its captured writes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Base {
    pub(super) version: Version,
    pub(super) batch: BatchNo,
}

impl Capture {
    /// Requests a capture, which takes effect before any later request to the data thread.
    pub(super) fn open(context: &Context, id: HandoffId, ranges: &RangeSet) -> Self {
        let queue = Arc::new(CaptureQueue::new(context.limits.capture_bytes, &context.captured));
        let (opened, is_opened) = oneshot::channel();
        let request = ControlRequest::OpenCapture {
            id,
            ranges: ranges.clone(),
            queue: Arc::clone(&queue),
            opened,
        };
        if context.control.send(request).is_err() {
            tracing::debug!(%id, "the data thread has stopped");
        }
        Self { queue, opened: Some(is_opened), base: 0, batch: 0 }
    }

    pub(super) fn queue(&self) -> Arc<CaptureQueue> {
        Arc::clone(&self.queue)
    }

    /// Discards the queued writes. A later scan finds them in the store.
    pub(super) fn discard(&mut self) {
        self.queue.drain_durable(BatchNo::MAX, usize::MAX);
    }

    /// Returns the base for a new stream: older writes are scanned, and newer ones are queued.
    pub(super) async fn base(&mut self) -> Base {
        if let Some(opened) = self.opened.take()
            && let Ok(opened) = opened.await
        {
            self.base = opened.version;
            self.batch = opened.batch;
        }
        self.discard();
        // This includes the writes that an earlier stream has sent, which may not have arrived.
        let (version, batch) = self.queue.last_drained();
        Base { version: self.base.max(version), batch: self.batch.max(batch) }
    }

    pub(super) async fn close(self, context: &Context, id: HandoffId) {
        let (closed, is_closed) = oneshot::channel();
        if context.control.send(ControlRequest::CloseCapture { id, closed }).is_ok() {
            let _ = is_closed.await;
        }
        context.ownership.notify(Message::CaptureClosed(id)).await;
    }
}

/// Keeps units out of the ranges. Once they have no vote, returns the batch that has applied the
/// last one.
pub(super) async fn drain_votes(context: &Context, id: HandoffId) -> Option<BatchNo> {
    let (drained, is_drained) = oneshot::channel();
    context.control.send(ControlRequest::DrainVotes { id, drained }).ok()?;
    is_drained.await.ok()?
}

/// Waits until a write has been pushed, or forever if there is no queue.
pub(super) async fn pushed(queue: Option<&CaptureQueue>) {
    match queue {
        Some(queue) => queue.pushed().await,
        None => std::future::pending().await,
    }
}

/// Takes about `max_bytes` of the writes in batches up to `durable`, and returns them with the
/// version of the last. Only the last write to each record is kept, since a busy collection
/// rewrites the same few pages.
pub(super) fn next_frame(
    queue: &CaptureQueue,
    durable: BatchNo,
    max_bytes: usize,
) -> Option<(Vec<(RecordKey, Bytes)>, Version)> {
    let (mut records, mut last_version, mut n_bytes) = (BTreeMap::new(), None, 0);
    while n_bytes <= max_bytes / 4 * 3 {
        let writes = queue.drain_durable(durable, max_bytes - n_bytes);
        let Some(last) = writes.last() else { break };
        last_version = Some(last.version);
        for write in writes {
            let key_bytes = write.key.as_bytes().len();
            n_bytes += key_bytes + write.record.len();
            if let Some(replaced) = records.insert(write.key, write.record) {
                n_bytes -= key_bytes + replaced.len();
            }
        }
    }
    // The target takes ascending keys for a scan, and would read the records between them.
    Some((records.into_iter().rev().collect(), last_version?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::CapturedWrite;

    #[test]
    fn a_long_queue_holds_its_writers_while_the_shared_budget_is_overdrawn() {
        let memory = shell::memory::MemoryBudget::new(3 << 20);
        let queues = [10, 2 << 20, 2 << 20].map(|length| {
            let queue = CaptureQueue::new(usize::MAX, &memory);
            let record = Bytes::from(vec![0; length]);
            queue.push(CapturedWrite { batch: 1, version: 1, key: RecordKey::new(b"k"), record });
            queue
        });
        assert_eq!(queues.each_ref().map(CaptureQueue::over_limit), [false, true, true]);
        assert!(next_frame(&queues[2], 1, 1).is_some());
        assert_eq!(queues.each_ref().map(CaptureQueue::over_limit), [false; 3]);
    }

    #[test]
    fn a_frame_has_the_last_durable_write_to_each_record() {
        let queue = CaptureQueue::new(usize::MAX, &shell::memory::MemoryBudget::unlimited());
        let entry = |number: u8| (RecordKey::new(&[number % 2]), Bytes::from(vec![number; 100]));
        for number in 1..=100 {
            let ((key, record), version) = (entry(number), number.into());
            queue.push(CapturedWrite { batch: version, version, key, record });
        }
        assert_eq!(next_frame(&queue, 90, 1), Some((vec![entry(1)], 1)));
        let mut newest = vec![entry(89), entry(90)];
        newest.sort_by(|a, b| b.cmp(a));
        assert_eq!(next_frame(&queue, 90, 1_000), Some((newest, 90)));
        assert_eq!(next_frame(&queue, 90, 1_000), None);
    }
}
