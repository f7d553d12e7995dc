//! Shell. Lookups and scans in sorted runs of SSTs.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;
use lsm_tree::Slice;

use super::row_cache::Lookup;
use super::table_reader::TableReader;
use crate::memtable::prefix;
use crate::merge::{Entry, Source};
use crate::packing::{blob_key, decompressed_bytes, referenced_blob, unpack};
use crate::{ColumnFamily, ReadMode, StoreError};

/// A prefetch does not decompress a larger value, which the row cache would not keep.
const MAX_PREFETCHED_VALUE_BYTES: u32 = 64 << 10;

/// SSTs that do not overlap, in key order, each with the [`prefix`] of its last key.
#[derive(Clone)]
pub(super) struct Run(pub(super) Vec<([u64; 2], Arc<TableReader>)>);

impl Run {
    /// Returns the SSTs whose last key is not below `key`.
    #[inline]
    fn starting_at(&self, key: &[u8]) -> impl Iterator<Item = &Arc<TableReader>> {
        let wanted = prefix(key);
        let first = self.0.partition_point(|(last, reader)| {
            last.cmp(&wanted).then_with(|| reader.keys().max()[..].cmp(key)).is_lt()
        });
        self.0[first..].iter().map(|(_, reader)| reader)
    }

    #[inline]
    pub(super) fn find(&self, key: &[u8]) -> Option<&Arc<TableReader>> {
        self.starting_at(key).next().filter(|reader| reader.keys().min()[..] <= *key)
    }

    /// The closure owns each SST's handle, because lsm-tree's iterator alone would not keep the
    /// file from being deleted.
    pub(super) fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Option<Source> {
        let [lowest, highest] = [from, to].map(|bound| match bound {
            Bound::Included(key) | Bound::Excluded(key) => Some(key),
            Bound::Unbounded => None,
        });
        let starts_in_range =
            |it: &&Arc<TableReader>| highest.is_none_or(|key| it.keys().min()[..] <= *key);
        let readers = self.starting_at(lowest.unwrap_or_default()).take_while(starts_in_range);
        let readers = Some(readers.cloned().collect::<Vec<_>>()).filter(|it| !it.is_empty())?;
        let range = (from.map(Slice::from), to.map(Slice::from));
        Some(Box::new(readers.into_iter().flat_map(move |reader| {
            reader.table.range(range.clone()).map(move |entry| -> Result<Entry, StoreError> {
                let entry = entry.map_err(|error| reader.error(&error))?;
                let value = (!entry.is_tombstone()).then(|| Bytes::from(entry.value));
                // lsm-tree has already copied a key that was stored with prefix compression.
                let key = Bytes::from(entry.key.user_key);
                Ok((if key.is_unique() { key } else { Bytes::copy_from_slice(&key) }, value))
            })
        })))
    }
}

pub(super) fn tables_of(runs: &[Run]) -> impl Iterator<Item = &Arc<TableReader>> {
    runs.iter().flat_map(|run| &run.0).map(|(_, reader)| reader)
}

/// Returns the newest stored value of a key, bypassing the row cache.
pub(super) fn newest(
    runs: &[Run],
    key: &[u8],
    mode: ReadMode,
) -> Result<Option<Bytes>, StoreError> {
    let lookup = Lookup::new(ColumnFamily::Records, key);
    let mut readers = runs.iter().filter_map(|run| run.find(key));
    Ok(readers.find_map(|reader| reader.get(lookup, mode).transpose()).transpose()?.flatten())
}

/// Turns the stored value of a record into the value itself.
#[inline]
pub(super) fn resolve(
    blobs: &[Run],
    key: &[u8],
    mut stored: Bytes,
    mode: ReadMode,
) -> Result<Bytes, StoreError> {
    if let Some(id) = referenced_blob(&stored) {
        let missing = || StoreError::Corrupt(format!("blob {id} is missing"));
        stored = newest(blobs, &blob_key(id, key), mode)?.ok_or_else(missing)?;
    }
    // Dozens of threads prefetch at once, and none of them needs the value.
    if matches!(mode, ReadMode::Hint | ReadMode::Prefetch)
        && decompressed_bytes(&stored) > MAX_PREFETCHED_VALUE_BYTES
    {
        return Err(StoreError::WouldBlock);
    }
    unpack(stored).map_err(|error| StoreError::Corrupt(error.to_string()))
}
