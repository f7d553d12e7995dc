//! Shell. Estimates the garbage in tables from a sample of their bytes.
//!
//! lsm-tree counts tombstones, but not the bytes that they or newer values make obsolete.

use std::sync::atomic::Ordering;

use super::Tables;
use crate::garbage::{Garbage, TableStatistics};
use crate::packing::parse_blob_key;
use crate::read::row_cache::Lookup;
use crate::read::table_reader::{Damage, TableReader};
use crate::{ColumnFamily, ReadMode, StoreError};

/// Number of samples across all trees. The standard error is below 5 percentage points.
const SAMPLES: u64 = 128;

impl Tables {
    /// Sums up the metadata of the SSTs.
    pub(in super::super) fn statistics(&self, garbage_bytes: u64) -> TableStatistics {
        let lists = ColumnFamily::ALL.map(|cf| self.list(cf));
        let tables = || lists.iter().flat_map(|list| list.tables());
        let expiry = lists[ColumnFamily::Expiry as usize].tables();
        TableStatistics {
            n_tables: tables().chain(lists.iter().flat_map(|list| list.blob_tables())).count()
                as u64,
            n_bytes: self.n_bytes(),
            n_tombstones: tables().map(|reader| reader.table.tombstone_count()).sum(),
            n_expiry_entries: expiry.map(|reader| reader.table.metadata.item_count).sum(),
            n_l0_runs: self.n_l0_runs() as u64,
            n_compactions: self.n_compactions.load(Ordering::Relaxed),
            garbage_bytes,
        }
    }

    /// Estimates the garbage that flushing and compacting would free, by sampling entries at evenly
    /// spaced byte offsets. `is_in_memory` returns whether a memtable has a newer entry for a key.
    pub(in super::super) fn garbage(
        &self,
        is_in_memory: impl Fn(ColumnFamily, &[u8]) -> bool,
    ) -> Result<Garbage, StoreError> {
        let step = (self.n_bytes() / SAMPLES).max(1);
        let mut garbage = Garbage::default();
        for (cf, list) in ColumnFamily::ALL.into_iter().zip(self.pin()) {
            let newest_first: Vec<&TableReader> = list.tables().map(|table| &**table).collect();
            for (n_newer, table) in newest_first.iter().enumerate() {
                garbage
                    .add_tombstones(table.table.tombstone_count(), table.table.metadata.item_count);
                sample(&mut garbage, table, step, |key| {
                    let newer = &newest_first[..n_newer];
                    Ok(is_in_memory(cf, key) || is_dead(Lookup::new(cf, key), table, newer)?)
                })?;
            }
            garbage.blob_bytes += list.blob_bytes;
            // Other dead blobs are freed without a flush or a compaction.
            for table in list.blob_tables() {
                let is_shadowed =
                    |key: &[u8]| parse_blob_key(key).1.is_some_and(|key| is_in_memory(cf, key));
                // A failure marks the SST for the sweep, and must not keep other garbage in place.
                let _ = sample(&mut garbage, table, step, |key| Ok(is_shadowed(key)));
                let damage = table.damage.lock().clone();
                garbage.has_damaged_blob |=
                    matches!(damage, Some(Damage::At(key)) if is_shadowed(&key));
            }
        }
        Ok(garbage)
    }
}

/// Adds a table to the estimate, with one sample every `step` bytes.
fn sample(
    garbage: &mut Garbage,
    table: &TableReader,
    step: u64,
    is_dead: impl Fn(&[u8]) -> Result<bool, StoreError>,
) -> Result<(), StoreError> {
    let samples_before = |offset: u64| (offset + step / 2) / step;
    let mut offset = garbage.total_bytes;
    garbage.total_bytes += table.n_bytes();
    if samples_before(offset) == samples_before(garbage.total_bytes) {
        return Ok(());
    }
    for block in table.data_blocks()? {
        let end = offset + u64::from(block.size());
        let n_samples = samples_before(end) - samples_before(offset);
        offset = end;
        if n_samples > 0 && is_dead(block.end_key())? {
            garbage.dead_bytes += n_samples * step;
        }
    }
    Ok(())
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
