//! Shell. File access for snapshot transfers: reading a checkpoint, and staging a received one.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use engine::{CheckpointChunk, CheckpointReader, ReplicaEngine, StagedCheckpoint, Volume};
use parking_lot::Mutex;
use store::StoreError;
use tokio::time::Instant;

/// For this long, a replica with data refuses a snapshot that would leave the volume's other stores
/// no room to work. Its host rebuilds it meanwhile, unless the group cannot do without it.
const REBUILD_TIME: Duration = Duration::from_secs(30);

/// A handle that any thread may use. All methods except [`SnapshotFiles::n_bytes`] block on I/O.
#[derive(Clone)]
pub(crate) struct SnapshotFiles {
    pub(super) engine: Arc<dyn ReplicaEngine>,
    pub(super) volume: Arc<dyn Volume>,
    pub(super) reserve_bytes: u64,
    /// Whether the replica has yet to receive its first snapshot.
    pub(super) is_empty: bool,
    /// Since when every snapshot has been refused for lack of space.
    pub(super) refused_since: Arc<Mutex<Option<Instant>>>,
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
        let staged = self.require_room(n_bytes, n_bytes).and_then(|()| self.volume.stage(n_bytes));
        // Another replica on the volume may have been admitted at the same time.
        let staged = staged.and_then(|staged| self.require_room(0, n_bytes).map(|()| staged));
        let mut since = self.refused_since.lock();
        *since = staged.is_err().then(|| since.unwrap_or_else(Instant::now));
        staged
    }

    /// Fails unless the volume can take `n_missing` more bytes of a snapshot of `n_bytes`.
    fn require_room(&self, n_missing: u64, n_bytes: u64) -> io::Result<()> {
        let is_last_resort = self.is_empty
            || self.refused_since.lock().is_some_and(|since| since.elapsed() >= REBUILD_TIME);
        let working_bytes = if is_last_resort { 0 } else { self.engine.headroom_bytes() };
        let free_bytes = self.engine.free_bytes().map_err(io::Error::other)?;
        let left = free_bytes.checked_sub(self.reserve_bytes + working_bytes);
        if left.is_some_and(|left| left >= n_missing) {
            return Ok(());
        }
        let left = left.unwrap_or(0);
        let text = format!(
            "snapshot needs {n_bytes} bytes, {left} are free; delete keys or enlarge the volume"
        );
        Err(io::Error::new(io::ErrorKind::StorageFull, text))
    }
}
