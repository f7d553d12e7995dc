//! Shell. The sorted tables on disk: how the trees of lsm-tree 3.1 change.
//!
//! Its own memtables stay empty: ours are written out as tables directly. A strategy cannot tell
//! that it found nothing to compact, so the number of a tree's list of tables is watched.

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

use super::Table;
use super::checkpoint::Checkpoint;
use super::memtable::{Entries, Key, Memtable};
use super::merge::Source;
use super::row_cache::{Lookup, RowCache};
use super::table_list::{NEWEST, Tree};
use super::tree_files::{TreeFiles, is_newest_list};
use crate::{OpenError, StoreConfig, StoreError};
pub(super) use rewrite::Pass;
use rewrite::Rewritten;

/// How many tables are held open, over all trees.
const MAX_OPEN_TABLES: usize = 512;
/// So many new tables are merged into the sorted ones at once. The more, the fewer times a record
/// is written anew, and the more filters a read asks.
const MIN_UNSORTED: u8 = 8;
/// The same while tables are written in haste, two of a memtable.
const MIN_UNSORTED_IN_HASTE: u8 = 16;
/// How much larger new tables are when space is reclaimed. With the usual size they stay below that
/// at which lsm-tree begins another one.
const RECLAIMED_TABLE_FACTOR: u8 = 3;
/// Tables of up to this many memtables are merged all at once to collect garbage. That takes about
/// as long as the largest regular compaction, for which writes already allow.
const MAX_MERGED_MEMTABLES: u64 = 32;
/// So many entries are worth a second thread.
const MIN_SHARED: usize = 1_000;

/// A tree for each [`Table`].
pub(super) struct Tables {
    trees: [Tree; Table::ALL.len()],
    rows: RowCache,
    /// Counts what is written out: of a key in several tables the highest number is the newest.
    numbers: SequenceNumberCounter,
    table_bytes: u64,
    /// Shared by who writes tables; who removes what a failed write left is alone.
    writing: RwLock<()>,
    n_compactions: AtomicU64,
}

impl Tables {
    pub(super) fn open(dir: &Path, config: StoreConfig) -> Result<Self, OpenError> {
        let numbers = SequenceNumberCounter::default();
        let rows = RowCache::new(config.cache_bytes / 2);
        let blocks = Arc::new(Cache::with_capacity_bytes(config.cache_bytes / 2));
        let max_open = open_files::at_most(MAX_OPEN_TABLES, Purpose::Tables);
        let descriptors = Arc::new(DescriptorTable::new(max_open));
        let open = |table: Table| {
            let dir = dir.join(table.dir());
            let files = TreeFiles::check(&dir)?;
            // Each read asks the filters of all new tables, but of one table for each older level.
            let filters = [
                BloomConstructionPolicy::FalsePositiveRate(0.000_1),
                BloomConstructionPolicy::BitsPerKey(10.0),
            ];
            Config::new(&dir, numbers.clone(), SequenceNumberCounter::default())
                .use_cache(Arc::clone(&blocks))
                .use_descriptor_table(Some(Arc::clone(&descriptors)))
                .filter_policy(FilterPolicy::new(filters.map(FilterPolicyEntry::Bloom)))
                .data_block_restart_interval_policy(RestartIntervalPolicy::new([10, 16]))
                .open()
                .map(Tree::new)
                .map_err(|error| files.blame(&dir, error))
        };
        let trees =
            [open(Table::Records)?, open(Table::Expiry)?, open(Table::Meta)?, open(Table::Heads)?];
        let highest = trees.iter().filter_map(|tree| tree.lsm.get_highest_persisted_seqno()).max();
        numbers.fetch_max(highest.map_or(1, |highest| highest + 1));
        // Small tables, so that one compaction is small.
        let (table_bytes, writing) = (config.memtable_bytes, RwLock::default());
        Ok(Self { trees, rows, numbers, table_bytes, writing, n_compactions: AtomicU64::new(0) })
    }

