//! Shell. Steers lsm-tree's compactions, as far as its strategies allow (ADR 7).
//!
//! A strategy does not report whether it did anything, so this module compares the tree's manifest
//! number before and after.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use lsm_tree::compaction::{Leveled, MoveDown, PullDown};
use lsm_tree::{AbstractTree as _, AnyTree, Table};

use super::rewrite::{ReclaimPass, RewriteOutcome};
use super::{NEWEST, TableList, Tables, Tree, compaction_error};
use crate::levels::{LevelPolicy, MAX_MERGED_TABLES};
use crate::{ColumnFamily, StoreError};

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
/// Under steady writes, each pass over a tree asks for another. A trim gets at most this many.
const MAX_PASSES_AFTER_TRIM: u64 = 4;

impl Tables {
    /// Runs one compaction in each tree that needs it. Returns whether any ran.
    pub(in super::super) fn compact(&self, parallel: bool) -> Result<bool, StoreError> {
        let l0_trigger = if parallel { PARALLEL_L0_TRIGGER } else { L0_TRIGGER };
        // Flushes of large values leave only references in level 0. They overlap all of the next
        // level, which would be rewritten for a few kilobytes.
        let is_small = |list: &TableList| {
            list.l0_tables().count() >= l0_trigger.into()
                && self.is_l0_small(list)
                && list.n_bytes > self.target_table_bytes
        };
        if self.compact_within_l0(is_small)? {
            return Ok(true);
        }
        let policy =
            |sizes: &[u64]| LevelPolicy::following(self.target_table_bytes, l0_trigger, sizes);
        let mut has_changed = false;
        for tree in &self.trees {
            has_changed |= self.merge(tree, policy)?;
        }
        Ok(has_changed)
    }

    fn is_l0_small(&self, list: &TableList) -> bool {
        let l0_bytes: u64 = list.l0_tables().map(|it| it.n_bytes()).sum();
        l0_bytes < self.target_table_bytes / SMALL_L0_DIVISOR
    }

