//! Shell. File access for snapshot transfers: reading a checkpoint, and staging a received one.

use std::io;
use std::sync::Arc;

use engine::{CheckpointChunk, CheckpointReader, ReplicaEngine, StagedCheckpoint, Volume};
use store::StoreError;

/// A handle that any thread may use. All methods except [`SnapshotFiles::n_bytes`] block on I/O.
#[derive(Clone)]
pub(crate) struct SnapshotFiles {
    pub(super) engine: Arc<dyn ReplicaEngine>,
    pub(super) volume: Arc<dyn Volume>,
    pub(super) reserve_bytes: u64,
}

impl SnapshotFiles {
    /// The approximate size of a checkpoint.
    pub(crate) fn n_bytes(&self) -> u64 {
        self.engine.n_bytes()
    }

    /// Takes a checkpoint that contains at least everything applied so far.
    pub(crate) fn checkpoint(&self) -> Result<Box<dyn CheckpointReader>, StoreError> {
        self.engine.checkpoint()
    }

    /// Reads the checkpoint's next chunk. Returns `None` after the last one.
    pub(crate) fn read(
        &self,
        checkpoint: &mut dyn CheckpointReader,
    ) -> Result<Option<CheckpointChunk>, StoreError> {
        checkpoint.next_chunk().inspect_err(|error| self.engine.read_failures().record(error))
    }

    /// Creates a staging directory for a snapshot of this size. The snapshot must fit next to the
    /// existing data, which stays valid until the transfer is complete.
    pub(crate) fn stage(&self, n_bytes: u64) -> io::Result<Box<dyn StagedCheckpoint>> {
        let free = self.engine.free_bytes().map_err(io::Error::other)?;
        let left = free.saturating_sub(self.reserve_bytes);
        if left < n_bytes {
            let text = format!(
                "snapshot needs {n_bytes} bytes, {left} are free; delete keys or \
                 enlarge the volume"
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        self.volume.stage()
    }
}
