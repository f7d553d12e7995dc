//! Shell. Rewrites every SST that holds a deleted or overwritten entry, and no other.
//!
//! Only the compaction thread removes entries, and a flush only shadows more of them. An entry that
//! this thread has found to be dead therefore stays dead, and flushes can continue during the copy.

use std::cmp::Reverse;
use std::ops::Bound::Included;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use lsm_tree::table::KeyedBlockHandle;
use lsm_tree::{AbstractTree as _, AnyTree, InternalValue, Table};

use super::replace::{places, replace_table};
use super::rewrite::write_for_last_level;
use super::sweep::is_live;
use super::{TableList, Tables};
use crate::memtable::POSITION_KEY;
use crate::packing::parse_blob_key;
use crate::purge::{Cursor, FlushMark, Stage};
use crate::read::row_cache::Lookup;
use crate::read::table_reader::TableReader;
use crate::{ColumnFamily, ReadMode, StoreError};

/// What one step of a purge has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Purged {
    /// It has found nothing to remove, and may have reached the end.
    Nothing,
    /// It has replaced at least one SST.
    Replaced,
    /// It has passed over an SST whose copy might not fit.
    LacksRoom,
}

/// An SST, and the others of its tree whose key ranges overlap it.
struct Overlaps<'a> {
    cf: ColumnFamily,
    table: &'a TableReader,
    newer: Vec<&'a TableReader>,
    older: Vec<&'a TableReader>,
}

impl Tables {
    /// Identifies the flushes that have finished. Each of them ends with the metadata.
    pub(in super::super) fn flush_mark(&self) -> FlushMark {
        let seqno = self.trees[ColumnFamily::Meta as usize].lsm().get_highest_persisted_seqno();
        FlushMark { seqno: seqno.unwrap_or(0), manifest: self.list(ColumnFamily::Records).number }
    }

    /// When the oldest SST was written, in Unix milliseconds.
    pub(in super::super) fn oldest_table_ms(&self) -> Option<u64> {
        let oldest = |tree: AnyTree| {
            tree.current_version().iter_tables().map(|it| *it.metadata.created_at).min()
        };
        u64::try_from(self.lsm_trees().filter_map(oldest).min()? / 1_000_000).ok()
    }

    /// Purges the next SST that may need it, if it has at most `max_bytes`. What the flushes of
    /// `purged` have deleted must be gone already. The cursor advances even after an error.
    pub(in super::super) fn purge_next(
        &self,
        cursor: &mut Cursor,
        purged: FlushMark,
        max_bytes: u64,
    ) -> Result<Purged, StoreError> {
        while let Some(stage) = cursor.stage() {
            let outcome = match stage {
                Stage::Shadowed(cf) | Stage::Tombstones(cf) => {
                    self.purge_in_level(cf, stage, cursor, purged, max_bytes)?
                }
                Stage::Blobs => self.purge_blobs(cursor, purged, max_bytes)?,
            };
            if let Some(outcome) = outcome {
                return Ok(outcome);
            }
        }
        Ok(Purged::Nothing)
    }

