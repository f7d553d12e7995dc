//! Shell. Frees the space of blobs that no record refers to any more.
//!
//! The blob tree is never compacted: its keys ascend, so its SSTs do not overlap. Instead, a few
//! adjacent SSTs are replaced by one copy of their live blobs. Blobs keep their IDs, so no
//! reference changes, and a blob that is dead stays dead.
//!
//! lsm-tree can drop only by key range, so tombstones make the copy's range enclose those of the
//! originals. After a crash between the two steps, that also shows which SSTs are left to drop.
//!
//! A damaged SST is replaced as soon as all of its live blobs can be read. Until then it stays, so
//! that the damage remains visible to checksums and is not sent to other replicas.

use std::cmp::Reverse;
use std::iter::once;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use lsm_tree::compaction::MoveDown;
use lsm_tree::{AbstractTree as _, InternalValue, UserKey};

use super::flush::{entry, write_tables};
use super::{NEWEST, Tables, path_of};
use crate::packing::{key_after_blob, parse_blob_key};
use crate::read::row_cache::Lookup;
use crate::read::table_list::TableList;
use crate::read::table_reader::{Damage, TableReader};
use crate::{ColumnFamily, ReadMode, StoreError};

/// Limits how long one step keeps the thread from compacting.
const MAX_TABLES_PER_STEP: usize = 64;
/// Limits that time too. A replacement looks up the record of every blob.
const MAX_BLOBS_PER_STEP: u64 = 16_384;
/// lsm-tree takes quadratic time to add an SST to a level, so level 0 is kept this small.
const MAX_L0_TABLES: usize = 64;
/// The number of samples in an SST is this divided by the threshold in percent, so that about six
/// of them are dead at the threshold.
const SAMPLE_BUDGET: u64 = 640;
const MIN_SAMPLES: u64 = 32;
/// An SST is merged into the copy of a neighbour if it has less than this fraction of the target.
const SMALL_TABLE_DIVISOR: u64 = 4;
/// While there are too many SSTs, their target size is multiplied by this, up to
/// [`MAX_MERGED_BYTES`].
const CROWDED_TARGET_FACTOR: u64 = 8;
const MAX_MERGED_BYTES: u64 = 32 << 20;
/// A copy must be a single SST, and lsm-tree starts another after 64 MiB.
const MAX_COPY_BYTES: u64 = 48 << 20;

/// What one step of a pass has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Swept {
    Freed,
    Nothing,
}

/// Adjacent SSTs that one copy may replace.
#[derive(Default)]
struct Group<'a> {
    tables: Vec<&'a TableReader>,
    live_bytes: u64,
    n_blobs: u64,
    /// Whether the replacement is worth its cost.
    is_due: bool,
}

/// The keys and stored values of blobs.
type Blobs<'a> = Box<dyn Iterator<Item = Result<(UserKey, Bytes), StoreError>> + 'a>;

impl Tables {
    /// Examines the SSTs that follow the key `after`, until it has replaced some in which at least
    /// `dead_percent` of the bytes are dead. Advances `after`, and clears it at the end of a pass.
    /// If there are more than `max_tables`, small SSTs are merged even if nothing in them is dead.
    pub(in super::super) fn sweep_blobs(
        &self,
        after: &mut Option<UserKey>,
        dead_percent: u64,
        max_tables: usize,
    ) -> Result<Swept, StoreError> {
        self.drop_replaced_blobs()?;
        self.move_blobs_down()?;
        // Load this first. A flush registers its blobs before the records that refer to them.
        let unsettled = self.next_blob.load(Ordering::Acquire);
        let list = self.records();
        let mut tables = sorted_blob_tables(&list);
        let is_crowded = tables.len() > max_tables;
        tables.retain(|table| {
            after.as_ref().is_none_or(|after| table.keys().min() > after)
                && parse_blob_key(table.keys().max()).0 < unsettled
        });
        let group = self.next_group(&list, &tables, after, dead_percent, is_crowded)?;
        if tables.last().is_none_or(|last| after.as_ref() == Some(last.keys().max())) {
            *after = None;
        }
        if !group.is_due {
            return Ok(Swept::Nothing);
        }
        self.write(|| self.replace_blobs(&list, &group.tables))?;
        Ok(Swept::Freed)
    }

