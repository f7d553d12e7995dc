//! Shell. Flushes and compacts the SSTs, using one lsm-tree 3.1 tree per column family, and one
//! for the large values of records.
//!
//! The library's memtables stay empty, because the engine flushes its own directly to SSTs.

mod compact;
mod compress;
mod estimate;
mod flush;
mod migrate;
mod open;
mod purge;
mod replace;
mod rewrite;
mod sweep;
mod verify;

use std::fmt::Display;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{AbstractTree as _, AnyTree, SequenceNumberCounter, TableId};
use parking_lot::{Mutex, RwLock, RwLockUpgradableReadGuard};

use super::checkpoint::Checkpoint;
use super::format::Generation;
use super::packing::BlobId;
use super::read::cache::ReadCache;
use super::read::row_cache::Lookup;
use super::read::table_list::{NEWEST, TableList, Tree};
use super::tree_files::{BLOBS_DIR, is_current_manifest};
use super::{ColumnFamily, ReadMode, Summary};
use crate::StoreError;
pub(super) use compress::CompressionPass;
use estimate::Samples;
pub(super) use purge::Purged;
pub(super) use rewrite::ReclaimPass;
pub(super) use sweep::Swept;
pub(super) use verify::Verifier;

/// The key in [`ColumnFamily::Meta`] that exists once a blob has been written. From then on, the
/// blob tree must exist too.
const HAS_BLOBS_KEY: &[u8] = b"has blobs";
/// The value of [`HAS_BLOBS_KEY`] once no reference is left to [`migrate`]. Until then it is empty.
const HAS_SUMMARIES: &[u8] = b"with summaries";

/// The SSTs of the engine, in one tree per [`ColumnFamily`].
pub(super) struct Tables {
    trees: [Tree; ColumnFamily::ALL.len()],
    /// Holds the large values of [`ColumnFamily::Records`].
    blobs: AnyTree,
    has_blobs: AtomicBool,
    has_bare_references: AtomicBool,
    /// The references to all blobs below this ID have been flushed.
    next_blob: AtomicU64,
    /// The IDs of the blobs that the flush in progress has registered.
    unsettled_blobs: Mutex<Option<Range<BlobId>>>,
    /// The SSTs of blobs that have been dropped, and may still be read, have lower IDs than this.
    dropped_blob_tables_end: AtomicU64,
    generation: Mutex<Generation>,
    cache: Arc<ReadCache>,
    /// Assigns a sequence number to each flush. For a given key, the highest number wins.
    seqnos: SequenceNumberCounter,
    target_table_bytes: u64,
    /// Read-locked while writing SSTs, and write-locked when the set of files must not change.
    writing: RwLock<()>,
    n_compactions: AtomicU64,
    /// The number of entries that have been flushed to the records since they were opened.
    n_flushed_records: AtomicU64,
    /// No merge of sorted levels starts if it may need more disk space than this.
    pub(super) max_merge_bytes: AtomicU64,
    /// The entries of each tree from which its garbage is estimated.
    samples: Mutex<[Samples; ColumnFamily::ALL.len()]>,
}

impl Tables {
    /// Returns the generation whose [packing](crate::packing) flushes use.
    pub(super) fn generation(&self) -> Generation {
        *self.generation.lock()
    }

    /// A tree that is in use starts to compress only at a later call.
    pub(super) fn raise_generation(&self, generation: Generation) {
        let mut current = self.generation.lock();
        *current = generation.max(*current);
        if *current >= Generation::Compressed {
            self.trees.iter().for_each(Tree::try_to_compress);
        }
    }

    /// Whether all trees write the newest generation.
    pub(super) fn is_newest(&self) -> bool {
        self.trees.iter().all(Tree::compresses)
    }

    pub(super) fn read(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        self.trees[cf as usize].get(Lookup::new(cf, key), mode)
    }

    /// See [`Engine::preload`](crate::Engine::preload).
    pub(super) fn preload(&self, cf: ColumnFamily, keys: &[&[u8]]) {
        let lookups: Vec<_> = keys.iter().map(|key| Lookup::new(cf, key)).collect();
        self.cache.rows.preload(&lookups);
    }

    pub(super) fn get(&self, cf: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.read(cf, key, ReadMode::Blocking)
    }

    #[cfg(test)]
    pub(super) fn clear_row_cache(&self) {
        self.cache.rows.resize(0);
        self.cache.resize_rows();
    }

