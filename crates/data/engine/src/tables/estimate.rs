//! Shell. Estimates the garbage in tables from a sample of their bytes.
//!
//! lsm-tree counts tombstones, but not the bytes that they or newer values make obsolete. The
//! sample of a tree is kept until its tables change, so an idle tree is not read.

use std::sync::atomic::Ordering;

use lsm_tree::UserKey;

use super::Tables;
use super::open::cache_bytes_with;
use crate::garbage::{Garbage, TableStatistics};
use crate::packing::parse_blob_key;
use crate::read::row_cache::Lookup;
use crate::read::table_list::TableList;
use crate::read::table_reader::{Damage, TableReader};
use crate::{ColumnFamily, ReadMode, StoreError};

/// Number of samples in a tree. The standard error is below 5 percentage points.
const SAMPLES: u64 = 128;

/// What the SSTs of a tree tell about its garbage.
#[derive(Default)]
pub(super) struct Samples {
    /// The manifest number and the size of the blobs to which this applies.
    of: Option<(u64, u64)>,
    garbage: Garbage,
    /// Keys that are live in the SSTs, each with the bytes that it stands for.
    live: Vec<(UserKey, u64)>,
    /// The number of entries that have been looked up for this.
    n_lookups: u64,
}

impl Tables {
    /// Sums up the metadata of the SSTs.
    pub(in super::super) fn statistics(&self, garbage_bytes: u64) -> TableStatistics {
        let bytes_to_compress = self.bytes_to_compress();
        let lists = ColumnFamily::ALL.map(|cf| self.list(cf));
        let tables = || lists.iter().flat_map(|list| list.tables());
        let with_blobs = || tables().chain(lists.iter().flat_map(|list| list.blob_tables()));
        let expiry = lists[ColumnFamily::Expiry as usize].tables();
        let records = lists[ColumnFamily::Records as usize].tables();
        let index_bytes = self.cache.needed_index_bytes();
        TableStatistics {
            index_bytes,
            needed_cache_bytes: self.cache.needed_bytes().map(cache_bytes_with),
            n_tables: with_blobs().count() as u64,
            n_bytes: with_blobs().map(|reader| reader.n_bytes()).sum(),
            uncompressed_bytes: with_blobs().map(|reader| reader.uncompressed_bytes).sum(),
            bytes_to_compress,
            scanned_bytes: lists[ColumnFamily::Records as usize].n_bytes,
            uncompressed_scanned_bytes: records.map(|reader| reader.uncompressed_bytes).sum(),
            n_tombstones: tables().map(|reader| reader.table.tombstone_count()).sum(),
            n_expiry_entries: expiry.map(|reader| reader.table.metadata.item_count).sum(),
            n_l0_runs: self.n_l0_runs() as u64,
            n_compactions: self.n_compactions.load(Ordering::Relaxed),
            garbage_bytes,
        }
    }

    /// Estimates the garbage in a tree that flushing and compacting would free, by sampling entries
    /// at evenly spaced byte offsets. `is_in_memory` returns whether a memtable has a newer entry
    /// for a key. Also returns the number of entries that had to be looked up.
    pub(in super::super) fn garbage(
        &self,
        cf: ColumnFamily,
        is_in_memory: impl Fn(&[u8]) -> bool,
    ) -> Result<(Garbage, u64), StoreError> {
        let list = TableList::clone(&self.list(cf));
        let samples = &mut self.samples.lock()[cf as usize];
        if samples.of != Some((list.number, list.blob_bytes)) {
            *samples = Samples::take(cf, &list)?;
        }
        let mut garbage = samples.garbage;
        let shadowed = samples.live.iter().filter(|(key, _)| is_in_memory(key));
        garbage.dead_bytes += shadowed.map(|(_, n_bytes)| n_bytes).sum::<u64>();
        garbage.has_damaged_blob = list.blob_tables().any(|table| {
            let Some(Damage::At(key)) = table.damage.lock().clone() else { return false };
            parse_blob_key(&key).1.is_some_and(&is_in_memory)
        });
        Ok((garbage, std::mem::take(&mut samples.n_lookups)))
    }
}

impl Samples {
    fn take(cf: ColumnFamily, list: &TableList) -> Result<Self, StoreError> {
        let step = ((list.n_bytes + list.blob_bytes) / SAMPLES).max(1);
        let mut samples = Self { of: Some((list.number, list.blob_bytes)), ..Self::default() };
        let newest_first: Vec<&TableReader> = list.tables().map(|table| &**table).collect();
        for (n_newer, table) in newest_first.iter().enumerate() {
            let n_entries = table.table.metadata.item_count;
            samples.garbage.add_tombstones(table.table.tombstone_count(), n_entries);
            for (key, n_bytes) in samples.keys_of(table, step)? {
                if is_dead(Lookup::new(cf, &key), table, &newest_first[..n_newer])? {
                    samples.garbage.dead_bytes += n_bytes;
                } else {
                    samples.live.push((key, n_bytes));
                }
            }
        }
        samples.garbage.blob_bytes = list.blob_bytes;
        // Blobs that a table makes dead are freed without a flush or a compaction.
        for table in list.blob_tables() {
            // A failure marks the SST for the sweep, and must not keep other garbage in place.
            for (key, n_bytes) in samples.keys_of(table, step).unwrap_or_default() {
                samples.live.extend(parse_blob_key(&key).1.map(|key| (key.into(), n_bytes)));
            }
        }
        Ok(samples)
    }

    /// Adds a table to the total, and returns a key for every `step` bytes of it.
    fn keys_of(
        &mut self,
        table: &TableReader,
        step: u64,
    ) -> Result<Vec<(UserKey, u64)>, StoreError> {
        let samples_before = |offset: u64| (offset + step / 2) / step;
        let mut offset = self.garbage.total_bytes;
        self.garbage.total_bytes += table.n_bytes();
        let mut keys = Vec::new();
        if samples_before(offset) == samples_before(self.garbage.total_bytes) {
            return Ok(keys);
        }
        for block in table.data_blocks()? {
            let end = offset + u64::from(block.size());
            let n_samples = samples_before(end) - samples_before(offset);
            offset = end;
            if n_samples > 0 {
                // A copy, because the key would keep its whole index block in memory.
                keys.push((UserKey::from(&block.end_key()[..]), n_samples * step));
            }
        }
        self.n_lookups += keys.len() as u64;
        Ok(keys)
    }
}

/// Whether the table's entry for a key is a tombstone, or one of the newer tables has the key.
fn is_dead(
    lookup: Lookup<'_>,
    table: &TableReader,
    newer: &[&TableReader],
) -> Result<bool, StoreError> {
    for newer in newer.iter().filter(|newer| newer.keys().contains_key(lookup.key)) {
        if newer.get(lookup, ReadMode::Blocking)?.is_some() {
            return Ok(true);
        }
    }
    Ok(table.table.tombstone_count() > 0 && table.get(lookup, ReadMode::Blocking)? == Some(None))
}
