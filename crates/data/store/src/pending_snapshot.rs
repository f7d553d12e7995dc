//! Shell. Takes a snapshot between two commits, so that writers need not wait for the first.

use tokio::sync::oneshot;

use super::commit_queue::Queue;
use super::{BatchNo, BlockingLimit, Pipeline, Snapshot, StoreError, Writer};

/// Receives a snapshot once its last batch is released. Dropping it cancels the snapshot.
pub type PendingSnapshot = oneshot::Receiver<Result<Snapshot, StoreError>>;

impl Writer {
    /// Seals the open batch, and requests a snapshot that has the batches up to `last_batch`, and
    /// none that is sealed after this call. It does not wait for the disk.
    pub fn snapshot_after(&mut self, last_batch: BatchNo) -> PendingSnapshot {
        self.seal(BlockingLimit::None);
        let (sender, receiver) = oneshot::channel();
        let mut queue = self.store().queue.lock();
        queue.snapshots.retain(|(_, sender)| !sender.is_closed());
        queue.snapshots.push_back((last_batch, sender));
        self.store().take_due_snapshots(&mut queue);
        receiver
    }
}

impl Pipeline {
    /// The lock on the `queue` keeps the commit of the next batch from starting meanwhile.
    #[inline]
    pub(super) fn take_due_snapshots(&self, queue: &mut Queue) {
        while let Some((_, sender)) = queue.snapshots.pop_front_if(|(no, _)| *no <= self.released())
        {
            if !sender.is_closed() {
                let _ = sender.send(self.engine.snapshot().map(Snapshot::new));
            }
        }
    }
}