    pub(super) fn get(&self, table: Table, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.trees[table as usize].tables().get(Lookup::new(table, key), &self.rows)
    }

    /// See [`TableList::scan`](super::table_list::TableList::scan).
    pub(super) fn scan(&self, table: Table, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Vec<Source> {
        self.trees[table as usize].tables().scan(from, to)
    }

    /// Writes a memtable that is not changed any more; on disk after this. In haste two threads
    /// write, each a half: one has the processor while the other waits for the disk.
    pub(super) fn write_out(&self, memtable: &Memtable, in_haste: bool) -> Result<(), StoreError> {
        self.write(|| {
            // The last one says up to which commit all of them are complete.
            for table in [Table::Records, Table::Expiry, Table::Heads, Table::Meta] {
                let (tree, number) = (&self.trees[table as usize], self.numbers.next());
                let tables = memtable.with_entries(table, |entries| {
                    if in_haste && entries.len() >= MIN_SHARED {
                        write_halves(&tree.lsm, entries, number)
                    } else {
                        write_tables(&tree.lsm, entries, number)
                    }
                })?;
                if !tables.is_empty() {
                    tree.lsm.register_tables(&tables, None, None, &[], NEWEST)?;
                    tree.renew();
                }
            }
            Ok(())
        })
    }

    /// One compaction in each tree that needs one; whether there was any.
    pub(super) fn compact(&self, in_haste: bool) -> Result<bool, StoreError> {
        let min_unsorted = if in_haste { MIN_UNSORTED_IN_HASTE } else { MIN_UNSORTED };
        let strategy = Leveled::default().with_table_target_size(self.table_bytes);
        self.compact_with(&strategy.with_l0_threshold(min_unsorted))
    }

    /// A step towards tables without what was deleted or overwritten; `false` once a pass is done.
    pub(super) fn reclaim(&self, pass: &mut Pass) -> Result<bool, StoreError> {
        // New tables first, even one. A larger size of tables lets what the next level holds count
        // as little beside them; the levels after that keep their size.
        let ratio = 10.0 * f32::from(MIN_UNSORTED) / f32::from(RECLAIMED_TABLE_FACTOR);
        let new_tables = Leveled::default()
            .with_table_target_size(u64::from(RECLAIMED_TABLE_FACTOR) * self.table_bytes)
            .with_l0_threshold(1)
            .with_level_ratio_policy(vec![ratio, 10.0]);
        if self.compact_with(&new_tables)? || self.merge_unsorted()? {
            return Ok(true);
        }
        let rewritten = self.rewrite_next(pass)?;
        if rewritten == Rewritten::Mergeable {
            // No level is too small to be merged into the next one.
            let all = Leveled::default().with_table_target_size(self.table_bytes);
            self.compact_with(&all.with_l0_threshold(0))?;
        }
        Ok(rewritten != Rewritten::End)
    }

    /// A step towards tables without garbage; `false` once there is nothing more to do. The step
    /// writes at most `max_bytes`, or as much as a regular compaction.
    pub(super) fn collect(&self, pass: &mut Pass, max_bytes: u64) -> Result<bool, StoreError> {
        if self.n_bytes() <= max_bytes.min(MAX_MERGED_MEMTABLES * self.table_bytes) {
            self.compact_each(|tree| match tree.table_count() {
                0 => Ok(()),
                _ => tree.major_compact(self.table_bytes, NEWEST),
            })?;
            return Ok(false);
        }
        if !pass.is_draining && self.reclaim(pass)? {
            return Ok(true);
        }
        // Only the last level drops tombstones and is rewritten, so the middle levels are drained
        // into it. The first sorted level gets a large limit and the others that of one table:
        // if all were over their limits, lsm-tree would add another level.
        let drain = Leveled::default()
            .with_table_target_size(self.table_bytes)
            .with_l0_threshold(u8::MAX)
            .with_level_ratio_policy(vec![1.0 / f32::from(u8::MAX), 1.0]);
        let was_draining = pass.is_draining;
        pass.is_draining = self.compact_with(&drain)?;
        Ok(was_draining || pass.is_draining)
    }

    /// Merges new tables into the first sorted level; whether there were any. Leveled compaction
    /// does not get to them while it prefers a level in which it then finds nothing to merge.
    fn merge_unsorted(&self) -> Result<bool, StoreError> {
        self.compact_each(|tree| {
            let mut used = (0..u8::MAX)
                .map_while(|level| Some((level, tree.level_table_count(level.into())?)))
                .filter(|(_, n_tables)| *n_tables > 0)
                .map(|(level, _)| level);
            match (used.next(), used.next(), used.next()) {
                // With a level below it, so that this never rewrites the whole tree.
                (Some(0), Some(first), Some(_)) => {
                    tree.compact(Arc::new(PullDown(0, first)), NEWEST)
                }
                _ => Ok(()),
            }
        })
    }

    /// Whether any tree has other tables after this.
    fn compact_with(&self, strategy: &Leveled) -> Result<bool, StoreError> {
        self.compact_each(|tree| {
            close_gaps(tree)?;
            tree.compact(Arc::new(strategy.clone()), NEWEST)
        })
    }

    /// Runs a compaction in each tree; whether any has other tables after this.
    fn compact_each(
        &self,
        compact: impl Fn(&AnyTree) -> lsm_tree::Result<()>,
    ) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for tree in &self.trees {
            let before = tree.lsm.current_version().id();
            let compacted = self.write(|| Ok(compact(&tree.lsm)?));
            compacted.map_err(|error| {
                let _alone = self.writing.write();
                compaction_error(tree, error)
            })?;
            if tree.lsm.current_version().id() != before {
                self.n_compactions.fetch_add(1, Ordering::Relaxed);
                tree.renew();
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Merges the new tables of each tree that has so many, and none of the sorted ones: where one
    /// of these cannot be read, no other compaction gets past it. Whether there were any.
    pub(super) fn merge_new(&self, min_unsorted: usize) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for tree in &self.trees {
            // What came meanwhile would count as older.
            let is_merged = self.compact_alone(tree, || {
                let has_many = tree.tables().n_unsorted >= min_unsorted;
                if has_many {
                    tree.lsm.compact(Arc::new(PullDown(0, 0)), NEWEST)?;
                    self.n_compactions.fetch_add(1, Ordering::Relaxed);
                }
                Ok(has_many)
            })?;
            if is_merged {
                tree.renew();
                has_changed = true;
            }
        }
        Ok(has_changed)
    }

    /// Writes tables. A failure leaves some that no list knows; they are removed, as they take
    /// space that may be what was missing. Where a compaction ended meanwhile the next start does
    /// that: a scan may still read tables that came and went.
    fn write<T>(&self, write: impl FnOnce() -> Result<T, StoreError>) -> Result<T, StoreError> {
        let n_compactions = self.n_compactions.load(Ordering::Relaxed);
        let first = self.next_table_ids();
        let shared = self.writing.read();
        let written = write();
        drop(shared);
        if let Err(error) = &written {
            let _alone = self.writing.write();
            self.require_lists(error)?;
            if self.n_compactions.load(Ordering::Relaxed) == n_compactions {
                self.remove_unlisted(first);
            }
        }
        written
    }

    /// Changes the tables of a tree while nobody else writes any.
    fn compact_alone<T>(
        &self,
        tree: &Tree,
        compact: impl FnOnce() -> lsm_tree::Result<T>,
    ) -> Result<T, StoreError> {
        let _alone = self.writing.write();
        let first = self.next_table_ids();
        let compacted = compact();
        if let Err(error) = &compacted {
            self.require_lists(error)?;
        }
        self.remove_unlisted(first);
        compacted.map_err(|error| compaction_error(tree, error.into()))
    }

    /// Stops the store where the disk has another list of tables than a tree goes by: a list is in
    /// its place there before the last sync of it, which may fail. To go on would remove tables
    /// that it names. Nobody may be writing any.
    fn require_lists(&self, failure: &dyn Display) -> Result<(), StoreError> {
        let is_on_disk = |tree: &Tree| is_newest_list(tree.path(), tree.lsm.current_version().id());
        if self.trees.iter().all(is_on_disk) {
            return Ok(());
        }
        Err(StoreError::Stopped(format!("a list of tables was not synced: {failure}")))
    }

    fn next_table_ids(&self) -> [TableId; Table::ALL.len()] {
        self.trees.each_ref().map(|tree| tree.lsm.next_table_id())
    }

    /// Removes the files of tables from these ids on that are in no list. Nobody may be writing
    /// any.
    fn remove_unlisted(&self, first: [TableId; Table::ALL.len()]) {
        for (tree, first) in self.trees.iter().zip(first) {
            let list = tree.lsm.current_version();
            let is_listed = |id| list.iter_tables().any(|table| table.id() == id);
            for id in (first..tree.lsm.next_table_id()).filter(|id| !is_listed(*id)) {
                let _ = std::fs::remove_file(tree.path().join(TABLES_FOLDER).join(id.to_string()));
            }
        }
    }

    /// The files of all trees at one moment. Waits for whoever writes tables.
    pub(super) fn checkpoint(&self) -> std::io::Result<Checkpoint> {
        let _alone = self.writing.write();
        Checkpoint::of(Table::ALL.into_iter().zip(&self.trees))
    }

    /// The most tables of any tree that a read has to look at one after the other.
    pub(super) fn n_unsorted(&self) -> usize {
        self.trees.iter().map(|tree| tree.tables().n_unsorted).max().unwrap_or_default()
    }

    pub(super) fn n_bytes(&self) -> u64 {
        self.trees.iter().map(|tree| tree.tables().n_bytes).sum()
    }
}

/// Moves sorted levels down into empty ones, which mass deletion leaves behind. Leveled compaction
/// asserts that the level below the one it picks has tables.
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

/// Writes entries, which come in order, as tables that the tree does not know yet.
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

/// As [`write_tables`], by two threads.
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

/// Why a compaction failed. What it read is still there, and nobody needs what it wrote; so it may
/// go on later, unless it began a new list of tables: nobody knows then which one is on disk. No
/// other tables may be written meanwhile.
fn compaction_error(tree: &Tree, error: StoreError) -> StoreError {
    let next_list = format!("v{}", tree.lsm.current_version().id() + 1);
    if error.is_no_space() || tree.path().join(next_list).exists() {
        return error;
    }
    let detail = format!("its tables could not be merged: {error}");
    StoreError::Unreadable { path: tree.path().to_owned(), detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, Durability};

    #[test]
    fn a_write_that_fails_leaves_no_tables_but_those_that_a_list_on_disk_may_name() {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), StoreConfig::small(Durability::Always)).unwrap();
        let memtable = Memtable::new(0);
        memtable.apply(&[Change::Put(Table::Records, "key".into(), "value".into())]);
        tables.write_out(&memtable, false).unwrap();
        let n_files = || std::fs::read_dir(dir.path().join("1/tables")).unwrap().count();
        let fail = |meanwhile: &dyn Fn()| {
            let tree = &tables.trees[0].lsm;
            let failed = tables.write(|| {
                memtable.with_entries(Table::Records, |records| write_tables(tree, records, 9))?;
                assert_eq!(n_files(), 2);
                meanwhile();
                Err::<(), _>(StoreError::Io(std::io::ErrorKind::StorageFull.into()))
            });
            failed.unwrap_err()
        };
        assert!(fail(&|| ()).is_no_space());
        assert_eq!(n_files(), 1);
        assert!(tables.get(Table::Records, b"key").unwrap().is_some());
        // As if a new list had come to its place and the sync after that had failed.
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
