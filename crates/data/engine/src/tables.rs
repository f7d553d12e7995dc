//! Shell. Flushes and compacts the SSTs, using one lsm-tree 3.1 tree per column family, and one
//! for the large values of records.
//!
//! The library's memtables stay empty, because the engine flushes its own directly to SSTs. A
//! compaction strategy does not report whether it did anything, so this module compares the tree's
//! manifest number before and after.

mod estimate;
mod flush;
mod migrate;
mod open;
mod rewrite;
mod sweep;
mod verify;

use std::fmt::Display;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use lsm_tree::compaction::{Leveled, MoveDown, PullDown};
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{AbstractTree as _, AnyTree, SequenceNumberCounter, TableId};
use parking_lot::{Mutex, RwLock};

use super::checkpoint::Checkpoint;
use super::format::Generation;
use super::packing::BlobId;
use super::read::cache::ReadCache;
use super::read::row_cache::Lookup;
use super::read::table_list::{NEWEST, TableList, Tree};
use super::tree_files::{BLOBS_DIR, is_current_manifest};
use super::{ColumnFamily, ReadMode, Summary};
use crate::StoreError;
pub(super) use rewrite::ReclaimPass;
use rewrite::RewriteOutcome;
pub(super) use sweep::Swept;
pub(super) use verify::Verifier;

/// The key in [`ColumnFamily::Meta`] that exists once a blob has been written. From then on, the
/// blob tree must exist too.
const HAS_BLOBS_KEY: &[u8] = b"has blobs";
/// The value of [`HAS_BLOBS_KEY`] once no reference is left to [`migrate`]. Until then it is empty.
const HAS_SUMMARIES: &[u8] = b"with summaries";
/// Number of level 0 SSTs that triggers a compaction. A higher value lowers write amplification,
/// but reads must check more Bloom filters.
const L0_TRIGGER: u8 = 8;
/// The level 0 trigger during parallel flushes, which write two SSTs per memtable.
const PARALLEL_L0_TRIGGER: u8 = 16;
/// Level 0 is merged only with itself while it has less than this fraction of one target SST.
const SMALL_L0_DIVISOR: u64 = 8;
/// Multiplies the target SST size while reclaiming space. With the default memtable size, the
/// result stays below the size at which lsm-tree splits an SST.
const RECLAIMED_TABLE_FACTOR: u8 = 3;
/// Garbage collection uses a full compaction if the SSTs total at most this many memtables. That
/// delays writes about as long as the largest regular compaction does.
const MAX_MERGED_MEMTABLES: u64 = 32;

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
}

impl Tables {
    /// Returns the generation whose [packing](crate::packing) flushes use.
    pub(super) fn generation(&self) -> Generation {
        *self.generation.lock()
    }