    /// Runs one step of emptying level 0, unless that is small. Returns `false` when done.
    pub(in super::super) fn empty_l0(&self) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for tree in self.trees.iter().filter(|tree| !self.is_l0_small(&tree.tables())) {
            has_changed |= self.merge_new_tables(tree)?;
        }
        Ok(has_changed)
    }

    /// Runs one step of reclaiming deleted and overwritten data. Returns `false` when done.
    pub(in super::super) fn reclaim(&self, pass: &mut ReclaimPass) -> Result<bool, StoreError> {
        self.reclaim_in(&ColumnFamily::ALL, pass)
    }

    fn reclaim_in(&self, cfs: &[ColumnFamily], pass: &mut ReclaimPass) -> Result<bool, StoreError> {
        let manifest = |cf: &ColumnFamily| self.trees[*cf as usize].lsm().current_version().id();
        let manifests = Vec::from_iter(cfs.iter().map(manifest));
        let mut has_changed = false;
        for cf in cfs {
            has_changed |= self.merge_new_tables(&self.trees[*cf as usize])?;
        }
        if has_changed {
            return Ok(true);
        }
        // The trees take turns, because under steady writes the pass over one may never end.
        let mut has_more = false;
        for cf in cfs {
            let outcome = self.rewrite_next(*cf, pass)?;
            if outcome == RewriteOutcome::Mergeable {
                self.merge_any_level(&self.trees[*cf as usize])?;
            }
            has_more |= outcome != RewriteOutcome::End;
        }
        // A flush in between has kept a table from being rewritten, and does not end the pass.
        Ok(has_more || !cfs.iter().map(manifest).eq(manifests))
    }

    /// Runs one step of garbage collection in a tree, which writes at most `max_bytes` or as much
    /// as a regular compaction, whichever is more. Returns `false` when done.
    pub(in super::super) fn collect(
        &self,
        cf: ColumnFamily,
        pass: &mut ReclaimPass,
        max_bytes: u64,
    ) -> Result<bool, StoreError> {
        let tree = &self.trees[cf as usize];
        let table_bytes = self.target_table_bytes;
        if self.merge_whole(tree, max_bytes)? {
            return Ok(false);
        }
        if !pass.is_draining && self.reclaim_in(&[cf], pass)? {
            return Ok(!pass.skips_draining || pass.n_finished(cf) < MAX_PASSES_AFTER_TRIM);
        }
        if pass.skips_draining {
            return Ok(false);
        }
        // Only the last level drops tombstones and is rewritten, so the middle levels are drained
        // into it. Each is limited to one table, except the first sorted level: if all levels were
        // over their limits, lsm-tree would add another one.
        let ratios = vec![1.0 / f32::from(u8::MAX), 1.0];
        let drain = |_: &[u64]| LevelPolicy { table_bytes, l0_trigger: u8::MAX, ratios };
        let was_draining = pass.is_draining;
        pass.is_draining = self.merge(tree, drain)?;
        Ok(was_draining || pass.is_draining)
    }

    /// Compacts level 0 even if it has a single SST, or else a level that is due. Returns whether
    /// the tree changed.
    pub(super) fn merge_new_tables(&self, tree: &Tree) -> Result<bool, StoreError> {
        let table_bytes = self.target_table_bytes;
        // The larger target size makes the next level score low in comparison.
        self.merge(tree, |sizes| {
            LevelPolicy::following(table_bytes, L0_TRIGGER, sizes)
                .with_first_level(u64::from(RECLAIMED_TABLE_FACTOR) * table_bytes, 1)
        })
    }

    /// Merges part of a level into the next, however small it is. Returns whether the tree changed.
    pub(super) fn merge_any_level(&self, tree: &Tree) -> Result<bool, StoreError> {
        let table_bytes = self.target_table_bytes;
        self.merge(tree, |_| LevelPolicy { table_bytes, l0_trigger: 0, ratios: vec![1.0] })
    }

    /// Merges part of a middle level into the next, unless it is down to the size of one SST.
    /// `position` counts from the first sorted level. Returns whether the tree changed.
    pub(super) fn drain_level(&self, tree: &Tree, position: usize) -> Result<bool, StoreError> {
        self.merge(tree, |_| LevelPolicy::draining(self.target_table_bytes, position))
    }

    /// Merges a sorted level with itself.
    pub(super) fn rewrite_level(&self, tree: &Tree, number: u8) -> Result<bool, StoreError> {
        self.change(tree, |tree| tree.compact(Arc::new(PullDown(number, number)), NEWEST))
    }

    /// Merges all SSTs of a tree if it is small, and has at most `max_bytes`. Returns whether so.
    pub(super) fn merge_whole(&self, tree: &Tree, max_bytes: u64) -> Result<bool, StoreError> {
        let table_bytes = self.target_table_bytes;
        let is_small = tree.tables().n_bytes <= max_bytes.min(MAX_MERGED_MEMTABLES * table_bytes);
        if is_small && tree.lsm().table_count() > 0 {
            self.change(tree, |tree| tree.major_compact(table_bytes, NEWEST))?;
        }
        Ok(is_small)
    }

    /// Runs one leveled compaction if one is due and has room. `policy` gets the sizes of the
    /// sorted levels. Returns whether the tree changed.
    fn merge(
        &self,
        tree: &Tree,
        policy: impl FnOnce(&[u64]) -> LevelPolicy,
    ) -> Result<bool, StoreError> {
        self.change(tree, |tree| {
            close_gaps(tree)?;
            let levels = sorted_levels(tree);
            let sizes = Vec::from_iter(levels.iter().map(|(_, tables)| n_bytes(tables)));
            let policy = policy(&sizes);
            let max_bytes = self.max_merge_bytes.load(Ordering::Relaxed);
            let merged = policy.fullest(&sizes).and_then(|position| levels.get(position..));
            let has_room = match merged {
                Some([(_, upper), (_, lower), ..]) => {
                    max_bytes > 2 * MAX_MERGED_TABLES * policy.table_bytes
                        || smallest_merge_bytes(upper, lower) <= max_bytes
                }
                _ => true,
            };
            let first_level = levels.first().map(|(number, _)| *number);
            let n_levels = levels.len();
            // These handles would keep the replaced files from being deleted.
            drop(levels);
            let before = tree.current_version().id();
            let l0_trigger = policy.l0_trigger;
            if has_room {
                let strategy = Leveled::default()
                    .with_table_target_size(policy.table_bytes)
                    .with_l0_threshold(l0_trigger)
                    .with_level_ratio_policy(policy.ratios);
                tree.compact(Arc::new(strategy), NEWEST)?;
            }
            // A fuller level that cannot be merged must not starve level 0. A deeper level is
            // required, so that this never rewrites the whole tree.
            let is_l0_due = tree.level_table_count(0) >= Some(l0_trigger.max(1).into());
            match first_level {
                Some(first)
                    if is_l0_due && n_levels > 1 && tree.current_version().id() == before =>
                {
                    tree.compact(Arc::new(PullDown(0, first)), NEWEST)
                }
                _ => Ok(()),
            }
        })
    }

    /// Calls `compact` on a tree. Returns whether the tree changed.
    fn change(
        &self,
        tree: &Tree,
        compact: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>,
    ) -> Result<bool, StoreError> {
        let before = tree.lsm().current_version().id();
        let compacted = self.write(|| {
            compact(&tree.lsm())?;
            // Count it under the lock, for which a failed write may be waiting to clean up.
            let is_new = tree.lsm().current_version().id() != before;
            self.n_compactions.fetch_add(u64::from(is_new), Ordering::Relaxed);
            Ok(())
        });
        compacted.map_err(|error| {
            let _exclusive = self.writing.write();
            compaction_error(tree, error)
        })?;
        let has_changed = tree.lsm().current_version().id() != before;
        if has_changed {
            tree.refresh();
        }
        Ok(has_changed)
    }

    /// Merges the level 0 runs of each tree for which `is_due` holds. This leaves deeper levels
    /// alone, so it works even if one of their SSTs is unreadable. Returns whether any tree
    /// changed.
    pub(in super::super) fn compact_within_l0(
        &self,
        is_due: impl Fn(&TableList) -> bool,
    ) -> Result<bool, StoreError> {
        let mut has_changed = false;
        for tree in self.trees.iter().filter(|tree| is_due(&tree.tables())) {
            // Exclude flushes, whose output would be ordered as older than the merged run.
            self.compact_exclusively(tree, || {
                tree.lsm().compact(Arc::new(PullDown(0, 0)), NEWEST)?;
                self.n_compactions.fetch_add(1, Ordering::Relaxed);
                Ok(())
            })?;
            tree.refresh();
            has_changed = true;
        }
        Ok(has_changed)
    }
}

