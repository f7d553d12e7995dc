//! Shell. Deletes tombstones, and the records of ranges that have been handed off. Each chunk is
//! checked and deleted under the commit lock, so a newer write is never lost.

use std::thread;

use engine::{Change, ColumnFamily};
use handoff::TrimKind;
use ring::{RangeSet, RingRange};

use super::record::RecordHeader;
use super::sweep::index_entry;
use super::{Op, RecordKey, Store, StoreError};

/// Maximum number of entries scanned per commit, whether or not they are deleted.
const MAX_SCANNED: usize = 256;
/// Maximum number of deletions per commit, which limits how long other writers wait. The thread
/// yields after each commit.
const MAX_DELETED: u64 = 64;

/// The progress of a range deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrimProgress {
    /// The number of records deleted.
    pub n_records: u64,
    /// Whether nothing is left to delete.
    pub is_finished: bool,
}

impl Store {
    /// Deletes the records in `ranges` whose version is at most `max_version`, in small commits.
    /// The callback receives the progress after each commit; it may block, and cancels the deletion
    /// by returning `false`. The deletions are durable after [`Store::sync`].
    pub fn delete_ranges(
        &self,
        ranges: &RangeSet,
        max_version: u64,
        kind: TrimKind,
        mut should_continue: impl FnMut(&TrimProgress) -> bool,
    ) -> Result<TrimProgress, StoreError> {
        // A corrupt record is unreadable anyway, so it is deleted with the rest of its range.
        let is_deletable = |header: Option<RecordHeader>| match header {
            Some(header) => {
                header.version <= max_version && (kind == TrimKind::Records || header.is_tombstone)
            }
            None => kind == TrimKind::Records,
        };
        let mut trimmed = TrimProgress::default();
        for range in ranges.iter() {
            let mut after = None;
            loop {
                trimmed.n_records += self.delete_next(range, &mut after, is_deletable)?;
                thread::yield_now();
                if !should_continue(&trimmed) {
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

    /// Deletes the next chunk of records and their index entries, and returns the record count.
    /// Advances the cursor `after`, which becomes `None` at the end of the range.
    fn delete_next(
        &self,
        range: RingRange,
        after: &mut Option<RecordKey>,
        is_deletable: impl Fn(Option<RecordHeader>) -> bool,
    ) -> Result<u64, StoreError> {
        let mut n_deleted = 0;
        self.commit_with(|records| {
            let mut changes = Vec::new();
            for (n_seen, entry) in self.scan_headers(range, after.take().as_ref()).enumerate() {
                let (key, header) = entry?;
                let header = match header {
                    Err(error @ StoreError::Corrupt(_)) => {
                        tracing::warn!(?key, %error, "found a corrupt record");
                        None
                    }
                    header => Some(header?),
                };
                if is_deletable(header) {
                    if let Some(expiry_ms) = header.and_then(|header| header.expiry_ms) {
                        changes.push(Change::Remove(
                            ColumnFamily::Expiry,
                            index_entry(expiry_ms, &key).0,
                        ));
                    }
                    changes.extend(records.changes([&Op::Remove(key.clone())]));
                    n_deleted += 1;
                }
                if n_deleted == MAX_DELETED || n_seen + 1 == MAX_SCANNED {
                    *after = Some(key);
                    break;
                }
            }
            Ok(changes)
        })?;
        Ok(n_deleted)
    }
}
