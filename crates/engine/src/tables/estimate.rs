//! Shell. Estimates the garbage in tables from a sample of their bytes.
//!
//! lsm-tree counts tombstones, but not the bytes that they or newer values make obsolete.

use lsm_tree::AbstractTree as _;

use super::blocks::data_blocks;
use super::{NEWEST, Tables};
use crate::garbage::Garbage;
use crate::row_cache::Lookup;
use crate::table_list::read_error;
use crate::{ColumnFamily, StoreError};

/// Number of samples across all trees. The standard error is below 5 percentage points.
const SAMPLES: u64 = 128;

impl Tables {
    /// Estimates the garbage by sampling entries at evenly spaced byte offsets. `is_in_memory`
    /// returns whether a memtable has a newer entry for a key.
    pub(in super::super) fn garbage(
        &self,
        is_in_memory: impl Fn(ColumnFamily, &[u8]) -> bool,
    ) -> Result<Garbage, StoreError> {
        let step = (self.n_bytes() / SAMPLES).max(1);
        let samples_before = |offset: u64| (offset + step / 2) / step;
        let mut garbage = Garbage::default();
        for (cf, tree) in ColumnFamily::ALL.into_iter().zip(&self.trees) {
            let version = tree.lsm.current_version();
            let newest_first: Vec<_> = version.iter_tables().collect();
            for (n_newer, table) in newest_first.iter().enumerate() {
                let mut offset = garbage.total_bytes;
                garbage.total_bytes += table.metadata.file_size;
                if samples_before(offset) == samples_before(garbage.total_bytes) {
                    continue;
                }
                for block in data_blocks(table).map_err(|error| read_error(table, &error))? {
                    let end = offset + u64::from(block.size());
                    let n_samples = samples_before(end) - samples_before(offset);
                    offset = end;
                    let key = &block.end_key()[..];
                    if n_samples > 0
                        && (is_in_memory(cf, key)
                            || is_dead(Lookup::new(cf, key), table, &newest_first[..n_newer])?)
                    {
                        garbage.dead_bytes += n_samples * step;
                    }
                }
            }
        }
        Ok(garbage)
    }
}

/// Whether the table's entry for a key is a tombstone, or one of the newer tables has the key.
fn is_dead(
    lookup: Lookup<'_>,
    table: &lsm_tree::Table,
    newer: &[&lsm_tree::Table],
) -> Result<bool, StoreError> {
    let get = |table: &lsm_tree::Table| {
        table.get(lookup.key, NEWEST, lookup.hash).map_err(|error| read_error(table, &error))
    };
    for newer in newer.iter().filter(|newer| newer.metadata.key_range.contains_key(lookup.key)) {
        if get(newer)?.is_some() {
            return Ok(true);
        }
    }
    Ok(table.tombstone_count() > 0 && get(table)?.is_some_and(|entry| entry.is_tombstone()))
}
