//! Shell. Applies the records of a handoff. Each piece is compared and written while nobody else
//! commits, so a newer write is never undone.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::thread;

use bytes::Bytes;
use engine::{Change, Table};
use planted::Bug;

use super::meta::note_key;
use super::record::RecordHead;
use super::records::Records;
use super::{Op, RecordKey, Store, StoreError};

/// Records changed by one commit; other writers wait that long. After each one whoever else wants
/// the processor may have it.
const MAX_CHANGED: usize = 64;

/// What applying records has done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// Values on keys that had none, less values that became tombstones.
    pub n_new_keys: i64,
    /// Bytes of the keys and values among those that were newer than what was there.
    pub n_newer_bytes: u64,
    /// The highest version among all given.
    pub max_version: u64,
}

impl Store {
    /// Puts each encoded record, tombstones included, that is newer than what is there; nothing
    /// where one of them is damaged. On disk after the next [`Store::sync`]. Each of its commits
    /// holds a note as well, its name and what it says: asked for with what is done so far, and
    /// whether that is all.
    pub fn apply_noting(
        &self,
        records: &[(RecordKey, Bytes)],
        mut note: impl FnMut(&Applied, bool) -> Option<(Bytes, Bytes)>,
    ) -> Result<Applied, StoreError> {
        let mut applied = Applied::default();
        for (_, record) in records {
            applied.max_version = applied.max_version.max(RecordHead::decode(record)?.version);
        }
        let mut rest = records;
        loop {
            let (piece, later) = rest.split_at(rest.len().min(MAX_CHANGED));
            self.change(|there| {
                let mut changes = newer(there, piece, &mut applied)?;
                if let Some((name, text)) = note(&applied, later.is_empty()) {
                    changes.push(Change::Put(Table::Meta, note_key(&name), text));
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

/// The changes that put what of these records is newer than what is there.
fn newer(
    there: &Records,
    records: &[(RecordKey, Bytes)],
    applied: &mut Applied,
) -> Result<Vec<Change>, StoreError> {
    let mut newest = heads(there, records)?;
    let mut puts = Vec::with_capacity(records.len());
    for (key, record) in records {
        let head = RecordHead::decode(record)?;
        let earlier = newest.get(key);
        let keeps = earlier.is_some_and(|earlier| earlier.version >= head.version);
        if keeps && !planted::is(Bug::DeltaNewestByArrival) {
            continue;
        }
        let had_value = earlier.is_some_and(|earlier| !earlier.is_tombstone);
        applied.n_new_keys += i64::from(!head.is_tombstone) - i64::from(had_value);
        if !head.is_tombstone {
            applied.n_newer_bytes += (key.key().len() + record.len() - head.len()) as u64;
        }
        newest.insert(key.clone(), head);
        puts.push(Op::Put(key.clone(), record.clone()));
    }
    Ok(there.changes(&puts))
}

/// The heads of what is there of these records. Where they come in the order of their keys, as
/// those of a scan do, that is found by one look at all that lies between them, which is next to
/// nothing in ranges that are new here.
fn heads(
    there: &Records,
    records: &[(RecordKey, Bytes)],
) -> Result<BTreeMap<RecordKey, RecordHead>, StoreError> {
    if let [(first, _), .., (last, _)] = records
        && records.is_sorted_by_key(|(key, _)| key)
    {
        let ends = [first, last].map(|key| Bound::Included(&key.as_bytes()[..]));
        let found = there.scan(ends[0], ends[1]).take(records.len() + 1).map(|entry| {
            let (key, record) = entry?;
            let key = RecordKey::from_raw(key);
            Ok(key.and_then(|key| head(&key, &record).map(|head| (key, head))))
        });
        let found = found.collect::<Result<Vec<_>, StoreError>>()?;
        if found.len() <= records.len() {
            return Ok(found.into_iter().flatten().collect());
        }
    }
    let mut heads = BTreeMap::new();
    for (key, _) in records {
        let found = there.get(key.as_bytes())?.and_then(|record| head(key, &record));
        heads.extend(found.map(|head| (key.clone(), head)));
    }
    Ok(heads)
}

/// A damaged record counts as nothing.
fn head(key: &RecordKey, record: &[u8]) -> Option<RecordHead> {
    RecordHead::decode(record)
        .inspect_err(|error| tracing::warn!(?key, %error, "a damaged record is replaced"))
        .ok()
}