    pub(super) fn summary(
        &self,
        cf: ColumnFamily,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<Summary>, StoreError> {
        self.trees[cf as usize].summary(Lookup::new(cf, key), mode)
    }

    /// Returns the current SSTs of a tree. Flushes and compactions wait until the list is dropped.
    pub(super) fn list(&self, cf: ColumnFamily) -> Arc<TableList> {
        self.trees[cf as usize].tables()
    }

    /// Returns handles that keep the current SSTs of each tree from being deleted. The lists are
    /// copies, because [`Tree::refresh`] waits until a shared one is released.
    pub(super) fn pin(&self) -> [TableList; ColumnFamily::ALL.len()] {
        self.trees.each_ref().map(|tree| TableList::clone(&tree.tables()))
    }

    /// Like [`Tables::pin`], for the records and their blobs.
    fn records(&self) -> TableList {
        TableList::clone(&self.trees[ColumnFamily::Records as usize].tables())
    }

    /// Returns the number of blobs, including dead ones.
    pub(super) fn n_blobs(&self) -> u64 {
        let list = self.trees[ColumnFamily::Records as usize].tables();
        list.blob_tables().map(|reader| reader.table.metadata.item_count).sum()
    }

    /// Returns the number of flushed changes to records, each of which may have made a blob dead.
    pub(super) fn n_flushed_records(&self) -> u64 {
        self.n_flushed_records.load(Ordering::Relaxed)
    }

    /// Returns the manifest number of the records, unless the blob tree is empty.
    pub(super) fn manifest_if_has_blobs(&self) -> Option<u64> {
        let list = self.trees[ColumnFamily::Records as usize].tables();
        (list.blob_bytes > 0).then_some(list.number)
    }

    /// All trees, with the blob tree last.
    fn lsm_trees(&self) -> impl Iterator<Item = AnyTree> {
        self.trees.iter().map(Tree::lsm).chain([self.blobs.clone()])
    }

    /// Runs an operation that writes SSTs. If it fails, deletes the files that it left behind,
    /// since the volume may be full. If a compaction finished concurrently, cleanup is left to the
    /// next startup, because a scan may still be reading new SSTs that are already obsolete.
    fn write<T>(&self, write: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        let n_compactions = self.n_compactions.load(Ordering::Relaxed);
        let first = self.next_table_ids();
        let shared = self.writing.read();
        let written = write();
        drop(shared);
        if let Err(error) = &written {
            let _exclusive = self.writing.write();
            self.check_manifests(error)?;
            if self.n_compactions.load(Ordering::Relaxed) == n_compactions {
                self.remove_orphans(first);
            }
        }
        written
    }

    /// Runs a compaction while no other thread writes SSTs.
    fn compact_exclusively<T>(
        &self,
        tree: &Tree,
        compact: impl FnOnce() -> lsm_tree::Result<T>,
    ) -> Result<T, StoreError> {
        let _exclusive = self.writing.write();
        let first = self.next_table_ids();
        self.clean_up_after(tree, first, compact())
    }

    /// Like [`Tables::compact_exclusively`], but flushes continue until `write` has returned. The
    /// lock is held throughout, or a failed flush could delete the new SSTs as orphans.
    fn write_then_install<T>(
        &self,
        tree: &Tree,
        write: impl FnOnce() -> lsm_tree::Result<T>,
        install: impl FnOnce(T) -> lsm_tree::Result<()>,
    ) -> Result<(), StoreError> {
        let shared = self.writing.upgradable_read();
        let first = self.next_table_ids();
        let written = write();
        let _exclusive = RwLockUpgradableReadGuard::upgrade(shared);
        // A flush that has failed meanwhile may have left a manifest that lists its new SST.
        self.check_manifests(&"a flush has failed")?;
        self.clean_up_after(tree, first, written.and_then(install))
    }

    /// Deletes the unused SSTs from the IDs `first` on. No other thread may be writing SSTs.
    fn clean_up_after<T>(
        &self,
        tree: &Tree,
        first: Vec<TableId>,
        compacted: lsm_tree::Result<T>,
    ) -> Result<T, StoreError> {
        if let Err(error) = &compacted {
            self.check_manifests(error)?;
        }
        self.remove_orphans(first);
        compacted.map_err(|error| compaction_error(tree, error.into()))
    }

    /// Stops the store if a tree's manifest on disk differs from the one in memory. That happens if
    /// a new manifest is installed and its final sync fails; continuing would delete SSTs that it
    /// references. No other thread may be writing SSTs.
    fn check_manifests(&self, failure: &dyn Display) -> Result<(), StoreError> {
        let is_on_disk =
            |tree: AnyTree| is_current_manifest(path_of(&tree), tree.current_version().id());
        if self.lsm_trees().all(is_on_disk) {
            return Ok(());
        }
        Err(StoreError::Stopped(format!("cannot sync a manifest: {failure}")))
    }

    fn next_table_ids(&self) -> Vec<TableId> {
        self.lsm_trees().map(|tree| tree.next_table_id()).collect()
    }

    /// Deletes the SST files with IDs from `first` on that the current manifest does not reference.
    /// No other thread may be writing SSTs.
    fn remove_orphans(&self, mut first: Vec<TableId>) {
        if let Some(blobs) = first.last_mut() {
            *blobs = self.dropped_blob_tables_end.load(Ordering::Relaxed).max(*blobs);
        }
        for (tree, first) in self.lsm_trees().zip(first) {
            let list = tree.current_version();
            let is_listed = |id| list.iter_tables().any(|table| table.id() == id);
            for id in (first..tree.next_table_id()).filter(|id| !is_listed(*id)) {
                let _ =
                    std::fs::remove_file(path_of(&tree).join(TABLES_FOLDER).join(id.to_string()));
            }
        }
    }

    /// Takes a checkpoint of all trees, after waiting for running flushes and compactions.
    pub(super) fn checkpoint(&self) -> std::io::Result<Checkpoint> {
        let _exclusive = self.writing.write();
        // A replica of an earlier release would refuse the blob tree, even if it is empty.
        let blobs = self.has_blobs.load(Ordering::Relaxed).then(|| BLOBS_DIR.to_owned());
        let dirs = ColumnFamily::ALL.map(ColumnFamily::dir).into_iter().chain(blobs);
        Checkpoint::of(dirs.zip(self.lsm_trees()), self.generation())
    }

    /// Returns the largest number of level 0 runs in any tree.
    pub(super) fn n_l0_runs(&self) -> usize {
        self.trees.iter().map(|tree| tree.tables().n_l0_runs).max().unwrap_or_default()
    }

    pub(super) fn n_bytes(&self) -> u64 {
        self.trees.iter().map(Tree::tables).map(|list| list.n_bytes + list.blob_bytes).sum()
    }
}

fn path_of(tree: &AnyTree) -> &Path {
    &tree.tree_config().path
}

/// Classifies a compaction failure. The input is intact, so the compaction can normally be retried
/// later. It cannot if it had started to write a new manifest, because either the old or the new
/// manifest may then be current. No other thread may be writing SSTs.
fn compaction_error(tree: &Tree, error: StoreError) -> StoreError {
    let next_manifest = format!("v{}", tree.lsm().current_version().id() + 1);
    if error.is_no_space() || path_of(&tree.lsm()).join(next_manifest).exists() {
        return error;
    }
    let detail = format!("compaction failed: {error}");
    StoreError::Unreadable { path: path_of(&tree.lsm()).to_owned(), detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memtable::Memtable;
    use crate::{Change, Durability, StoreConfig};

    #[test]
    fn a_failed_write_deletes_its_ssts_unless_a_manifest_may_reference_them() {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), StoreConfig::small(Durability::Always)).unwrap();
        let memtable = Memtable::new(0);
        memtable.apply(&[Change::Put(ColumnFamily::Records, "key".into(), "value".into())]);
        tables.flush_memtable(&memtable, false, || Ok(())).unwrap();
        let n_files = || std::fs::read_dir(dir.path().join("1/tables")).unwrap().count();
        let fail = |meanwhile: &dyn Fn()| {
            let tree = &tables.trees[0].lsm();
            let failed = tables.write(|| {
                flush::write_tables(tree, [flush::entry(b"key", None, 9)])?;
                assert_eq!(n_files(), 2);
                meanwhile();
                Err::<(), _>(StoreError::Io(std::io::ErrorKind::StorageFull.into()))
            });
            failed.unwrap_err()
        };
        assert!(fail(&|| ()).is_no_space());
        assert_eq!(n_files(), 1);
        tables.clear_row_cache();
        assert!(tables.get(ColumnFamily::Records, b"key").unwrap().is_some());
        // Simulate a new manifest that was installed but whose final sync failed.
        let current = dir.path().join("1/current");
        let stopped = fail(&|| {
            let mut pointer = std::fs::read(&current).unwrap();
            pointer[0] += 1;
            std::fs::write(&current, pointer).unwrap();
        });
        assert!(matches!(stopped, StoreError::Stopped(_)), "{stopped}");
        assert_eq!(n_files(), 2);
    }
}
