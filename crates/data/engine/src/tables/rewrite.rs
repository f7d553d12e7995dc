//! Shell. Reclaims dead entries from the last level of a tree, one SST at a time.
//!
//! lsm-tree merges an SST with the overlapping ones in the next level, or a whole tree at once, and
//! needs space for the output while the input still exists. A full volume lacks that space. This
//! module instead replaces a last-level SST with a copy that omits the entries shadowed by newer
//! SSTs, which needs space for at most one SST.

use std::collections::HashSet;
use std::sync::Arc;

use lsm_tree::compaction::MoveDown;
use lsm_tree::file::TABLES_FOLDER;
use lsm_tree::table::Writer;
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, KeyRange, Table, UserKey};

use super::open::{SORTED_FILTER, SORTED_RESTART_INTERVAL};
use super::{NEWEST, Tables, Tree};
use crate::read::table_list::block_compression;
use crate::read::table_reader::data_blocks;
use crate::{ColumnFamily, StoreError};

/// An SST is rewritten if at least one in this many bytes is dead.
const DEAD_BYTES_DIVISOR: u64 = 32;
/// The longest key that lsm-tree accepts.
pub(super) const MAX_KEY_BYTES: usize = u16::MAX as usize;

/// The progress of reclaiming space in all trees, carried from one step to the next.
#[derive(Debug, Default)]
pub(in super::super) struct ReclaimPass {
    /// Whether the middle levels are being drained, between two passes over the last level.
    pub(super) is_draining: bool,
    /// Whether they are left alone. They hold few bytes, and draining them rewrites the whole tree.
    pub(super) skips_draining: bool,
    trees: [TreePass; ColumnFamily::ALL.len()],
}

impl ReclaimPass {
    /// For the garbage that a trim has left in the last level.
    pub(in super::super) fn after_trim() -> Self {
        Self { skips_draining: true, ..Self::default() }
    }

    /// The number of complete passes over a tree.
    pub(super) const fn n_finished(&self, cf: ColumnFamily) -> u64 {
        self.trees[cf as usize].n_finished
    }
}

/// One pass over the tables of a tree's last level.
#[derive(Debug, Default)]
struct TreePass {
    /// The largest key processed so far.
    last_key: Option<UserKey>,
    /// The manifest number at the start of the pass. If it differs at the end, another pass
    /// follows, because new deletions may affect SSTs that were already processed.
    start_manifest: Option<u64>,
    n_finished: u64,
}

/// The result of processing one SST.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RewriteOutcome {
    /// The SST was replaced by a smaller copy, or dropped if all of it was dead.
    Replaced,
    /// The SST was left unchanged.
    Kept,
    /// A newer SST lies within its key range, so a regular compaction can merge the two.
    Mergeable,
    /// There is nothing to do until the tree changes.
    End,
}

impl Tables {
    /// Continues the pass over a tree by one SST.
    pub(super) fn rewrite_next(
        &self,
        cf: ColumnFamily,
        pass: &mut ReclaimPass,
    ) -> Result<RewriteOutcome, StoreError> {
        let tree = &self.trees[cf as usize];
        // No flush may run between finding the dead entries and dropping them.
        self.compact_exclusively(tree, || rewrite_after(tree, &mut pass.trees[cf as usize]))
    }
}

/// Processes the next last-level SST of the pass, and rewrites it if enough of it is dead.
fn rewrite_after(tree: &Tree, pass: &mut TreePass) -> lsm_tree::Result<RewriteOutcome> {
    let levels = tree.lsm().current_version();
    let last = levels.level_count().saturating_sub(1);
    // The copy passes through level 0, which must otherwise be empty.
    let is_l0_empty = levels.level(0).is_some_and(|first| first.is_empty());
    if !is_l0_empty || pass.last_key.is_none() && pass.start_manifest == Some(levels.id()) {
        return Ok(RewriteOutcome::End);
    }
    if pass.last_key.is_none() {
        pass.start_manifest = Some(levels.id());
    }
    let tables = |level: usize| levels.level(level).into_iter().flat_map(|level| level.iter());
    let is_next = |table: &&Table| {
        pass.last_key.as_ref().is_none_or(|done| table.metadata.key_range.min() > done)
    };
    let Some(old) = tables(last).flat_map(|run| run.iter()).find(is_next) else {
        pass.last_key = None;
        pass.n_finished += 1;
        return Ok(RewriteOutcome::Kept);
    };
    pass.last_key = Some(old.metadata.key_range.max().clone());
    rewrite(tree, old)
}

/// Rewrites an SST of the last level if enough of it is dead, or if it lacks the compression that a
/// copy would get. Level 0 must be empty.
pub(super) fn rewrite(tree: &Tree, old: &Table) -> lsm_tree::Result<RewriteOutcome> {
    let levels = tree.lsm().current_version();
    let last = levels.level_count().saturating_sub(1);
    let range = &old.metadata.key_range;
    let newer = levels.iter_levels().take(last).flat_map(|it| it.iter()).flat_map(|run| run.iter());
    let Some(dead) = keys_within(newer, range)? else { return Ok(RewriteOutcome::Mergeable) };
    let is_outdated = old.metadata.data_block_compression != block_compression(&tree.lsm());
    if range.max().len() == MAX_KEY_BYTES || !is_outdated && !is_worth_rewriting(old, &dead)? {
        return Ok(RewriteOutcome::Kept);
    }

    let is_live =
        |entry: &InternalValue| !entry.is_tombstone() && !dead.contains(&entry.key.user_key);
    let mut live = old.iter().filter(|entry| entry.as_ref().map_or(true, is_live)).peekable();
    if live.peek().is_some() {
        // Dropping the old SST drops every SST within its key range, so the copy must extend past
        // that range. No record has the added key, because it would hash to a different point.
        // Likewise, no key of an index or of metadata is another one followed by a zero.
        let beyond = [range.max().as_ref(), &[0]].concat();
        let end = InternalValue::new_tombstone(beyond, old.get_highest_seqno());
        let Some(copy) = write_for_last_level(&tree.lsm(), live.chain([Ok(end)]))? else {
            return Ok(RewriteOutcome::Kept);
        };
        tree.lsm().register_tables(&[copy], None, None, &[], NEWEST)?;
    }
    tree.lsm().drop_range(range.min().clone()..=range.max().clone())?;
    // No newer SST has any of the copy's keys, so the copy can move below all of them. Even without
    // a copy, this step is needed to release the old SST.
    let last = u8::try_from(last).unwrap_or(u8::MAX);
    tree.lsm().compact(Arc::new(MoveDown(0, last)), NEWEST)?;
    tree.refresh();
    Ok(RewriteOutcome::Replaced)
}

