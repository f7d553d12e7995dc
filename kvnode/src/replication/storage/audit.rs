//! Shell. Whether copies have the same records. An entry of the log names a part of the ring, and
//! each copy takes the checksum of that part when it applies the entry.

use std::ops::Bound::{Excluded, Included, Unbounded};

use engine::{Change, Engine, Table, encode_changes};
use serde::{Deserialize, Serialize};
use store::StoreError;

/// In [`Table::Meta`], in entries alone. The value is the upper halves of the first and the last
/// point, big-endian.
pub(super) const AUDIT_KEY: &[u8] = b"audit";
/// What a part holds where records are spread evenly, and the most that is read of one: commits
/// wait meanwhile.
const PART_BYTES: u64 = 256 << 10;
const MAX_PART_BYTES: usize = 4 << 20;

/// What a copy has found.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Digest {
    /// That of the entry.
    pub(crate) index: u64,
    pub(crate) checksum: u32,
}

/// The entry for the part from `next` on, of a store of so many bytes. Moves `next` behind it.
pub(super) fn entry(next: &mut u64, n_bytes: u64) -> Vec<u8> {
    let last = next.saturating_add(u64::MAX / (n_bytes / PART_BYTES + 1));
    let first = std::mem::replace(next, last.wrapping_add(1));
    let (part, mut entry) = ([first, last].map(u64::to_be_bytes).concat(), Vec::new());
    encode_changes(&[Change::Put(Table::Meta, AUDIT_KEY.into(), part.into())], &mut entry);
    entry
}

/// Of the part that an entry names.
pub(super) fn checksum(engine: &dyn Engine, part: &[u8]) -> Result<u32, StoreError> {
    let (first, last) = match part.as_chunks() {
        ([first, last], []) if first <= last => (first, u64::from_be_bytes(*last)),
        _ => return Err(StoreError::Corrupt("an audit names no part of the ring".to_owned())),
    };
    let end = last.checked_add(1).map(u64::to_be_bytes);
    let end = end.as_ref().map_or(Unbounded, |end| Excluded(&end[..]));
    let (mut sum, mut n_bytes) = (crc32fast::Hasher::new(), 0);
    let scan = |table| engine.scan(table, Included(first), end);
    for found in scan(Table::Heads).chain(scan(Table::Records)) {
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