    pub(super) fn raise_generation(&self, generation: Generation) {
        let mut current = self.generation.lock();
        *current = generation.max(*current);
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
        self.cache.add_index(0);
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

    /// Returns the manifest number of the records, unless the blob tree is empty.
    pub(super) fn manifest_if_has_blobs(&self) -> Option<u64> {
        let list = self.trees[ColumnFamily::Records as usize].tables();
        (list.blob_bytes > 0).then_some(list.number)
    }

    /// All trees, with the blob tree last.
    fn lsm_trees(&self) -> impl Iterator<Item = &AnyTree> {
        self.trees.iter().map(|tree| &tree.lsm).chain([&self.blobs])
    }

    /// Runs one compaction in each tree that needs it. Returns whether any ran.
    pub(super) fn compact(&self, parallel: bool) -> Result<bool, StoreError> {
        let l0_trigger = if parallel { PARALLEL_L0_TRIGGER } else { L0_TRIGGER };
        // Flushes of large values leave only references in level 0. They overlap all of the next
        // level, which would be rewritten for a few kilobytes.
        let is_small = |list: &TableList| {
            let l0_bytes: u64 = list.l0_tables().map(|it| it.n_bytes()).sum();
            list.l0_tables().count() >= l0_trigger.into()
                && l0_bytes < self.target_table_bytes / SMALL_L0_DIVISOR
                && list.n_bytes > self.target_table_bytes
        };
        if self.compact_within_l0(is_small)? {
            return Ok(true);
        }
        let strategy = Leveled::default().with_table_target_size(self.target_table_bytes);
        self.compact_with(&strategy.with_l0_threshold(l0_trigger))
    }

    /// Runs one step of reclaiming deleted and overwritten data. Returns `false` when done.
    pub(super) fn reclaim(&self, pass: &mut ReclaimPass) -> Result<bool, StoreError> {
        // Compact level 0 first, even if it has a single SST. The larger target size makes the next
        // level score low in comparison; the ratio keeps the size of deeper levels unchanged.
        let ratio = 10.0 * f32::from(L0_TRIGGER) / f32::from(RECLAIMED_TABLE_FACTOR);
        let new_tables = Leveled::default()
            .with_table_target_size(u64::from(RECLAIMED_TABLE_FACTOR) * self.target_table_bytes)
            .with_l0_threshold(1)
            .with_level_ratio_policy(vec![ratio, 10.0]);
        if self.compact_with(&new_tables)? || self.compact_l0_down()? {
            return Ok(true);
        }
        let rewritten = self.rewrite_next(pass)?;
        if rewritten == RewriteOutcome::Mergeable {
            // With a threshold of 0, even the smallest level is merged into the next one.
            let all = Leveled::default().with_table_target_size(self.target_table_bytes);
            self.compact_with(&all.with_l0_threshold(0))?;
        }
        Ok(rewritten != RewriteOutcome::End)
    }

    /// Runs one step of garbage collection, which writes at most `max_bytes` or as much as a
    /// regular compaction, whichever is more. Returns `false` when done.
    pub(super) fn collect(
        &self,
        pass: &mut ReclaimPass,
        max_bytes: u64,
    ) -> Result<bool, StoreError> {
        let n_bytes: u64 = self.trees.iter().map(|tree| tree.tables().n_bytes).sum();
        if n_bytes <= max_bytes.min(MAX_MERGED_MEMTABLES * self.target_table_bytes) {
            self.compact_each(|tree| match tree.table_count() {
                0 => Ok(()),
                _ => tree.major_compact(self.target_table_bytes, NEWEST),
            })?;
            return Ok(false);
        }
        if !pass.is_draining && self.reclaim(pass)? {
            return Ok(true);
        }
        // Only the last level drops tombstones and is rewritten, so the middle levels are drained
        // into it. Each is limited to one table, except the first sorted level: if all levels were
        // over their limits, lsm-tree would add another one.
        let drain = Leveled::default()
            .with_table_target_size(self.target_table_bytes)
            .with_l0_threshold(u8::MAX)
            .with_level_ratio_policy(vec![1.0 / f32::from(u8::MAX), 1.0]);
        let was_draining = pass.is_draining;
        pass.is_draining = self.compact_with(&drain)?;
        Ok(was_draining || pass.is_draining)
    }

    /// Compacts level 0 into the next non-empty level, and returns whether anything changed.
    /// Leveled compaction can starve level 0 by choosing a level that has nothing to merge.
    fn compact_l0_down(&self) -> Result<bool, StoreError> {
        self.compact_each(|tree| {
            let mut used = (0..u8::MAX)
                .map_while(|level| Some((level, tree.level_table_count(level.into())?)))
                .filter(|(_, n_tables)| *n_tables > 0)
                .map(|(level, _)| level);
            match (used.next(), used.next(), used.next()) {
                // Require a deeper level, so that this never rewrites the whole tree.
                (Some(0), Some(first), Some(_)) => {
                    tree.compact(Arc::new(PullDown(0, first)), NEWEST)
                }
                _ => Ok(()),
            }
        })
    }

    /// Runs `strategy` once in each tree. Returns whether any tree changed.
    fn compact_with(&self, strategy: &Leveled) -> Result<bool, StoreError> {
        self.compact_each(|tree| {
            close_gaps(tree)?;
            tree.compact(Arc::new(strategy.clone()), NEWEST)
        })
    }

    /// Calls `compact` on each tree. Returns whether any tree changed.
    fn compact_each(
        &self,
        compact: impl Fn(&AnyTree) -> lsm_tree::Result<()>,
    ) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for tree in &self.trees {
            let before = tree.lsm.current_version().id();
            let compacted = self.write(|| {
                compact(&tree.lsm)?;
                // Count it under the lock, for which a failed write may be waiting to clean up.
                let is_new = tree.lsm.current_version().id() != before;
                self.n_compactions.fetch_add(u64::from(is_new), Ordering::Relaxed);
                Ok(())
            });
            compacted.map_err(|error| {
                let _exclusive = self.writing.write();
                compaction_error(tree, error)
            })?;
            if tree.lsm.current_version().id() != before {
                tree.refresh();
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Merges the level 0 runs of each tree for which `is_due` holds. This leaves deeper levels
    /// alone, so it works even if one of their SSTs is unreadable. Returns whether any tree
    /// changed.
    pub(super) fn compact_within_l0(
        &self,
        is_due: impl Fn(&TableList) -> bool,
    ) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for tree in self.trees.iter().filter(|tree| is_due(&tree.tables())) {
            // Exclude flushes, whose output would be ordered as older than the merged run.
            self.compact_exclusively(tree, || {
                tree.lsm.compact(Arc::new(PullDown(0, 0)), NEWEST)?;
                self.n_compactions.fetch_add(1, Ordering::Relaxed);
                Ok(())
            })?;
            tree.refresh();
            has_changed = true;
        }
        Ok(has_changed)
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
        let compacted = compact();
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
            |tree: &AnyTree| is_current_manifest(path_of(tree), tree.current_version().id());
        if self.lsm_trees().all(is_on_disk) {
            return Ok(());
        }
        Err(StoreError::Stopped(format!("cannot sync a manifest: {failure}")))
    }

    fn next_table_ids(&self) -> Vec<TableId> {
        self.lsm_trees().map(AnyTree::next_table_id).collect()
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
                    std::fs::remove_file(path_of(tree).join(TABLES_FOLDER).join(id.to_string()));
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

/// Moves sorted levels down to fill the empty levels that a mass deletion leaves behind. Leveled
/// compaction panics if the level below the one that it picks is empty.
fn close_gaps(tree: &AnyTree) -> lsm_tree::Result<()> {
    loop {
        let levels = tree.current_version();
        let n_runs = |level: u8| levels.level(level.into()).map(|level| level.run_count());
        let mut sorted = (1..u8::MAX).take_while(|level| n_runs(*level).is_some());
        let above_gap =
            sorted.find(|level| (n_runs(*level), n_runs(level + 1)) == (Some(1), Some(0)));
        let Some(level) = above_gap else { return Ok(()) };
        tree.compact(Arc::new(MoveDown(level, level + 1)), NEWEST)?;
    }
}

/// Classifies a compaction failure. The input is intact, so the compaction can normally be retried
/// later. It cannot if it had started to write a new manifest, because either the old or the new
/// manifest may then be current. No other thread may be writing SSTs.
fn compaction_error(tree: &Tree, error: StoreError) -> StoreError {
    let next_manifest = format!("v{}", tree.lsm.current_version().id() + 1);
    if error.is_no_space() || path_of(&tree.lsm).join(next_manifest).exists() {
        return error;
    }
    let detail = format!("compaction failed: {error}");
    StoreError::Unreadable { path: path_of(&tree.lsm).to_owned(), detail }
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
            let tree = &tables.trees[0].lsm;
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
