//! Shell. The indexes that list the keys of small databases (ADR 38).
//!
//! Records are sorted by point, so those of all databases are interleaved. An index has a copy of
//! the header of each record in one database, in [`ColumnFamily::Meta`]. The commit that changes a
//! record also changes its entry.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};

use bytes::Bytes;
use engine::{Change, ColumnFamily, Engine, LazyValue, RawScan, Snapshot};
use parking_lot::{RwLock, RwLockReadGuard};
use ring::{DatabaseSet, Point, RingRange};

use super::{MAX_KEY_BYTES, RecordHeader, RecordKey, StoreError};

/// The key of the stored set of databases whose index is complete: a big-endian bit mask.
const COMPLETE_KEY: &[u8] = b"indexed databases";
/// An entry's key consists of this prefix, the database and the record key. Its value is the
/// header, which is empty if it could not be read.
const PREFIX: &[u8] = b"db/";
/// The engine's key limit leaves room for this much of a record key. Any rest precedes the header,
/// after one byte with its length.
const MAX_INLINE_KEY_BYTES: usize = size_of::<Point>() + MAX_KEY_BYTES - PREFIX.len() - 1;

/// Which databases have an index.
pub(super) struct DatabaseIndexes {
    engine: Arc<dyn Engine>,
    /// The indexes that commits update, which includes those being built.
    maintained: AtomicU16,
    /// The indexes that may be read. A reader holds the lock, so its index is not dropped.
    pub(super) complete: RwLock<DatabaseSet>,
}

impl DatabaseIndexes {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        let stored = engine.get(ColumnFamily::Meta, COMPLETE_KEY).ok().and_then(|bits| {
            bits.map_or(Some(0), |bits| bits[..].try_into().ok().map(u16::from_be_bytes))
        });
        // If the set is unreadable, no index can be used, but the next start may use any of them.
        let maintained = AtomicU16::new(stored.unwrap_or(u16::MAX));
        let complete = RwLock::new(DatabaseSet::from_bits(stored.unwrap_or(0)));
        Self { engine, maintained, complete }
    }

    #[inline]
    pub(super) fn maintained(&self) -> DatabaseSet {
        DatabaseSet::from_bits(self.maintained.load(Ordering::Acquire))
    }

    /// The caller must hold the commit lock.
    pub(super) fn set_maintained(&self, databases: DatabaseSet) {
        self.maintained.store(databases.bits(), Ordering::Release);
    }

    /// Returns the database of `key` if commits must update its index.
    #[inline]
    pub(super) fn maintained_for(&self, key: &RecordKey) -> Option<u8> {
        let maintained = Some(self.maintained()).filter(|set| !set.is_empty())?;
        key.database().filter(|database| maintained.contains(*database))
    }

    /// Iterates over the entries of `range` after the key `after`, if the database has an index.
    pub(super) fn scan(
        &self,
        database: u8,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> Option<IndexScan<'_>> {
        let guard = Some(self.complete.read()).filter(|set| set.contains(database))?;
        let entries = scan_entries(database, range, after, |from, to| {
            self.engine.scan_lazy(ColumnFamily::Meta, from, to)
        });
        Some(IndexScan { entries, _guard: Some(guard) })
    }

    /// Iterates over the raw entries that follow the entry `after`, in unmaintained indexes.
    pub(super) fn leftovers(
        &self,
        after: &Bytes,
    ) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> {
        let unused = DatabaseSet::from_bits(!self.maintained().bits());
        let scan = move |database| {
            let start = entry_key(database, &[]).max(after.clone());
            let end = entry_key(database + 1, &[]);
            let from = Bound::Excluded(&start[..]);
            (start < end).then(|| self.engine.scan(ColumnFamily::Meta, from, Bound::Excluded(&end)))
        };
        unused.iter().filter_map(scan).flatten()
    }
}

/// The keys in an index, with their headers if known. These lack the length of the value. A removed
/// entry has the header [`RecordHeader::REMOVED`], and may lack the end of its key.
pub(super) struct IndexScan<'a> {
    entries: RawScan<LazyValue>,
    _guard: Option<RwLockReadGuard<'a, DatabaseSet>>,
}