/// Writes one SST as a compaction into the last level would. A flush would give it the filter of
/// level 0, which is twice as large, and would pin its index.
pub(super) fn write_for_last_level(
    tree: &AnyTree,
    entries: impl Iterator<Item = lsm_tree::Result<InternalValue>>,
) -> lsm_tree::Result<Option<Table>> {
    let config = tree.tree_config();
    let level = config.level_count - 1;
    let id = tree.get_next_table_id();
    let path = config.path.join(TABLES_FOLDER).join(id.to_string());
    let mut writer = Writer::new(path.clone(), id, level)?
        .use_partitioned_index()
        .use_partitioned_filter()
        .use_data_block_compression(block_compression(tree))
        .use_data_block_restart_interval(SORTED_RESTART_INTERVAL)
        .use_bloom_policy(SORTED_FILTER);
    for entry in entries {
        writer.write(entry?)?;
    }
    let Some((_, checksum)) = writer.finish()? else { return Ok(None) };
    let cache = Arc::clone(&config.cache);
    let descriptors = config.descriptor_table.clone();
    let (global_seqno, pin_filter, pin_index) = (0, false, false);
    Table::recover(
        path,
        checksum,
        global_seqno,
        tree.id(),
        cache,
        descriptors,
        pin_filter,
        pin_index,
    )
    .map(Some)
}

/// Collects the keys of `tables` in `range`. Returns `None` if the range contains a whole SST.
fn keys_within<'a>(
    tables: impl Iterator<Item = &'a Table>,
    range: &KeyRange,
) -> lsm_tree::Result<Option<HashSet<UserKey>>> {
    let mut keys = HashSet::new();
    for table in tables {
        if range.contains_range(&table.metadata.key_range) {
            return Ok(None);
        }
        if range.overlaps_with_key_range(&table.metadata.key_range) {
            for entry in table.range(range.min().clone()..=range.max().clone()) {
                keys.insert(entry?.key.user_key);
            }
        }
    }
    Ok(Some(keys))
}

/// Whether enough of an SST is dead to rewrite it. Avoids reading the data if the index suffices.
fn is_worth_rewriting(table: &Table, dead: &HashSet<UserKey>) -> lsm_tree::Result<bool> {
    // A table of tombstones may have been moved here unmerged. Do not count the tombstone that
    // `rewrite_after` adds to the end of each copy.
    let n_tombstones = table.tombstone_count().saturating_sub(1);
    let n_dead = dead.len() as u64 + n_tombstones;
    if n_dead == 0 {
        return Ok(false);
    }
    if n_dead < table.metadata.item_count / DEAD_BYTES_DIVISOR {
        // Few entries are dead, but they may be large.
        let blocks = data_blocks(table)?.into_iter().filter(|it| dead.contains(it.end_key()));
        let dead_bytes: u64 = blocks.map(|block| u64::from(block.size())).sum();
        if dead_bytes < table.metadata.file_size / DEAD_BYTES_DIVISOR {
            return Ok(false);
        }
    }
    let (mut n_bytes, mut n_dead_bytes) = (0, 0);
    for entry in table.iter() {
        let entry = entry?;
        let entry_bytes = (entry.key.user_key.len() + entry.value.len()) as u64;
        n_bytes += entry_bytes;
        if (n_tombstones > 0 && entry.is_tombstone()) || dead.contains(&entry.key.user_key) {
            n_dead_bytes += entry_bytes;
        }
    }
    Ok(n_dead_bytes > 0 && n_dead_bytes >= n_bytes / DEAD_BYTES_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::super::flush::{entry, write_tables};
    use super::*;
    use crate::{Durability, StoreConfig};

    #[test]
    fn a_copy_has_half_the_filter_of_a_flush_and_does_not_pin_its_index() {
        let dir = tempfile::tempdir().unwrap();
        let tables = Tables::open(dir.path(), StoreConfig::small(Durability::EverySec)).unwrap();
        let tree = &tables.trees[ColumnFamily::Records as usize].lsm();
        let entries = || (0..20_000_u32).map(|n| entry(&n.to_be_bytes(), None, 1));
        let flushed = write_tables(tree, entries()).unwrap().remove(0);
        let copy = write_for_last_level(tree, entries().map(Ok)).unwrap().unwrap();
        assert!(copy.filter_size() < flushed.filter_size() * 6 / 10);
        assert!(copy.pinned_block_index_size() < flushed.pinned_block_index_size() / 4);
        assert_eq!(copy.iter().map(Result::unwrap).count(), 20_000);
    }
}
