//! Shell. Applies the records received in a handoff. Each chunk is compared and written under the
//! commit lock, so a newer write is never overwritten.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::thread;

use bytes::Bytes;
use engine::{Change, ColumnFamily};
use planted::Bug;

use super::meta::note_key;
use super::record::RecordHeader;
use super::records::Records;
use super::{Op, ReadMode, RecordKey, Store, StoreError};

/// Maximum number of records per commit, which limits how long other writers wait. The thread
/// yields after each commit.
const MAX_RECORDS_PER_COMMIT: usize = 64;
/// The same in a replicated shard, where each commit waits for a quorum. With small commits, the
/// target would fall behind a busy source, and writes would wait for its backlog during the freeze.
const MAX_RECORDS_PER_REPLICATED_COMMIT: usize = 1_024;

/// Statistics of applying handoff records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyStats {
    /// Net change in the number of keys that have a value. Hidden records do not count.
    pub n_new_keys: i64,
    /// Total key and value bytes of the records that were newer than the stored ones.
    pub n_newer_bytes: u64,
    /// The highest version among all records, applied or not.
    pub max_version: u64,
}

impl Store {
    /// Writes each encoded record or tombstone that is newer than the stored one. Fails without
    /// writing anything if a record is corrupt. The writes are durable after [`Store::sync`].
    ///
    /// Before each commit, `note` is called with the statistics so far and whether this is the last
    /// commit. It may return the name and value of a note (the handoff's own metadata) to store
    /// atomically with the records.
    pub fn apply_with_note(
        &self,
        records: &[(RecordKey, Bytes)],
        mut note: impl FnMut(&ApplyStats, bool) -> Option<(Bytes, Bytes)>,
    ) -> Result<ApplyStats, StoreError> {
        let mut applied = ApplyStats::default();
        for (_, record) in records {
            applied.max_version = applied.max_version.max(RecordHeader::decode(record)?.version);
        }
        let max_records = match self.lease() {
            Some(_) => MAX_RECORDS_PER_REPLICATED_COMMIT,
            None => MAX_RECORDS_PER_COMMIT,
        };
        let mut rest = records;
        loop {
            let (chunk, later) = rest.split_at(rest.len().min(max_records));
            self.commit_with(|stored| {
                let mut changes = changes_for_newer(stored, chunk, &mut applied)?;
                if let Some((name, text)) = note(&applied, later.is_empty()) {
                    changes.push(Change::Put(ColumnFamily::Meta, note_key(&name), text));
                }
                Ok(changes)
            })?;
            thread::yield_now();
            if later.is_empty() {
                return Ok(applied);
            }
            rest = later;
        }
    }
}

/// Returns the changes that write the records that are newer than the stored ones.
fn changes_for_newer(
    stored: &Records,
    records: &[(RecordKey, Bytes)],
    applied: &mut ApplyStats,
) -> Result<Vec<Change>, StoreError> {
    let mut newest = headers(stored, records)?;
    let mut puts = Vec::with_capacity(records.len());
    for (key, record) in records {
        let header = RecordHeader::decode(record)?;
        let earlier = newest.get(key);
        let is_stale = earlier.is_some_and(|earlier| earlier.version >= header.version);
        // `planted::is` injects a bug to test the tests. It is always false in a release.
        if is_stale && !planted::is(Bug::DeltaNewestByArrival) {
            continue;
        }
        let had_value = earlier.is_some_and(|earlier| !earlier.is_tombstone);
        if key.as_page().is_none() && key.as_transaction_record().is_none() {
            applied.n_new_keys += i64::from(!header.is_tombstone) - i64::from(had_value);
        }
        if !header.is_tombstone {
            applied.n_newer_bytes += (key.key().len() + header.value_bytes) as u64;
        }
        newest.insert(key.clone(), header);
        puts.push(Op::Put(key.clone(), record.clone()));
    }
    Ok(stored.changes(&puts))
}

/// Reads the stored headers for the keys of `records`. If the keys are sorted, as in a scan, it
/// first tries a single range scan, which is nearly free in a range that this shard is receiving.
fn headers(
    stored: &Records,
    records: &[(RecordKey, Bytes)],
) -> Result<BTreeMap<RecordKey, RecordHeader>, StoreError> {
    if let [(first, _), .., (last, _)] = records
        && records.is_sorted_by_key(|(key, _)| key)
    {
        let ends = [first, last].map(|key| Bound::Included(&key.as_bytes()[..]));
        let found = stored.scan(ends[0], ends[1]).take(records.len() + 1).map(|entry| {
            let (key, record) = entry?;
            let header = record.map(|record| record.header()).transpose();
            Ok(unless_corrupt(&key, header)?.map(|header| (key, header)))
        });
        let found = found.collect::<Result<Vec<_>, StoreError>>()?;
        if found.len() <= records.len() {
            return Ok(found.into_iter().flatten().collect());
        }
    }
    let mut headers = BTreeMap::new();
    for (key, _) in records {
        let found = unless_corrupt(key, stored.header(key.as_bytes(), ReadMode::Blocking))?;
        headers.extend(found.map(|header| (key.clone(), header)));
    }
    Ok(headers)
}

/// Treats a corrupt record as absent. An unreadable one may be intact and newer, so it is an error.
fn unless_corrupt(
    key: &RecordKey,
    header: Result<Option<RecordHeader>, StoreError>,
) -> Result<Option<RecordHeader>, StoreError> {
    if let Err(error @ StoreError::Corrupt(_)) = &header {
        tracing::warn!(?key, %error, "replacing a corrupt record");
        return Ok(None);
    }
    header
}