/// The databases whose index is complete in a snapshot. If that cannot be read, there are none.
pub(super) fn complete_in(snapshot: &dyn Snapshot) -> DatabaseSet {
    let only = Bound::Included(COMPLETE_KEY);
    let stored = snapshot.scan(ColumnFamily::Meta, only, only).next().and_then(|it| it.ok()?.1);
    let bits = stored.and_then(|bits| bits[..].try_into().ok());
    DatabaseSet::from_bits(bits.map_or(0, u16::from_be_bytes))
}

/// Like [`DatabaseIndexes::scan`], for an index that is [complete](complete_in) in a snapshot.
pub(super) fn scan_in(
    snapshot: &dyn Snapshot,
    database: u8,
    range: RingRange,
    after: Option<&RecordKey>,
) -> IndexScan<'static> {
    let entries = scan_entries(database, range, after, |from, to| {
        snapshot.scan_lazy(ColumnFamily::Meta, from, to)
    });
    IndexScan { entries, _guard: None }
}

fn scan_entries(
    database: u8,
    range: RingRange,
    after: Option<&RecordKey>,
    scan: impl FnOnce(Bound<&[u8]>, Bound<&[u8]>) -> RawScan<LazyValue>,
) -> RawScan<LazyValue> {
    let end = match range.last().next() {
        Some(end) => entry_key(database, &end.to_be_bytes()),
        None => entry_key(database + 1, &[]),
    };
    let start = entry_key(database, &range.start().to_be_bytes());
    let after = after.map(|key| entry_key(database, split(key).0)).filter(|key| *key >= start);
    if after.as_ref().is_some_and(|after| *after >= end) {
        return Box::new(std::iter::empty());
    }
    let from = after.as_deref().map_or(Bound::Included(&start[..]), Bound::Excluded);
    scan(from, Bound::Excluded(&end))
}

impl Iterator for IndexScan<'_> {
    type Item = Result<(RecordKey, Option<RecordHeader>), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let invalid = || StoreError::Corrupt("invalid entry in the index of a database".into());
        Some(self.entries.next()?.and_then(|(key, value)| {
            let entry = match value {
                Some(value) => decode(&key, &value.load()?),
                None => record_key(&key, &[]).map(|key| (key, Some(RecordHeader::REMOVED))),
            };
            entry.ok_or_else(invalid)
        }))
    }
}

/// The change that stores which indexes are complete.
pub(super) fn put_complete(databases: DatabaseSet) -> Change {
    let bits = Bytes::copy_from_slice(&databases.bits().to_be_bytes());
    Change::Put(ColumnFamily::Meta, COMPLETE_KEY.into(), bits)
}

/// The change that writes a record's entry.
pub(super) fn put_entry(database: u8, key: &RecordKey, header: Option<RecordHeader>) -> Change {
    let (inline, rest) = split(key);
    let header = header.map(RecordHeader::encode).unwrap_or_default();
    let value = [&[rest.len() as u8][..], rest, &header[..]].concat();
    Change::Put(ColumnFamily::Meta, entry_key(database, inline), value.into())
}

/// The change that removes a record's entry.
pub(super) fn remove_entry(database: u8, key: &RecordKey) -> Change {
    Change::Remove(ColumnFamily::Meta, entry_key(database, split(key).0))
}

fn split(key: &RecordKey) -> (&[u8], &[u8]) {
    let key = &key.as_bytes()[..];
    key.split_at(key.len().min(MAX_INLINE_KEY_BYTES))
}

fn entry_key(database: u8, suffix: &[u8]) -> Bytes {
    [PREFIX, &[database], suffix].concat().into()
}

fn decode(key: &[u8], value: &[u8]) -> Option<(RecordKey, Option<RecordHeader>)> {
    let (n_rest_bytes, value) = value.split_first()?;
    let (rest, header) = value.split_at_checked(usize::from(*n_rest_bytes))?;
    Some((record_key(key, rest)?, RecordHeader::decode(header).ok()))
}

fn record_key(entry_key: &[u8], rest: &[u8]) -> Option<RecordKey> {
    RecordKey::from_raw([entry_key.get(PREFIX.len() + 1..)?, rest].concat().into())
}
