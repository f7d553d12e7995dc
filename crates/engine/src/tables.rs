//! Shell. Flushes and compacts the SSTs, using one lsm-tree 3.1 tree per column family.
//!
//! The library's memtables stay empty, because the engine flushes its own directly to SSTs. A
//! compaction strategy does not report whether it did anything, so this module compares the tree's
//! manifest number before and after.

mod blocks;
mod estimate;
mod rewrite;

use std::fmt::Display;
use std::ops::Bound;
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use bytes::Bytes;
use lsm_tree::compaction::{Leveled, MoveDown, PullDown};
use lsm_tree::config::{
    BloomConstructionPolicy, FilterPolicy, FilterPolicyEntry, RestartIntervalPolicy,
};
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::{
    AbstractTree as _, AnyTree, Cache, Config, DescriptorTable, InternalValue, SeqNo,
    SequenceNumberCounter, TableId, ValueType,
};
use parking_lot::RwLock;
use shell::open_files::{self, Purpose};

use super::ColumnFamily;
use super::checkpoint::Checkpoint;
use super::memtable::{Entries, Key, Memtable};
use super::merge::Source;
use super::row_cache::{Lookup, RowCache};
use super::table_list::{NEWEST, TableList, Tree};
use super::tree_files::{TreeFiles, is_current_manifest};
use crate::{OpenError, StoreConfig, StoreError};
pub(super) use rewrite::ReclaimPass;
use rewrite::RewriteOutcome;

/// Limit on open SST files across all trees.
const MAX_OPEN_TABLES: usize = 512;
/// Number of level 0 SSTs that triggers a compaction. A higher value lowers write amplification,
/// but reads must check more Bloom filters.
const L0_TRIGGER: u8 = 8;
/// The level 0 trigger during parallel flushes, which write two SSTs per memtable.
const PARALLEL_L0_TRIGGER: u8 = 16;
/// Multiplies the target SST size while reclaiming space. With the default memtable size, the
/// result stays below the size at which lsm-tree splits an SST.
const RECLAIMED_TABLE_FACTOR: u8 = 3;
/// Garbage collection uses a full compaction if the SSTs total at most this many memtables. That
/// delays writes about as long as the largest regular compaction does.
const MAX_MERGED_MEMTABLES: u64 = 32;
/// Minimum number of entries for which a flush uses a second thread.
const MIN_PARALLEL_ENTRIES: usize = 1_000;

/// The SSTs of the engine, in one tree per [`ColumnFamily`].
pub(super) struct Tables {
    trees: [Tree; ColumnFamily::ALL.len()],
    rows: RowCache,
    /// Assigns a sequence number to each flush. For a given key, the highest number wins.
    seqnos: SequenceNumberCounter,
    target_table_bytes: u64,
    /// Read-locked while writing SSTs, and write-locked when the set of files must not change.
    writing: RwLock<()>,
    n_compactions: AtomicU64,
}

impl Tables {
    pub(super) fn open(dir: &Path, config: StoreConfig) -> Result<Self, OpenError> {
        let seqnos = SequenceNumberCounter::default();
        let rows = RowCache::new(config.cache_bytes / 2);
        let blocks = Arc::new(Cache::with_capacity_bytes(config.cache_bytes / 2));
        let max_open = open_files::cap_to_quota(MAX_OPEN_TABLES, Purpose::Tables);
        let descriptors = Arc::new(DescriptorTable::new(max_open));
        let open = |cf: ColumnFamily| {
            let dir = dir.join(cf.dir());
            let files = TreeFiles::check(&dir)?;
            // A read checks every filter in level 0, but only one filter in each deeper level.
            let filters = [
                BloomConstructionPolicy::FalsePositiveRate(0.000_1),
                BloomConstructionPolicy::BitsPerKey(10.0),
            ];
            Config::new(&dir, seqnos.clone(), SequenceNumberCounter::default())
                .use_cache(Arc::clone(&blocks))
                .use_descriptor_table(Some(Arc::clone(&descriptors)))
                .filter_policy(FilterPolicy::new(filters.map(FilterPolicyEntry::Bloom)))
                .data_block_restart_interval_policy(RestartIntervalPolicy::new([10, 16]))
                .open()
                .map(Tree::new)
                .map_err(|error| files.blame(&dir, error))
        };
        let trees = [
            open(ColumnFamily::Records)?,
            open(ColumnFamily::Expiry)?,
            open(ColumnFamily::Meta)?,
            open(ColumnFamily::Headers)?,
        ];
        let highest = trees.iter().filter_map(|tree| tree.lsm.get_highest_persisted_seqno()).max();
        seqnos.fetch_max(highest.map_or(1, |highest| highest + 1));
        // Small SSTs keep each compaction short.
        let (target_table_bytes, writing) = (config.memtable_bytes, RwLock::default());
        Ok(Self {
            trees,
            rows,
            seqnos,
            target_table_bytes,
            writing,
            n_compactions: AtomicU64::new(0),
        })
    }