/// The number and the SSTs of each sorted level that has any, from the first to the last.
pub(super) fn sorted_levels(tree: &AnyTree) -> Vec<(u8, Vec<Table>)> {
    let version = tree.current_version();
    let levels = (0..).zip(version.iter_levels()).skip(1).filter(|(_, level)| !level.is_empty());
    let levels = levels.map(|(number, level)| {
        (number, level.iter().flat_map(|run| run.iter()).cloned().collect())
    });
    levels.collect()
}

pub(super) fn n_bytes(tables: &[Table]) -> u64 {
    tables.iter().map(|table| table.metadata.file_size).sum()
}

/// The input of the smallest merge between two sorted levels, which is the one that lsm-tree picks.
fn smallest_merge_bytes(upper: &[Table], lower: &[Table]) -> u64 {
    let min = |table: &Table| table.metadata.key_range.min().clone();
    let max = |table: &Table| table.metadata.key_range.max().clone();
    let merges = upper.iter().filter_map(|table| {
        let n_before = lower.partition_point(|it| max(it) < min(table));
        if n_before == lower.partition_point(|it| min(it) <= max(table)) {
            // The table only moves.
            return Some(0);
        }
        // lsm-tree takes lower tables whose range contains it, and every table that they contain.
        let first = lower.partition_point(|it| min(it) <= min(table)).checked_sub(1)?;
        let window = lower.get(first..=lower.partition_point(|it| max(it) < max(table)))?;
        let start = min(window.first()?);
        let end = max(window.last()?);
        let contained = upper.iter().filter(|it| min(it) >= start && max(it) <= end);
        Some(n_bytes(window) + contained.map(|it| it.metadata.file_size).sum::<u64>())
    });
    merges.min().unwrap_or(0)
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