    /// Returns `None` at the end of the level. Level 0 takes a single step, because merges within
    /// it leave no order to follow.
    fn purge_in_level(
        &self,
        cf: ColumnFamily,
        stage: Stage,
        cursor: &mut Cursor,
        purged: FlushMark,
        max_bytes: u64,
    ) -> Result<Option<Purged>, StoreError> {
        let tree = &self.trees[cf as usize];
        let (lsm, level) = (tree.lsm(), cursor.level);
        let places = places(&lsm);
        if tree.tables().number != lsm.current_version().id() {
            tree.refresh();
        }
        let list = TableList::clone(&tree.tables());
        let mut left = Vec::from_iter(list.tables().map(|it| &**it).filter(|it| {
            places.binary_search(&(level, it.table.id())).is_ok() && is_ahead(cursor, it)
        }));
        left.sort_by_key(|it| Reverse(it.keys().min()));
        let mut suspects =
            left.into_iter().map(|it| Overlaps::of(cf, &list, it)).filter(|it| match stage {
                Stage::Shadowed(_) => it.flushed_since(purged).next().is_some(),
                _ => it.table.table.tombstone_count() > 0,
            });
        let first = suspects.next();
        let start = first.as_ref().map(|it| it.table.keys().min()).filter(|_| level > 0);
        match start {
            Some(start) => cursor.before = Bytes::copy_from_slice(start),
            None => cursor.finish_level(lsm.tree_config().level_count),
        }
        let others = suspects.take_while(|it| start.is_none_or(|key| it.table.keys().min() == key));
        let batch = Vec::from_iter(first.into_iter().chain(others));

        let mut outcome = (!batch.is_empty()).then_some(Purged::Nothing);
        for overlaps in batch {
            let has_dead = match stage {
                Stage::Shadowed(_) => overlaps.is_shadowed_since(purged)?,
                _ => overlaps.has_dead_tombstone()?,
            };
            if has_dead && overlaps.table.n_bytes() > max_bytes {
                outcome = Some(Purged::LacksRoom);
            } else if has_dead {
                self.drop_entries(cf, &lsm, level, overlaps.table, |it| overlaps.is_dead(it))?;
                outcome = outcome.filter(|it| *it == Purged::LacksRoom).or(Some(Purged::Replaced));
            }
        }
        Ok(outcome)
    }

    /// Returns `None` at the end. Compaction drops references without notice, so unless the records
    /// are unchanged, this looks up the record of every blob.
    fn purge_blobs(
        &self,
        cursor: &mut Cursor,
        purged: FlushMark,
        max_bytes: u64,
    ) -> Result<Option<Purged>, StoreError> {
        // Load this first. A flush registers its blobs before the records that refer to them.
        let unsettled = self.next_blob.load(Ordering::Acquire);
        // A copy lacks the tombstones that show which SSTs an earlier one has replaced.
        self.drop_replaced_blobs().inspect_err(|_| cursor.finish_level(1))?;
        let list = self.records();
        let left = list.blob_tables().filter(|it| {
            list.number != purged.manifest
                && is_ahead(cursor, it)
                && parse_blob_key(it.keys().max()).0 < unsettled
        });
        let Some(table) = left.max_by_key(|it| it.keys().min()) else {
            cursor.finish_level(1);
            return Ok(None);
        };
        cursor.before = Bytes::copy_from_slice(table.keys().min());
        let blocks = table.data_blocks()?;
        let keys = blocks.iter().map(KeyedBlockHandle::end_key);
        if !any(keys, |key| Ok(parse_blob_key(key).1.is_some() && !is_live(&list, key)?))? {
            return Ok(Some(Purged::Nothing));
        }
        if table.n_bytes() > max_bytes {
            return Ok(Some(Purged::LacksRoom));
        }
        let is_dead = |entry: &InternalValue| Ok(!is_live(&list, &entry.key.user_key)?);
        self.drop_entries(ColumnFamily::Records, &self.blobs, 0, table, is_dead)?;
        Ok(Some(Purged::Replaced))
    }

    /// Replaces an SST of `lsm` with a copy that lacks the dead entries, and is laid out for
    /// `level`. `cf` is the column family whose list has that SST.
    fn drop_entries(
        &self,
        cf: ColumnFamily,
        lsm: &AnyTree,
        level: u8,
        old: &TableReader,
        is_dead: impl Fn(&InternalValue) -> Result<bool, StoreError>,
    ) -> Result<(), StoreError> {
        let are_dead = entries(old)?.map(|entry| is_dead(&entry?));
        let are_dead: Vec<bool> = are_dead.collect::<Result<_, _>>()?;
        let write_copy = || -> lsm_tree::Result<Vec<Table>> {
            if !are_dead.contains(&false) {
                return Ok(Vec::new());
            }
            let entries = old.table.scan()?.zip(&are_dead);
            let live = entries.filter(|(entry, is_dead)| entry.is_err() || !**is_dead);
            let live = live.map(|(entry, _)| entry);
            Ok(match level {
                0 => lsm.flush_to_tables(live)?.map(|(tables, _)| tables).unwrap_or_default(),
                _ => Vec::from_iter(write_for_last_level(lsm, live)?),
            })
        };
        let tree = &self.trees[cf as usize];
        self.write_then_install(tree, write_copy, |copy| {
            replace_table(lsm, &old.table, &copy)?;
            self.n_compactions.fetch_add(1, Ordering::Relaxed);
            Ok(())
        })?;
        tree.refresh();
        Ok(())
    }
}

