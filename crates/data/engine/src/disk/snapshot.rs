//! Shell. Point-in-time snapshots of the on-disk engine.
//!
//! A snapshot holds the memtables and SSTs that were current when it was taken. Only the active
//! memtable changes afterwards, and an [`UndoLog`] reverts those changes. Rotating the memtable
//! instead would wait for the WAL lock, which is held during fsyncs and write stalls, and would
//! leave a small SST behind each snapshot.
//!
//! A snapshot keeps those memtables in memory, and an undo log that stops growing when the active
//! memtable is full. Its scans bypass the row cache. They do go through the block cache, whose
//! eviction policy is scan-resistant.

use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use super::Shared;
use crate::checkpoint::{Checkpoint, UnreadTables};
use crate::memtable::{Key, Memtable, UndoLog};
use crate::read::table_list::TableList;
use crate::{ColumnFamily, LazyValue, RawScan, ReadFailures, Snapshot, StoreError};

/// Limits the memory that snapshots pin, and the number of undo logs that a commit updates.
const MAX_SNAPSHOTS: usize = 4;
const NO_SPACE: &str = "the volume is nearly full; enlarge it, or try again with fewer writes";
const CLOSED: &str = "the store was closed; take a new one";

/// The snapshots and checkpoints of an engine. Those that have ended are removed when the next one
/// is taken.
#[derive(Default)]
pub(super) struct Snapshots {
    open: Mutex<Vec<Arc<State>>>,
    checkpoints: Mutex<Vec<Weak<UnreadTables>>>,
    /// The most that a checkpoint has pinned, as of the last [`Snapshots::measure`].
    checkpoint_bytes: AtomicU64,
}

/// The state of one snapshot, shared by its handle, its scans and the engine.
struct State {
    /// `None` once the snapshot has ended.
    view: Mutex<Option<View>>,
    end_reason: OnceLock<&'static str>,
    /// The size of the replaced SSTs in the view, as of the last [`Snapshots::measure`].
    pinned_bytes: AtomicU64,
    read_failures: ReadFailures,
}

struct View {
    /// Newest first.
    memtables: Vec<Arc<Memtable>>,
    /// Reverts the later changes to the newest memtable.
    undo_log: Arc<UndoLog>,
    tables: [TableList; ColumnFamily::ALL.len()],
}

struct DiskSnapshot(Arc<State>);

impl Shared {
    /// Implements [`Engine::snapshot`](crate::Engine::snapshot).
    pub(super) fn snapshot(&self) -> Result<Box<dyn Snapshot>, StoreError> {
        // While this lock is held, the active memtable cannot be rotated, so no later commit can
        // reach an SST. Nor can a memtable be dropped before its SSTs are listed.
        let memtables = self.memtables.read();
        let undo_log = memtables.active.start_undo_log();
        let mut open = self.snapshots.open.lock();
        open.retain(|state| state.check().is_ok());
        let pins_too_much = self.write_buffer.pinned_bytes() > self.config.write_buffer_bytes / 2;
        if open.len() >= MAX_SNAPSHOTS || !open.is_empty() && pins_too_much {
            return Err(StoreError::TooManySnapshots);
        }
        let view = View {
            memtables: memtables.newest_first().cloned().collect(),
            undo_log,
            tables: self.tables.pin(),
        };
        let state = Arc::new(State {
            view: Mutex::new(Some(view)),
            end_reason: OnceLock::new(),
            pinned_bytes: AtomicU64::new(0),
            read_failures: self.read_failures.clone(),
        });
        open.push(Arc::clone(&state));
        Ok(Box::new(DiskSnapshot(state)))
    }
}

impl Snapshots {
    /// Returns a lower bound on the disk space that revoking all snapshots would free. It is not a
    /// sum, because snapshots may pin the same SSTs.
    pub(super) fn pinned_bytes(&self) -> u64 {
        let checkpoint_bytes = self.checkpoint_bytes.load(Ordering::Relaxed);
        self.open.lock().iter().map(|state| state.pinned_bytes()).fold(checkpoint_bytes, u64::max)
    }