    /// Looks for a group that is due, and advances `after` past the SSTs that it is done with.
    fn next_group<'a>(
        &self,
        list: &TableList,
        tables: &[&'a TableReader],
        after: &mut Option<UserKey>,
        dead_percent: u64,
        is_crowded: bool,
    ) -> Result<Group<'a>, StoreError> {
        let n_samples = (SAMPLE_BUDGET / dead_percent.max(1)).max(MIN_SAMPLES);
        let mut target_bytes = self.target_table_bytes;
        if is_crowded {
            target_bytes = MAX_MERGED_BYTES.min(CROWDED_TARGET_FACTOR * target_bytes);
        }
        let mut group = Group::default();
        for &table in tables.iter().take(MAX_TABLES_PER_STEP) {
            let damage = table.damage.lock().clone();
            let estimate = damage.is_none().then(|| estimate_live_bytes(list, table, n_samples));
            let Some(Ok(live_bytes)) = estimate else {
                // An unreadable SST gets a step of its own, so that it holds up no other.
                if group.is_due {
                    break;
                }
                *after = Some(table.keys().max().clone());
                estimate.transpose()?;
                let is_due = match damage {
                    Some(Damage::At(key)) => !is_live(list, &key)?,
                    _ => true,
                };
                return Ok(Group { tables: vec![table], is_due, ..Group::default() });
            };
            let n_blobs = table.table.metadata.item_count;
            let is_stale = live_bytes * 100 <= table.n_bytes() * (100 - dead_percent)
                && live_bytes <= MAX_COPY_BYTES;
            let is_wanted = is_stale || table.n_bytes() < target_bytes / SMALL_TABLE_DIVISOR;
            if !is_wanted
                || group.live_bytes + live_bytes > target_bytes
                || group.n_blobs + n_blobs > MAX_BLOBS_PER_STEP
            {
                if group.is_due {
                    break;
                }
                group = Group::default();
            }
            if is_wanted {
                group.tables.push(table);
                group.live_bytes += live_bytes;
                group.n_blobs += n_blobs;
                // A merge at least doubles the file that a blob is in, so few merges copy it.
                let doubles = group.tables.iter().all(|it| 2 * it.n_bytes() <= group.live_bytes);
                group.is_due |= is_stale || is_crowded && doubles;
            }
            *after = Some(table.keys().max().clone());
        }
        Ok(group)
    }

    /// Returns the number of SSTs of blobs that a read has failed on.
    pub(in super::super) fn n_damaged_blob_tables(&self) -> usize {
        let list = self.list(ColumnFamily::Records);
        list.blob_tables().filter(|table| table.damage.lock().is_some()).count()
    }

    /// Replaces adjacent SSTs with a copy of their live blobs, if they have any.
    fn replace_blobs(&self, list: &TableList, group: &[&TableReader]) -> Result<(), StoreError> {
        let (Some(first), Some(last)) = (group.first(), group.last()) else { return Ok(()) };
        let (start, number) = (first.keys().min(), self.seqnos.next());
        let end = key_after_blob(parse_blob_key(last.keys().max()).0, number);
        let mut live = group.iter().flat_map(|table| live_blobs(list, table));
        if let Some(first_live) = live.next().transpose()? {
            let before = (first_live.0 != *start).then(|| entry(start, None, number));
            let mut failure = None;
            let rest = live.map_while(|blob| blob.map_err(|error| failure = Some(error)).ok());
            let blobs = once(first_live).chain(rest).map(|(key, it)| entry(&key, Some(it), number));
            let entries = before.into_iter().chain(blobs).chain([entry(&end, None, number)]);
            let copy = write_tables(&self.blobs, entries)?;
            if failure.is_some() || copy.len() != 1 {
                copy.iter().for_each(|table| table.is_deleted.store(true, Ordering::Release));
                return failure.map_or(Ok(()), Err);
            }
            self.blobs.register_tables(&copy, None, None, &[], NEWEST)?;
        }
        self.drop_blobs(start, &end)
    }

    /// Finishes a replacement that was interrupted after its copy had been registered.
    pub(super) fn drop_replaced_blobs(&self) -> Result<(), StoreError> {
        let version = self.blobs.current_version();
        let mut ranges: Vec<_> = version.iter_tables().map(|it| &it.metadata.key_range).collect();
        ranges.sort_unstable_by_key(|range| (range.min(), Reverse(range.max())));
        for (copy, next) in ranges.iter().zip(ranges.iter().skip(1)) {
            if copy.contains_range(next) {
                self.write(|| self.drop_blobs(copy.min(), copy.max()))?;
            }
        }
        Ok(())
    }

    /// Drops the SSTs that start at or after `start` and end before `end`.
    fn drop_blobs(&self, start: &[u8], end: &[u8]) -> Result<(), StoreError> {
        let version = self.blobs.current_version();
        let dropped = version.iter_tables().filter(|table| {
            let keys = &table.metadata.key_range;
            *start <= keys.min()[..] && keys.max()[..] < *end
        });
        let ids_end = dropped.map(|table| table.id() + 1).max().unwrap_or(0);
        self.dropped_blob_tables_end.fetch_max(ids_end, Ordering::Relaxed);
        self.blobs.drop_range::<&[u8], _>((Bound::Included(start), Bound::Excluded(end)))?;
        // Otherwise lsm-tree holds on to the previous manifest, and with it to the dropped SSTs.
        let released =
            self.blobs.get_version_history_lock().maintenance(path_of(&self.blobs), NEWEST);
        self.trees[ColumnFamily::Records as usize].refresh();
        Ok(released?)
    }

    /// Moves the SSTs of level 0 to the level with the fewest, because the time that this takes is
    /// quadratic in the size of that level. lsm-tree needs them to form a single run.
    fn move_blobs_down(&self) -> Result<(), StoreError> {
        let version = self.blobs.current_version();
        let is_due = version
            .level(0)
            .is_some_and(|level| level.run_count() == 1 && level.table_count() > MAX_L0_TABLES);
        let n_tables = |level: &u8| self.blobs.level_table_count(usize::from(*level));
        if is_due
            && let Some(level) = (1..self.blobs.tree_config().level_count).min_by_key(n_tables)
        {
            self.write(|| Ok(self.blobs.compact(Arc::new(MoveDown(0, level)), NEWEST)?))?;
        }
        Ok(())
    }
}

