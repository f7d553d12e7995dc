//! Shell. Detects divergence between replicas. An audit entry names a part of the ring, and each
//! replica computes a checksum of that part when it applies the entry.

use std::ops::Bound::{Excluded, Included, Unbounded};

use engine::{Change, ColumnFamily, Engine, encode_changes};
use serde::{Deserialize, Serialize};
use store::StoreError;

/// Key in [`ColumnFamily::Meta`] that marks an audit entry. It is never stored in the tables. The
/// value holds the upper 64 bits of the first and the last point, big-endian.
pub(super) const AUDIT_KEY: &[u8] = b"audit";
/// The size of an audited part if records are spread evenly.
const PART_BYTES: u64 = 256 << 10;
/// The most that an audit reads, because commits are blocked during the scan.
const MAX_PART_BYTES: usize = 4 << 20;

/// The result of an audit on one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// The log index of the audit entry.
    pub(crate) index: u64,
    pub(crate) checksum: u32,
}

/// Encodes an audit of the part that starts at `next`, and advances `next` past that part. The
/// part's width depends on the size of the store, given in bytes.
pub(super) fn entry(next: &mut u64, n_bytes: u64) -> Vec<u8> {
    let last = next.saturating_add(u64::MAX / (n_bytes / PART_BYTES + 1));
    let first = std::mem::replace(next, last.wrapping_add(1));
    let (part, mut entry) = ([first, last].map(u64::to_be_bytes).concat(), Vec::new());
    encode_changes(&[Change::Put(ColumnFamily::Meta, AUDIT_KEY.into(), part.into())], &mut entry);
    entry
}

/// Computes the checksum of the part that an audit entry names.
pub(super) fn checksum(engine: &dyn Engine, part: &[u8]) -> Result<u32, StoreError> {
    let (first, last) = match part.as_chunks() {
        ([first, last], []) if first <= last => (first, u64::from_be_bytes(*last)),
        _ => return Err(StoreError::Corrupt("an audit entry has an invalid range".to_owned())),
    };
    let end = last.checked_add(1).map(u64::to_be_bytes);
    let end = end.as_ref().map_or(Unbounded, |end| Excluded(&end[..]));
    let (mut sum, mut n_bytes) = (crc32fast::Hasher::new(), 0);
    let scan = |table| engine.scan(table, Included(first), end);
    for found in scan(ColumnFamily::Headers).chain(scan(ColumnFamily::Records)) {
        let (key, value) = found?;
        sum.update(&key);
        sum.update(&value);
        n_bytes += key.len() + value.len();
        if n_bytes >= MAX_PART_BYTES {
            break;
        }
    }
    Ok(sum.finalize())
}