    /// Makes a checkpoint revocable.
    pub(super) fn track(&self, checkpoint: &Checkpoint) {
        let mut checkpoints = self.checkpoints.lock();
        checkpoints.retain(|tables| tables.strong_count() > 0);
        checkpoints.push(Arc::downgrade(&checkpoint.tables));
    }

    /// Like [`Snapshots::revoke_for_space`], for checkpoints.
    pub(super) fn revoke_checkpoints(&self) -> bool {
        let mut pinning = self.list_checkpoints();
        pinning.retain(|tables| tables.obsolete_bytes() > 0);
        pinning.iter().for_each(|tables| tables.revoke());
        self.measure();
        !pinning.is_empty()
    }

    fn list_checkpoints(&self) -> Vec<Arc<UnreadTables>> {
        self.checkpoints.lock().iter().filter_map(Weak::upgrade).collect()
    }

    /// Updates [`Snapshots::pinned_bytes`] after a compaction.
    pub(super) fn measure(&self) {
        let n_bytes = self.list_checkpoints().iter().map(|tables| tables.obsolete_bytes()).max();
        self.checkpoint_bytes.store(n_bytes.unwrap_or(0), Ordering::Relaxed);
        for state in self.list() {
            if let Some(view) = &*state.view.lock() {
                let n_bytes = view.tables.iter().map(TableList::obsolete_bytes).sum();
                state.pinned_bytes.store(n_bytes, Ordering::Relaxed);
            }
        }
    }

    /// Revokes the snapshots that pin replaced SSTs, which deletes those files. Returns whether
    /// there were any.
    pub(super) fn revoke_for_space(&self) -> bool {
        self.measure();
        let mut pinning = self.list();
        pinning.retain(|state| state.check().is_ok() && state.pinned_bytes() > 0);
        for state in &pinning {
            let pinned_bytes = state.pinned_bytes();
            tracing::warn!(pinned_bytes, "revoking a snapshot because the volume is nearly full");
            state.end(NO_SPACE);
        }
        !pinning.is_empty()
    }

    /// Revokes all snapshots. One that outlived the engine would later delete files in a directory
    /// that may by then belong to another.
    pub(super) fn revoke_all(&self) {
        self.list().iter().for_each(|state| state.end(CLOSED));
    }

    /// Copies the list, so that slow work on it does not block the data thread.
    fn list(&self) -> Vec<Arc<State>> {
        self.open.lock().clone()
    }
}

impl State {
    fn check(&self) -> Result<(), StoreError> {
        self.end_reason.get().map_or(Ok(()), |reason| Err(StoreError::SnapshotRevoked(reason)))
    }

    fn pinned_bytes(&self) -> u64 {
        self.pinned_bytes.load(Ordering::Relaxed)
    }

    fn end(&self, reason: &'static str) {
        self.end_reason.get_or_init(|| reason);
        let view = self.view.lock().take();
        // Files are deleted outside the lock, and count as pinned until they are gone.
        drop(view);
        self.pinned_bytes.store(0, Ordering::Relaxed);
    }
}

impl Snapshot for DiskSnapshot {
    fn scan_lazy(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> RawScan<LazyValue> {
        let state = Arc::clone(&self.0);
        let view = self.0.view.lock();
        let Some(view) = &*view else { return Box::new(state.check().err().map(Err).into_iter()) };
        let mut undo_log = Some(Arc::clone(&view.undo_log));
        let memtables = view.memtables.iter().cloned().map(|memtable| {
            memtable.scan(cf, from.map(Key::new), to.map(Key::new), undo_log.take())
        });
        let entries = view.tables[cf as usize].scan(memtables, from, to, &state.read_failures);
        // A running scan has its own handles. Failing it makes its caller release them.
        Box::new(entries.map(move |entry| state.check().and(entry)))
    }

    fn check(&self) -> Result<(), StoreError> {
        self.0.check()
    }
}

impl Drop for DiskSnapshot {
    fn drop(&mut self) {
        self.0.end("it was dropped");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, DiskEngine, Durability, Engine as _, StoreConfig};