fn sorted_blob_tables(list: &TableList) -> Vec<&TableReader> {
    let mut tables: Vec<&TableReader> = list.blob_tables().map(|table| &**table).collect();
    tables.sort_unstable_by_key(|table| table.keys().min());
    tables
}

/// Reads the live blobs of an SST. The caller must stop at the first error.
fn live_blobs<'a>(list: &'a TableList, table: &'a TableReader) -> Blobs<'a> {
    let Ok(blocks) = table.data_blocks() else { return live_blobs_without_index(list, table) };
    let read = move |key: &UserKey| {
        if !is_live(list, key)? {
            return Ok(None);
        }
        let missing = || table.unreadable("a blob is missing from its block".to_owned());
        table
            .get(Lookup::new(ColumnFamily::Records, key), ReadMode::Blocking)
            .and_then(|blob| blob.flatten().ok_or_else(missing))
            .inspect_err(|_| *table.damage.lock() = Some(Damage::At(key.clone())))
            .map(|blob| Some((key.clone(), blob)))
    };
    Box::new(blocks.into_iter().filter_map(move |block| read(block.end_key()).transpose()))
}

/// Like [`live_blobs`], but reads all blocks in sequence.
fn live_blobs_without_index<'a>(list: &'a TableList, table: &'a TableReader) -> Blobs<'a> {
    let select = move |entry: lsm_tree::Result<InternalValue>| {
        let InternalValue { key, value } = entry.map_err(|error| table.error(&error))?;
        is_live(list, &key.user_key)
            .map(|is_live| is_live.then(|| (key.user_key, Bytes::from(value))))
    };
    match table.table.scan() {
        Ok(entries) => Box::new(entries.filter_map(move |entry| select(entry).transpose())),
        Err(error) => Box::new(once(Err(table.error(&error)))),
    }
}

/// Samples the blobs of an SST at evenly spaced byte offsets. Each blob has a block of its own.
fn estimate_live_bytes(
    list: &TableList,
    table: &TableReader,
    n_samples: u64,
) -> Result<u64, StoreError> {
    let blocks = table.data_blocks()?;
    let blobs = blocks.iter().filter(|block| parse_blob_key(block.end_key()).1.is_some());
    let total: u64 = blobs.clone().map(|block| u64::from(block.size())).sum();
    let samples_before = |offset: u64| (offset * n_samples + total / 2) / total.max(1);
    let (mut offset, mut n_live) = (0, 0);
    for block in blobs {
        let end = offset + u64::from(block.size());
        let weight = samples_before(end) - samples_before(offset);
        if weight > 0 && is_live(list, block.end_key())? {
            n_live += weight;
        }
        offset = end;
    }
    Ok(table.n_bytes() * n_live / n_samples)
}

/// Whether the newest flushed entry of the blob's record refers to it.
pub(super) fn is_live(list: &TableList, blob_key: &[u8]) -> Result<bool, StoreError> {
    let (id, Some(record_key)) = parse_blob_key(blob_key) else { return Ok(false) };
    Ok(list.blob_of(record_key)? == Some(id))
}
