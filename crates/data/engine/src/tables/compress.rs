//! Shell. Migrates from store formats 13 and 14, by replacing the SSTs that are not compressed.
//!
//! Each step is a compaction that changes no value, so each replica migrates by itself, and a crash
//! at any point is harmless. The SSTs' metadata is the only durable record of the progress.

use std::sync::atomic::Ordering;

use lsm_tree::{AbstractTree as _, CompressionType, Table, UserKey};

use super::compact::{n_bytes, sorted_levels};
use super::rewrite::{MAX_KEY_BYTES, RewriteOutcome, rewrite};
use super::{Tables, Tree};
use crate::{ColumnFamily, StoreError};

/// About the input of a regular merge, in SSTs of the target size.
const REGULAR_MERGE_TABLES: u64 = 16;
/// An upper level of at most this many is merged with itself. A larger one would yield SSTs that
/// overlap too much of the next level.
const MAX_REWRITTEN_LEVEL_TABLES: u64 = 4;
/// A step empties level 0 with at most this many merges.
const MAX_L0_MERGES: usize = 8;

/// One pass over all trees. What it cannot read or has no room for is left to the next one.
#[derive(Debug, Default)]
pub(in super::super) struct CompressionPass([TreePass; ColumnFamily::ALL.len()]);

#[derive(Debug, Default)]
struct TreePass {
    /// Whether a merge of the upper levels has failed.
    skips_upper_levels: bool,
    /// The largest key of the last level that has been visited.
    last_key: Option<UserKey>,
}

impl Tables {
    /// The size of the SSTs that have yet to be compressed. It is 0 until the format allows that.
    pub(in super::super) fn bytes_to_compress(&self) -> u64 {
        self.trees.iter().map(bytes_to_compress).sum()
    }

    /// Runs one step in each tree. It writes at most `max_bytes` at a time, or as much as a regular
    /// merge if that is more. Returns `false` at the end of the pass, which an error does not end.
    pub(in super::super) fn compress_next(
        &self,
        pass: &mut CompressionPass,
        max_bytes: u64,
    ) -> Result<bool, StoreError> {
        let regular_bytes = REGULAR_MERGE_TABLES * self.target_table_bytes;
        self.max_merge_bytes.fetch_min(max_bytes.max(regular_bytes), Ordering::Relaxed);
        let mut has_more = false;
        for (tree, pass) in self.trees.iter().zip(&mut pass.0) {
            if bytes_to_compress(tree) == 0 {
                continue;
            }
            if !std::mem::replace(&mut pass.skips_upper_levels, true) {
                let has_merged =
                    self.merge_whole(tree, max_bytes)? || self.compress_upper_level(tree)?;
                pass.skips_upper_levels = false;
                if has_merged {
                    has_more = true;
                    continue;
                }
            }
            has_more |= self.compress_in_last_level(tree, pass)?;
        }
        Ok(has_more)
    }

    /// These go first, because merging them down rewrites most of the last level. A copy of one of
    /// their SSTs could not pass through level 0, where it would shadow newer entries.
    fn compress_upper_level(&self, tree: &Tree) -> Result<bool, StoreError> {
        if tree.tables().l0_tables().any(|reader| is_outdated(&reader.table)) {
            return self.merge_new_tables(tree);
        }
        let n_levels = tree.lsm().tree_config().level_count;
        let mut levels = sorted_levels(&tree.lsm());
        levels.retain(|(number, _)| number + 1 < n_levels);
        let outdated = levels.into_iter().enumerate().find_map(|(position, (number, tables))| {
            tables.iter().any(is_outdated).then(|| (position, number, n_bytes(&tables)))
        });
        match outdated {
            None => Ok(false),
            Some((_, number, n_bytes))
                if n_bytes <= MAX_REWRITTEN_LEVEL_TABLES * self.target_table_bytes =>
            {
                self.rewrite_level(tree, number)
            }
            Some((0, ..)) => self.merge_new_tables(tree),
            Some((position, ..)) => self.drain_level(tree, position),
        }
    }

    /// Visits the next outdated SST of the last level. Returns whether there was one.
    fn compress_in_last_level(&self, tree: &Tree, pass: &mut TreePass) -> Result<bool, StoreError> {
        let after = pass.last_key.clone();
        let n_levels = tree.lsm().tree_config().level_count;
        let next = || {
            let is_last = |(number, _): &mut (u8, _)| *number + 1 == n_levels;
            let (_, tables) = sorted_levels(&tree.lsm()).pop_if(is_last)?;
            let is_next = |it: &Table| Some(it.metadata.key_range.min()) > after.as_ref();
            tables.into_iter().find(|it| is_outdated(it) && is_next(it))
        };
        let Some(last_key) = next().map(|it| it.metadata.key_range.max().clone()) else {
            return Ok(false);
        };
        pass.last_key = Some(last_key);
        // This is part of the step, because steady writes would refill level 0 during each pause.
        let mut has_merged = false;
        for _ in 0..MAX_L0_MERGES {
            if tree.tables().n_l0_runs == 0 || !self.merge_new_tables(tree)? {
                break;
            }
            has_merged = true;
        }
        let outcome = self.compact_exclusively(tree, || {
            let old = next().filter(|_| tree.lsm().level_table_count(0) == Some(0));
            old.map_or(Ok(RewriteOutcome::End), |old| rewrite(tree, &old))
        })?;
        let tries_again = match outcome {
            RewriteOutcome::Mergeable => self.merge_any_level(tree)?,
            // A flush has come in between.
            RewriteOutcome::End => has_merged,
            RewriteOutcome::Replaced | RewriteOutcome::Kept => false,
        };
        if tries_again {
            pass.last_key = after;
        }
        Ok(true)
    }
}

fn bytes_to_compress(tree: &Tree) -> u64 {
    let list = tree.compresses().then(|| tree.tables());
    let readers = list.iter().flat_map(|list| list.tables());
    readers.filter(|reader| is_outdated(&reader.table)).map(|reader| reader.n_bytes()).sum()
}

/// An SST that ends with a key of the maximum length cannot be rewritten alone, and is left out.
fn is_outdated(table: &Table) -> bool {
    table.metadata.data_block_compression == CompressionType::None
        && table.metadata.key_range.max().len() < MAX_KEY_BYTES
}