impl<'a> Overlaps<'a> {
    fn of(cf: ColumnFamily, list: &'a TableList, table: &'a TableReader) -> Self {
        let all = list.tables().map(|it| &**it);
        let mut all = all.filter(|it| it.keys().overlaps_with_key_range(table.keys()));
        let newer = all.by_ref().take_while(|it| it.table.id() != table.table.id()).collect();
        Self { cf, table, newer, older: all.collect() }
    }

    /// The newer SSTs with entries that were flushed after `mark`.
    fn flushed_since(&self, mark: FlushMark) -> impl Iterator<Item = &'a TableReader> {
        self.newer.iter().copied().filter(move |it| it.table.get_highest_seqno() >= mark.seqno)
    }

    /// Whether an entry that was flushed after `mark` shadows one of this SST. The lookups follow
    /// the number of those entries, and not the size of the SST.
    fn is_shadowed_since(&self, mark: FlushMark) -> Result<bool, StoreError> {
        let keys = self.table.keys();
        any(self.flushed_since(mark), |newer| {
            let range = (Included(keys.min().clone()), Included(keys.max().clone()));
            any(newer.table.range(range), |entry| {
                let key = entry.map_err(|error| newer.error(&error))?.key;
                // Every flush overwrites the position.
                let is_position = self.cf == ColumnFamily::Meta && key.user_key == POSITION_KEY;
                Ok(key.seqno >= mark.seqno
                    && !is_position
                    && self.is_in(&[self.table], &key.user_key)?)
            })
        })
    }

    fn has_dead_tombstone(&self) -> Result<bool, StoreError> {
        any(entries(self.table)?, |entry| {
            let entry = entry?;
            Ok(entry.is_tombstone() && self.is_dead(&entry)?)
        })
    }

    /// Whether no read depends on an entry of this SST.
    fn is_dead(&self, entry: &InternalValue) -> Result<bool, StoreError> {
        let key = &entry.key.user_key;
        Ok(self.is_in(&self.newer, key)?
            || entry.is_tombstone() && !self.is_in(&self.older, key)?)
    }

    /// Whether one of these SSTs has a value or a tombstone for a key.
    fn is_in(&self, tables: &[&TableReader], key: &[u8]) -> Result<bool, StoreError> {
        let lookup = Lookup::new(self.cf, key);
        let tables = tables.iter().filter(|table| table.keys().contains_key(key));
        any(tables, |table| Ok(table.get(lookup, ReadMode::Blocking)?.is_some()))
    }
}

/// Whether an SST of the cursor's level has keys that have yet to be visited.
fn is_ahead(cursor: &Cursor, table: &TableReader) -> bool {
    cursor.before.is_empty() || table.keys().min()[..] < cursor.before[..]
}

/// Reads an SST without the block cache. The caller must stop at the first error.
fn entries(
    table: &TableReader,
) -> Result<impl Iterator<Item = Result<InternalValue, StoreError>>, StoreError> {
    let entries = table.table.scan().map_err(|error| table.error(&error))?;
    Ok(entries.map(|entry| entry.map_err(|error| table.error(&error))))
}

/// Like [`Iterator::any`], and stops at the first error.
fn any<T>(
    items: impl IntoIterator<Item = T>,
    holds: impl FnMut(T) -> Result<bool, StoreError>,
) -> Result<bool, StoreError> {
    items.into_iter().map(holds).find(|it| !matches!(it, Ok(false))).unwrap_or(Ok(false))
}
