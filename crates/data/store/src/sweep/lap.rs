//! Shell. Removes a large backlog of expired keys by scanning all records in ring order.
//!
//! A lap that starts at time T sees every record that is due by then, unless it is written later.
//! Once those are gone, the index entries up to T are stale, and are dropped without any lookup.
//! The exception is a slice of the ring in which a due key remains, a read has failed, or an entry
//! up to T has been added since. Its entries are left to the sweeper.

use bytes::Bytes;
use engine::{Change, ColumnFamily};
use ring::{Point, RingRange};

use super::{SweepCost, before, decode_entry, time_of};
use crate::{Kind, LazyRecord, ReadMode, RecordKey, Slice, Store, StoreError};

/// A step ends after this many records, including removed ones, or this many bytes.
const MAX_STEP_RECORDS: usize = 4_096;
const MAX_STEP_BYTES: u64 = 1 << 20;
/// The number of index entries that one commit drops at most, unless they are long.
const MAX_DROPPED_ENTRIES: usize = 512;

pub(super) struct Lap {
    started_ms: u64,
    /// The index has no entry before this time, apart from late ones.
    first_ms: u64,
    phase: Phase,
    /// The keys that the last step has returned.
    returned: Vec<RecordKey>,
    /// The earliest entry that has been kept.
    first_kept_ms: u64,
    /// The factor by which the records are smaller on disk.
    compression: f64,
}

enum Phase {
    /// Scans the records that follow this key.
    Scanning(Option<RecordKey>),
    /// Drops the index entries that follow this position.
    Dropping(Bytes),
}

impl Lap {
    pub(super) fn start(store: &Store, first_ms: u64, now_ms: u64) -> Result<Self, StoreError> {
        store.with_commit_lock(|late| late.start_lap(now_ms))?;
        let tables = store.table_statistics();
        let compression =
            tables.uncompressed_scanned_bytes as f64 / tables.scanned_bytes.max(1) as f64;
        Ok(Self {
            started_ms: now_ms,
            first_ms,
            phase: Phase::Scanning(None),
            returned: Vec::new(),
            first_kept_ms: now_ms.saturating_add(1),
            compression: compression.max(1.0),
        })
    }

    /// The time before which a finished lap has left no entry, apart from late ones.
    pub(super) const fn first_kept_ms(&self) -> u64 {
        self.first_kept_ms
    }

    /// Takes a step, and returns up to `limit` keys that are due. Returns `None` at the end.
    pub(super) fn next(
        &mut self,
        store: &Store,
        now_ms: u64,
        limit: usize,
        cost: &mut SweepCost,
    ) -> Option<Vec<RecordKey>> {
        for key in self.returned.drain(..) {
            if is_due(store, &key, self.started_ms) {
                store.records.late_entries.keep_slice_of(key.point());
            }
        }
        match &mut self.phase {
            Phase::Scanning(after) => {
                let due_ms = now_ms.max(self.started_ms);
                let mut n_bytes = 0;
                let scanned = scan(store, after, due_ms, limit, &mut self.returned, &mut n_bytes);
                cost.n_scanned_bytes += (n_bytes as f64 / self.compression) as u64;
                if let Err(error) = scanned {
                    error.log_or_exit("cannot scan for expired records");
                    let point = after.as_ref().map_or(Point::MIN, RecordKey::point);
                    store.records.late_entries.keep_slice_of(point);
                    *after = Slice::of(point).end().map(|end| RecordKey::with_point(end, &[]));
                }
                if after.is_none() {
                    self.phase = Phase::Dropping(before(self.first_ms));
                }
                Some(self.returned.clone())
            }
            Phase::Dropping(after) => {
                let after = after.clone();
                let last = self.drop_entries(store, &after).unwrap_or_else(|error| {
                    error.log_or_exit("cannot drop expiry entries");
                    self.first_kept_ms = self.first_kept_ms.min(time_of(&after));
                    None
                });
                self.phase = Phase::Dropping(last?);
                Some(Vec::new())
            }
        }
    }

    /// Drops the next index entries. Returns the last one that it has passed, if any.
    fn drop_entries(&mut self, store: &Store, after: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let mut last = None;
        let mut entries = Vec::new();
        let mut n_bytes = 0;
        for entry in store.index_entries(after, self.started_ms).take(MAX_STEP_RECORDS) {
            let (entry_key, rest) = entry?;
            n_bytes += entry_key.len() as u64;
            let point =
                rest.map(|rest| decode_entry(&entry_key, &rest).map(|(_, key)| key.point()));
            entries.extend(point.map(|point| (entry_key.clone(), point)));
            last = Some(entry_key);
            if entries.len() == MAX_DROPPED_ENTRIES || n_bytes >= MAX_STEP_BYTES {
                break;
            }
        }
        store.commit_with(|records| {
            let mut stale = Vec::new();
            for (entry_key, point) in entries {
                if point.is_some_and(|point| records.late_entries.is_kept(point)) {
                    self.first_kept_ms = self.first_kept_ms.min(time_of(&entry_key));
                } else {
                    stale.push(Change::Remove(ColumnFamily::Expiry, entry_key));
                }
            }
            Ok(stale)
        })?;
        Ok(last)
    }
}

/// Adds the due keys after `after` to `keys`, and advances it. It is `None` at the end of the ring.
fn scan(
    store: &Store,
    after: &mut Option<RecordKey>,
    due_ms: u64,
    limit: usize,
    keys: &mut Vec<RecordKey>,
    n_scanned_bytes: &mut u64,
) -> Result<(), StoreError> {
    for (n_records, entry) in (1..).zip(store.scan_raw(RingRange::FULL, after.as_ref())) {
        let (key, record) = entry?;
        let n_bytes = key.as_bytes().len() + record.as_ref().map_or(0, LazyRecord::scanned_bytes);
        *n_scanned_bytes += n_bytes as u64;
        let is_selected = match record.map(|record| record.header()) {
            None | Some(Err(StoreError::Corrupt(_))) => false,
            Some(Ok(header)) if header.kind != Kind::ExpiringHash => {
                header.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= due_ms)
            }
            Some(_) => is_due(store, &key, due_ms),
        };
        keys.extend(is_selected.then(|| key.clone()));
        *after = Some(key);
        if keys.len() >= limit
            || n_records == MAX_STEP_RECORDS
            || *n_scanned_bytes >= MAX_STEP_BYTES
        {
            return Ok(());
        }
    }
    *after = None;
    Ok(())
}

/// Whether a record or one of its fields expires by this time. An unreadable one may.
fn is_due(store: &Store, key: &RecordKey, due_ms: u64) -> bool {
    let times = store.expiry_times(key, ReadMode::Blocking);
    times.map_or(true, |times| times.into_iter().flatten().any(|time| time <= due_ms))
}
