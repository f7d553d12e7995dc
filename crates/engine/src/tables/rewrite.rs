//! Shell. Frees the space of dead entries in the last level of a tree, one table at a time.
//!
//! lsm-tree merges a table with what it overlaps in the next level, or a whole tree at once, and
//! needs space for the result beside its sources. On a full volume there is none. So a table of the
//! last level is replaced by a copy without the entries that newer tables override, which takes the
//! space of one table at most.

use std::collections::HashSet;
use std::sync::Arc;

use lsm_tree::compaction::MoveDown;
use lsm_tree::{AbstractTree as _, InternalValue, KeyRange, UserKey};

use super::blocks::data_blocks;
use super::{NEWEST, Tables, Tree};
use crate::{StoreError, Table};

/// A table is replaced if one byte in so many is dead.
const MAX_BYTES_PER_DEAD: u64 = 32;
/// The longest key that lsm-tree takes.
const MAX_KEY_BYTES: usize = u16::MAX as usize;

/// The progress of reclaiming space.
#[derive(Debug, Default)]
pub(in super::super) struct Pass {
    /// Whether the middle levels are being drained, between two passes over the last level.
    pub(super) is_draining: bool,
    trees: [TreePass; Table::ALL.len()],
}

/// One pass over the tables of a tree's last level.
#[derive(Debug, Default)]
struct TreePass {
    /// Up to where it has come.
    done: Option<UserKey>,
    /// The list of tables at its start. With another one at its end a new pass follows: deletions
    /// may have come for tables that this one had passed.
    began: Option<u64>,
}

/// What came of the next table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rewritten {
    /// A copy has its place, or nothing where all of it was dead.
    Replaced,
    /// It is left as it is.
    Kept,
    /// A newer table lies within its range: lsm-tree can merge the two.
    Mergeable,
    /// There is nothing to do until tables change.
    End,
}

impl Tables {
    /// Goes on with a pass until something is to be done or was done, or to its end.
    pub(super) fn rewrite_next(&self, pass: &mut Pass) -> Result<Rewritten, StoreError> {
        for table in [Table::Records, Table::Expiry, Table::Heads] {
            let (tree, pass) = (&self.trees[table as usize], &mut pass.trees[table as usize]);
            loop {
                // Nothing newer may be written out between deciding what is dead and its effect.
                match self.compact_alone(tree, || rewrite_after(tree, pass))? {
                    Rewritten::Kept => {}
                    Rewritten::End => break,
                    other => return Ok(other),
                }
            }
        }
        Ok(Rewritten::End)
    }
}

fn rewrite_after(tree: &Tree, pass: &mut TreePass) -> lsm_tree::Result<Rewritten> {
    let levels = tree.lsm.current_version();
    let last = levels.level_count().saturating_sub(1);
    // The copy passes through the first level alone.
    let is_free = levels.level(0).is_some_and(|first| first.is_empty());
    if !is_free || pass.done.is_none() && pass.began == Some(levels.id()) {
        return Ok(Rewritten::End);
    }
    if pass.done.is_none() {
        pass.began = Some(levels.id());
    }
    let tables = |level: usize| levels.level(level).into_iter().flat_map(|level| level.iter());
    let is_next = |table: &&lsm_tree::Table| {
        pass.done.as_ref().is_none_or(|done| table.metadata.key_range.min() > done)
    };
    let Some(old) = tables(last).flat_map(|run| run.iter()).find(is_next) else {
        pass.done = None;
        return Ok(Rewritten::Kept);
    };
    let range = &old.metadata.key_range;
    pass.done = Some(range.max().clone());
    let newer = (0..last).flat_map(tables).flat_map(|run| run.iter());
    let Some(dead) = keys_within(newer, range)? else { return Ok(Rewritten::Mergeable) };
    if range.max().len() == MAX_KEY_BYTES || !is_worth_it(old, &dead)? {
        return Ok(Rewritten::Kept);
    }

    let is_left =
        |entry: &InternalValue| !entry.is_tombstone() && !dead.contains(&entry.key.user_key);
    let mut left = old.iter().filter(|entry| entry.as_ref().map_or(true, is_left)).peekable();
    if left.peek().is_some() {
        // To drop the old table is to drop all that lies within its range, so the copy has to reach
        // beyond it. No record has this key, as its point would be another one.
        let beyond = [range.max().as_ref(), &[0]].concat();
        let end = InternalValue::new_tombstone(beyond, old.get_highest_seqno());
        let copy = tree.lsm.flush_to_tables(left.chain([Ok(end)]))?;
        let copy = copy.map(|(tables, _)| tables).unwrap_or_default();
        if copy.len() != 1 {
            return Ok(Rewritten::Kept);
        }
        tree.lsm.register_tables(&copy, None, None, &[], NEWEST)?;
    }
    tree.lsm.drop_range(range.min().clone()..=range.max().clone())?;
    // No newer table has any of the copy's keys, so it may lie below all of them. Also without a
    // copy this lets go of the old table.
    let last = u8::try_from(last).unwrap_or(u8::MAX);
    tree.lsm.compact(Arc::new(MoveDown(0, last)), NEWEST)?;
    tree.renew();
    Ok(Rewritten::Replaced)
}

/// The keys that these tables have in a range; `None` where one of them lies within it.
fn keys_within<'a>(
    tables: impl Iterator<Item = &'a lsm_tree::Table>,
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

/// Whether enough of a table is dead. It is not read if its index rules that out.
fn is_worth_it(table: &lsm_tree::Table, dead: &HashSet<UserKey>) -> lsm_tree::Result<bool> {
    // A table of tombstones may have been moved here unmerged. One tombstone ends every copy.
    let n_tombstones = table.tombstone_count().saturating_sub(1);
    let n_dead = dead.len() as u64 + n_tombstones;
    if n_dead == 0 {
        return Ok(false);
    }
    if n_dead < table.metadata.item_count / MAX_BYTES_PER_DEAD {
        // They are few, but may be large.
        let blocks = data_blocks(table)?.into_iter().filter(|it| dead.contains(it.end_key()));
        let dead_bytes: u64 = blocks.map(|block| u64::from(block.size())).sum();
        if dead_bytes < table.metadata.file_size / MAX_BYTES_PER_DEAD {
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
    Ok(n_dead_bytes > 0 && n_dead_bytes >= n_bytes / MAX_BYTES_PER_DEAD)
}