    pub(super) fn get(&self, cf: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.trees[cf as usize].tables().get(Lookup::new(cf, key), &self.rows)
    }

    /// Returns an iterator for each sorted run that overlaps the range, newest first.
    pub(super) fn scan(
        &self,
        cf: ColumnFamily,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> Vec<Source> {
        self.trees[cf as usize].tables().scan(from, to)
    }

    /// Returns handles that keep the current SSTs of each tree from being deleted. The lists are
    /// copies, because [`Tree::refresh`] waits until a shared one is released.
    pub(super) fn pin(&self) -> [TableList; ColumnFamily::ALL.len()] {
        self.trees.each_ref().map(|tree| TableList::clone(&tree.tables()))
    }

    /// Durably flushes an immutable memtable. In parallel mode two threads write half each, so that
    /// one can use the CPU while the other waits for the disk.
    pub(super) fn flush_memtable(
        &self,
        memtable: &Memtable,
        parallel: bool,
    ) -> Result<(), StoreError> {
        self.write(|| {
            // Metadata goes last, because it records how far all trees have been flushed.
            for cf in [
                ColumnFamily::Records,
                ColumnFamily::Expiry,
                ColumnFamily::Headers,
                ColumnFamily::Meta,
            ] {
                let (tree, number) = (&self.trees[cf as usize], self.seqnos.next());
                let tables = memtable.with_entries(cf, |entries| {
                    if parallel && entries.len() >= MIN_PARALLEL_ENTRIES {
                        write_halves(&tree.lsm, entries, number)
                    } else {
                        write_tables(&tree.lsm, entries, number)
                    }
                })?;
                if !tables.is_empty() {
                    tree.lsm.register_tables(&tables, None, None, &[], NEWEST)?;
                    tree.refresh();
                }
            }
            Ok(())
        })
    }

    /// Runs one compaction in each tree that needs it. Returns whether any ran.
    pub(super) fn compact(&self, parallel: bool) -> Result<bool, StoreError> {
        let l0_trigger = if parallel { PARALLEL_L0_TRIGGER } else { L0_TRIGGER };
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
        if self.n_bytes() <= max_bytes.min(MAX_MERGED_MEMTABLES * self.target_table_bytes) {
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
            let compacted = self.write(|| Ok(compact(&tree.lsm)?));
            compacted.map_err(|error| {
                let _exclusive = self.writing.write();
                compaction_error(tree, error)
            })?;
            if tree.lsm.current_version().id() != before {
                self.n_compactions.fetch_add(1, Ordering::Relaxed);
                tree.refresh();
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Merges the level 0 runs of each tree that has at least `l0_trigger` of them. This leaves
    /// deeper levels alone, so it works even if one of their SSTs is unreadable. Returns whether
    /// any tree changed.
    pub(super) fn compact_within_l0(&self, l0_trigger: usize) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for tree in &self.trees {
            // Exclude flushes, whose output would be ordered as older than the merged run.
            let is_merged = self.compact_exclusively(tree, || {
                let has_many = tree.tables().n_l0_runs >= l0_trigger;
                if has_many {
                    tree.lsm.compact(Arc::new(PullDown(0, 0)), NEWEST)?;
                    self.n_compactions.fetch_add(1, Ordering::Relaxed);
                }
                Ok(has_many)
            })?;
            if is_merged {
                tree.refresh();
                has_changed = true;
            }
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
            |tree: &Tree| is_current_manifest(tree.path(), tree.lsm.current_version().id());
        if self.trees.iter().all(is_on_disk) {
            return Ok(());
        }
        Err(StoreError::Stopped(format!("cannot sync a manifest: {failure}")))
    }

    fn next_table_ids(&self) -> [TableId; ColumnFamily::ALL.len()] {
        self.trees.each_ref().map(|tree| tree.lsm.next_table_id())
    }

    /// Deletes the SST files with IDs from `first` on that the current manifest does not reference.
    /// No other thread may be writing SSTs.
    fn remove_orphans(&self, first: [TableId; ColumnFamily::ALL.len()]) {
        for (tree, first) in self.trees.iter().zip(first) {
            let list = tree.lsm.current_version();
            let is_listed = |id| list.iter_tables().any(|table| table.id() == id);
            for id in (first..tree.lsm.next_table_id()).filter(|id| !is_listed(*id)) {
                let _ = std::fs::remove_file(tree.path().join(TABLES_FOLDER).join(id.to_string()));
            }
        }
    }

    /// Takes a checkpoint of all trees, after waiting for running flushes and compactions.
    pub(super) fn checkpoint(&self) -> std::io::Result<Checkpoint> {
        let _exclusive = self.writing.write();
        Checkpoint::of(ColumnFamily::ALL.into_iter().zip(&self.trees))
    }

    /// Returns the largest number of level 0 runs in any tree.
    pub(super) fn n_l0_runs(&self) -> usize {
        self.trees.iter().map(|tree| tree.tables().n_l0_runs).max().unwrap_or_default()
    }

    pub(super) fn n_bytes(&self) -> u64 {
        self.trees.iter().map(|tree| tree.tables().n_bytes).sum()
    }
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

/// Writes sorted entries to new SSTs without registering them with the tree.
fn write_tables<'a>(
    tree: &AnyTree,
    entries: impl IntoIterator<Item = (&'a Key, &'a Option<Box<[u8]>>)>,
    number: SeqNo,
) -> lsm_tree::Result<Vec<lsm_tree::Table>> {
    let mut entries = entries.into_iter().peekable();
    if entries.peek().is_none() {
        return Ok(Vec::new());
    }
    let written = tree.flush_to_tables(entries.map(|(key, value)| {
        Ok(match value {
            Some(value) => {
                let (key, value) = (&*key.bytes, &**value);
                InternalValue::from_components(key, value, number, ValueType::Value)
            }
            None => InternalValue::new_tombstone(&*key.bytes, number),
        })
    }))?;
    Ok(written.map(|(tables, _)| tables).unwrap_or_default())
}

/// Like [`write_tables`], but splits the entries between two threads.
fn write_halves(
    tree: &AnyTree,
    entries: &Entries,
    number: SeqNo,
) -> lsm_tree::Result<Vec<lsm_tree::Table>> {
    let Some(middle) = entries.keys().nth(entries.len() / 2) else { return Ok(Vec::new()) };
    thread::scope(|scope| {
        let first = || write_tables(tree, entries.range::<Key, _>(..middle), number);
        let Ok(first) = thread::Builder::new().spawn_scoped(scope, first) else {
            return write_tables(tree, entries, number);
        };
        let second = write_tables(tree, entries.range::<Key, _>(middle..), number);
        let mut tables = first.join().unwrap_or_else(|panic| resume_unwind(panic))?;
        tables.extend(second?);
        Ok(tables)
    })
}

/// Classifies a compaction failure. The input is intact, so the compaction can normally be retried
/// later. It cannot if it had started to write a new manifest, because either the old or the new
/// manifest may then be current. No other thread may be writing SSTs.
fn compaction_error(tree: &Tree, error: StoreError) -> StoreError {
    let next_manifest = format!("v{}", tree.lsm.current_version().id() + 1);
    if error.is_no_space() || tree.path().join(next_manifest).exists() {
        return error;
    }
    let detail = format!("compaction failed: {error}");
    StoreError::Unreadable { path: tree.path().to_owned(), detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Durability};

    #[test]
    fn a_failed_write_deletes_its_ssts_unless_a_manifest_may_reference_them() {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), StoreConfig::small(Durability::Always)).unwrap();
        let memtable = Memtable::new(0);
        memtable.apply(&[Change::Put(ColumnFamily::Records, "key".into(), "value".into())]);
        tables.flush_memtable(&memtable, false).unwrap();
        let n_files = || std::fs::read_dir(dir.path().join("1/tables")).unwrap().count();
        let fail = |meanwhile: &dyn Fn()| {
            let tree = &tables.trees[0].lsm;
            let failed = tables.write(|| {
                memtable.with_entries(ColumnFamily::Records, |records| {
                    write_tables(tree, records, 9)
                })?;
                assert_eq!(n_files(), 2);
                meanwhile();
                Err::<(), _>(StoreError::Io(std::io::ErrorKind::StorageFull.into()))
            });
            failed.unwrap_err()
        };
        assert!(fail(&|| ()).is_no_space());
        assert_eq!(n_files(), 1);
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
