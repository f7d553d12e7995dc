//! Shell. What filling needs of a copy, from any thread: its files, or room for those of another.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use engine::{Checkpoint, DiskEngine, Engine as _, Piece, Staging};
use shell::rng::{OsRng, Rng as _};
use store::StoreError;

/// See the module. All but [`CopyFiles::n_bytes`] waits for the disk.
#[derive(Clone)]
pub(crate) struct CopyFiles {
    pub(super) engine: Arc<DiskEngine>,
    pub(super) incoming: PathBuf,
    pub(super) reserve_bytes: u64,
}

impl CopyFiles {
    /// About how large a checkpoint would be.
    pub(crate) fn n_bytes(&self) -> u64 {
        self.engine.n_bytes()
    }

    /// With all that is applied by now, and perhaps more.
    pub(crate) fn checkpoint(&self) -> Result<Checkpoint, StoreError> {
        self.engine.checkpoint()
    }

    /// The next piece; `None` after the last one.
    pub(crate) fn read(&self, checkpoint: &mut Checkpoint) -> Result<Option<Piece>, StoreError> {
        checkpoint.next_piece().inspect_err(|error| self.engine.read_failures().note(error))
    }

    /// A place for so many bytes, beside what this copy has: that counts until all have arrived.
    pub(crate) fn stage(&self, n_bytes: u64) -> io::Result<Staging> {
        let free = self.engine.free_bytes().map_err(io::Error::other)?;
        let left = free.saturating_sub(self.reserve_bytes);
        if left < n_bytes {
            let text = format!("{n_bytes} bytes do not fit into {left}; enlarge its volume");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        Staging::new(self.incoming.join(OsRng.next_u64().to_string()))
    }
}
