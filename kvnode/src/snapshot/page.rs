//! Pure. Reads one page of a snapshot, and encodes it as a fragment of an RDB file.
//!
//! The intents of a RENAME across shards are left out. The source keeps its record until the target
//! has committed, so snapshots of one instant have the value under one or both names.

use bytes::Bytes;
use rdb::Fragment;
use resp::redis::{DATABASES, SCRIPT_DATABASE};
use ring::{Point, RingRange};
use store::{Kind, Record, RecordKey, Snapshot, StoreError};

/// A page ends at the first new point after it has reached this size.
const MAX_PAGE_BYTES: usize = 1 << 20;
/// Limits the work for a page when most records are deleted or expired.
const MAX_SCANNED_BYTES: usize = 16 << 20;
/// The cost of visiting a key, in addition to the size of the key and its value.
const KEY_OVERHEAD_BYTES: usize = 128;
/// Extra capacity, so that a small last record does not make the buffer grow.
const SPARE_BYTES: usize = 16 << 10;

/// Consecutive live records of a snapshot. It may be empty even if more pages follow.
#[derive(Debug)]
pub(crate) struct Page {
    /// The records and scripts, encoded as a [`Fragment`].
    pub(crate) fragment: Bytes,
    /// The number of records, not counting scripts.
    pub(crate) n_keys: u64,
    /// Where the next page starts, or `None` if this is the last one.
    pub(crate) next: Option<Point>,
}

/// Reads the first page of the records in `ranges` that are live at `now_ms`, from the point `from`
/// up to but excluding `to`. The ranges must be sorted and disjoint. Blocks on disk reads.
///
/// Fails if the snapshot has been revoked, or if any record is corrupt or unreadable.
pub(crate) fn read_page(
    snapshot: &Snapshot,
    ranges: &[RingRange],
    from: Point,
    to: Option<Point>,
    now_ms: u64,
) -> Result<Page, StoreError> {
    snapshot.check()?;
    let last = to.map_or(Some(Point::MAX), Point::previous);
    let wanted = last.and_then(|last| RingRange::new(from, last));
    let ranges = ranges.iter().filter_map(|range| range.intersection(&wanted?));
    let mut fragment = Fragment::with_capacity(MAX_PAGE_BYTES + SPARE_BYTES);
    let (mut n_keys, mut scanned_bytes, mut previous) = (0, 0, None);
    for entry in ranges.flat_map(|range| snapshot.scan(range)) {
        let (key, record) = entry?;
        let point = Some(key.point());
        let is_full = fragment.len() >= MAX_PAGE_BYTES || scanned_bytes >= MAX_SCANNED_BYTES;
        if is_full && point != previous {
            return Ok(Page { fragment: fragment.into_bytes(), n_keys, next: point });
        }
        previous = point;
        scanned_bytes += KEY_OVERHEAD_BYTES + key.key().len();
        let Some(Record { value: Some(value), expiry_ms, kind, .. }) = record else { continue };
        scanned_bytes += value.len();
        if expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms) {
            continue;
        }
        match key.database().ok_or_else(|| corrupt(&key, "the key does not match its point"))? {
            database @ ..DATABASES => {
                put_record(&mut fragment, database.into(), &key, expiry_ms, kind, &value)?;
                n_keys += 1;
            }
            SCRIPT_DATABASE => fragment.put_script(&value),
            // The other databases hold this cluster's own state, such as the intents of renames.
            _ => {}
        }
    }
    Ok(Page { fragment: fragment.into_bytes(), n_keys, next: None })
}

fn put_record(
    fragment: &mut Fragment,
    database: u32,
    key: &RecordKey,
    expiry_ms: Option<u64>,
    kind: Kind,
    value: &[u8],
) -> Result<(), StoreError> {
    match kind {
        Kind::String => fragment.put_string(database, key.key(), expiry_ms, value),
        Kind::Hash => {
            let (n_fields, fields) =
                commands::hash_fields(value).ok_or_else(|| corrupt(key, "the hash is invalid"))?;
            fragment.put_hash(database, key.key(), expiry_ms, n_fields, fields);
        }
        _ => return Err(corrupt(key, "snapshots support only strings and small hashes")),
    }
    Ok(())
}

fn corrupt(key: &RecordKey, detail: &str) -> StoreError {
    StoreError::Corrupt(format!("{key:?}: {detail}"))
}

#[cfg(test)]
mod tests;
