//! Shell. Deletes the records of ranges that were given away, and tombstones. Each piece is looked
//! at and deleted while nobody else commits, so no newer write is lost.

use std::thread;

use engine::{Change, Table};
use handoff::TrimKind;
use ring::{RangeSet, RingRange};

use super::record::RecordHead;
use super::sweep::index_entry;
use super::{Op, RecordKey, Store, StoreError};

/// Entries looked at by one commit, whether they are to be changed or not.
const MAX_SEEN: usize = 256;
/// Records deleted by one commit; other writers wait that long. After each one whoever else wants
/// the processor may have it.
const MAX_DELETED: u64 = 64;

/// What a deletion has done so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Trimmed {
    /// Records deleted.
    pub n_records: u64,
    /// Whether nothing is left to delete.
    pub is_finished: bool,
}

impl Store {
    /// Deletes records of the ranges whose version is at most `max_version`, in small commits.
    /// After each piece `goes_on` is told what was done so far; it may wait, and stops the work by
    /// `false`. On disk after the next [`Store::sync`].
    pub fn delete_ranges(
        &self,
        ranges: &RangeSet,
        max_version: u64,
        kind: TrimKind,
        mut goes_on: impl FnMut(&Trimmed) -> bool,
    ) -> Result<Trimmed, StoreError> {
        // A damaged record goes with everything else, as nobody can read it here any more.
        let is_deletable = |key: &RecordKey, record: &[u8]| match RecordHead::decode(record) {
            Ok(head) => {
                head.version <= max_version && (kind == TrimKind::Records || head.is_tombstone)
            }
            Err(error) => {
                tracing::warn!(?key, %error, "a damaged record");
                kind == TrimKind::Records
            }
        };
        let mut trimmed = Trimmed::default();
        for range in ranges.iter() {
            let mut after = None;
            loop {
                trimmed.n_records += self.delete_next(range, &mut after, is_deletable)?;
                thread::yield_now();
                if !goes_on(&trimmed) {
                    return Ok(trimmed);
                }
                if after.is_none() {
                    break;
                }
            }
        }
        trimmed.is_finished = true;
        Ok(trimmed)
    }

    /// Deletes what is to be deleted of the next records, with their index entries; how many. Then
    /// `after` is where to go on, and `None` at the end of the range.
    fn delete_next(
        &self,
        range: RingRange,
        after: &mut Option<RecordKey>,
        is_deletable: impl Fn(&RecordKey, &[u8]) -> bool,
    ) -> Result<u64, StoreError> {
        let mut n_deleted = 0;
        self.change(|records| {
            let mut changes = Vec::new();
            for (n_seen, entry) in self.scan(range, after.take().as_ref()).enumerate() {
                let (key, record) = entry?;
                if is_deletable(&key, &record) {
                    let head = RecordHead::decode(&record).ok();
                    if let Some(expiry_ms) = head.and_then(|head| head.expiry_ms) {
                        changes.push(Change::Remove(Table::Expiry, index_entry(expiry_ms, &key).0));
                    }
                    changes.extend(records.changes([&Op::Remove(key.clone())]));
                    n_deleted += 1;
                }
                if n_deleted == MAX_DELETED || n_seen + 1 == MAX_SEEN {
                    *after = Some(key);
                    break;
                }
            }
            Ok(changes)
        })?;
        Ok(n_deleted)
    }
}