    #[test]
    fn pinned_space_counts_as_free_until_the_snapshot_is_revoked() {
        let dir = tempfile::tempdir().unwrap();
        // No volume has room for this reserve, so it has no free space of its own.
        let config =
            StoreConfig { disk_reserve_bytes: 1 << 60, ..StoreConfig::small(Durability::Always) };
        let engine = DiskEngine::without_threads(dir.path(), config).unwrap();
        let (shared, memtable) = (&engine.shared, Memtable::new(0));
        memtable.apply(&[Change::Put(ColumnFamily::Records, "key".into(), "value".into())]);
        (0..8).for_each(|_| shared.tables.flush_memtable(&memtable, false, || Ok(())).unwrap());
        let (old, n_bytes) = (engine.snapshot().unwrap(), shared.tables.n_bytes());
        shared.revoke_snapshots_if_needed(true).unwrap();
        assert!(old.check().is_ok(), "it pins nothing yet");

        while shared.tables.compact(false).unwrap() {}
        let new = engine.snapshot().unwrap();
        shared.snapshots.measure();
        assert_eq!(engine.free_bytes().unwrap(), n_bytes);
        shared.revoke_snapshots_if_needed(false).unwrap();
        assert!(old.check().is_err() && new.check().is_ok());
        assert_eq!(engine.free_bytes().unwrap(), 0);
        assert_eq!(std::fs::read_dir(dir.path().join("1/tables")).unwrap().count(), 1);
    }

    #[test]
    fn a_checkpoint_that_pins_replaced_tables_gives_way_to_writes() {
        use crate::CheckpointReader as _;
        let dir = tempfile::tempdir().unwrap();
        let config =
            StoreConfig { disk_reserve_bytes: 1 << 60, ..StoreConfig::small(Durability::Always) };
        let engine = DiskEngine::without_threads(dir.path(), config).unwrap();
        let shared = &engine.shared;
        let memtable = Memtable::new(0);
        memtable.apply(&[Change::Put(ColumnFamily::Records, "key".into(), "value".into())]);
        (0..8).for_each(|_| shared.tables.flush_memtable(&memtable, false, || Ok(())).unwrap());
        let n_bytes = shared.tables.n_bytes();
        let mut checkpoint = shared.tables.checkpoint().unwrap();
        shared.snapshots.track(&checkpoint);
        shared.revoke_snapshots_if_needed(true).unwrap();
        assert!(checkpoint.next_chunk().is_ok(), "it pins nothing yet");

        while shared.tables.compact(false).unwrap() {}
        shared.snapshots.measure();
        assert_eq!(engine.free_bytes().unwrap(), n_bytes);
        shared.revoke_snapshots_if_needed(false).unwrap();
        assert!(matches!(checkpoint.next_chunk(), Err(StoreError::SnapshotRevoked(_))));
        assert_eq!(std::fs::read_dir(dir.path().join("1/tables")).unwrap().count(), 1);
    }

    #[test]
    fn the_number_of_snapshots_is_limited() {
        let dir = tempfile::tempdir().unwrap();
        let config =
            StoreConfig { disk_reserve_bytes: 0, ..StoreConfig::small(Durability::Always) };
        let engine = DiskEngine::without_threads(dir.path(), config).unwrap();
        let mut open: Vec<_> = (0..MAX_SNAPSHOTS).map(|_| engine.snapshot().unwrap()).collect();
        assert!(matches!(engine.snapshot(), Err(StoreError::TooManySnapshots)));
        open.pop();
        assert!(engine.snapshot().is_ok());
    }
}
