//! Shell. A point-in-time snapshot of the store's records, from which backups are read.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::iter::{self, Peekable};
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use engine::{ColumnFamily, LazyValue, RawScan, StoreError};
use ring::{DatabaseSet, Point, RingRange};

use super::database_index::{complete_in, scan_in};
use super::record::{Record, RecordKey, key_range};
use super::records::{ScannedHeader, decode, join};
use super::{Flushes, MetaKey, RecordHeader};

/// A read-only view of the records that were committed when it was taken, without flushed ones.
///
/// It blocks neither writes nor shutdown. Instead it is revoked if the volume gets short of space
/// or the engine is closed. Drop it on a thread that may block, because that can delete many files.
pub struct Snapshot {
    engine: Box<dyn engine::Snapshot>,
    /// Read on first use, because taking a snapshot must not wait for the disk.
    flushes: OnceLock<Arc<Flushes>>,
    overlay: OnceLock<BTreeMap<RecordKey, Option<Record>>>,
    indexed: OnceLock<DatabaseSet>,
}

/// A key and its record, or `None` if the record was removed.
type Entry = (RecordKey, Option<Record>);

impl Snapshot {
    /// Interprets the snapshot of a store's engine.
    pub fn new(snapshot: Box<dyn engine::Snapshot>) -> Self {
        let (flushes, overlay, indexed) = Default::default();
        Self { engine: snapshot, flushes, overlay, indexed }
    }

    /// Replaces or removes these records, regardless of flushes. Only the first call has an effect.
    pub fn set_overlay(&self, records: BTreeMap<RecordKey, Option<Record>>) {
        self.overlay.get_or_init(|| records);
    }

    /// The range tombstones at the time of the snapshot.
    pub fn flushes(&self) -> Result<&Arc<Flushes>, StoreError> {
        if let Some(flushes) = self.flushes.get() {
            return Ok(flushes);
        }
        let only = Bound::Included(MetaKey::Flushes.key());
        let entry = self.engine.scan(ColumnFamily::Meta, only, only).next().transpose()?;
        let flushes = Flushes::from_stored(entry.and_then(|(_, stored)| stored).as_deref())?;
        Ok(self.flushes.get_or_init(|| Arc::new(flushes)))
    }

    /// Fails with [`StoreError::SnapshotRevoked`] once the snapshot has been revoked.
    pub fn check(&self) -> Result<(), StoreError> {
        self.engine.check()
    }

    /// Returns the record of a key, even if it is expired or a tombstone.
    pub fn get(&self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        if let Some(record) = self.overlay.get().and_then(|overlay| overlay.get(key)) {
            return Ok(record.clone());
        }
        let only = Bound::Included(&key.as_bytes()[..]);
        let [mut records, mut headers] = [ColumnFamily::Records, ColumnFamily::Headers]
            .map(|cf| self.engine.scan_lazy(cf, only, only).peekable());
        Ok(next_entry(&mut records, &mut headers, self.flushes()?, |_| true)?
            .and_then(|(_, record)| record))
    }

    /// Iterates over the records of `range` in point order, including expired ones and tombstones.
    /// Removed keys that have not been compacted away appear without a record, so that the caller
    /// can bound its work. So do the pages of collections, which may be garbage and are read with
    /// [`Snapshot::get`]. The caller must stop at the first error.
    pub fn scan(&self, range: RingRange) -> impl Iterator<Item = Result<Entry, StoreError>> {
        let overlay = self.overlay.get().zip(key_range(range, None));
        let overlay = overlay.map(|(overlay, keys)| overlay.range(keys)).unwrap_or_default();
        let mut overlay = overlay.filter(|(key, _)| key.as_page().is_none()).peekable();
        let mut stored = self.scan_stored(range).peekable();
        iter::from_fn(move || {
            let Some(&(key, record)) = overlay.peek() else { return stored.next() };
            stored.next_if(|entry| !matches!(entry, Ok((at, _)) if at >= key)).or_else(|| {
                stored.next_if(|entry| matches!(entry, Ok((at, _)) if at == key));
                overlay.next();
                Some(Ok((key.clone(), record.clone())))
            })
        })
    }

    /// Like [`Store::scan_scope`](super::Store::scan_scope), so it includes flushed records. It
    /// ignores the overlay.
    pub fn scan_database(
        &self,
        database: u8,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> Box<dyn Iterator<Item = Result<(RecordKey, ScannedHeader), StoreError>>> {
        if self.indexed.get_or_init(|| complete_in(&*self.engine)).contains(database) {
            let unreadable = || StoreError::Corrupt("unreadable header of a record".into());
            let entries = scan_in(&*self.engine, database, range, after);
            return Box::new(
                entries.map(move |it| it.map(|(key, header)| (key, header.ok_or_else(unreadable)))),
            );
        }
        let Some((from, to)) = key_range(range, after) else { return Box::new(iter::empty()) };
        let [from, to] = [from.as_ref(), to.as_ref()].map(|it| it.map(|key| &key.as_bytes()[..]));
        let [records, headers] = [ColumnFamily::Records, ColumnFamily::Headers]
            .map(|cf| self.engine.scan_lazy(cf, from, to));
        Box::new(join(records, Some(headers)).map(|entry| {
            let (key, record) = entry?;
            Ok((key, record.map_or(Ok(RecordHeader::REMOVED), |record| record.header())))
        }))
    }

    fn scan_stored(
        &self,
        range: RingRange,
    ) -> impl Iterator<Item = Result<Entry, StoreError>> + use<> {
        let start = range.start().to_be_bytes();
        let end = range.last().next().map(Point::to_be_bytes);
        let to = end.as_ref().map_or(Bound::Unbounded, |end| Bound::Excluded(&end[..]));
        let [mut records, mut headers] = [ColumnFamily::Records, ColumnFamily::Headers]
            .map(|cf| self.engine.scan_lazy(cf, Bound::Included(&start), to).peekable());
        let is_wanted = |key: &RecordKey| key.as_page().is_none();
        let mut flushes = self.flushes().cloned().map_err(Some);
        iter::from_fn(move || match &mut flushes {
            Ok(flushes) => next_entry(&mut records, &mut headers, flushes, is_wanted).transpose(),
            Err(error) => error.take().map(Err),
        })
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").finish_non_exhaustive()
    }
}

/// Joins the next record with its separately stored header, if it has one.
fn next_entry(
    records: &mut Peekable<RawScan<LazyValue>>,
    headers: &mut Peekable<RawScan<LazyValue>>,
    flushes: &Flushes,
    is_wanted: impl Fn(&RecordKey) -> bool,
) -> Result<Option<Entry>, StoreError> {
    let order = match (records.peek(), headers.peek()) {
        (Some(Ok((record_key, _))), Some(Ok((header_key, _)))) => record_key.cmp(header_key),
        (Some(Err(_)), _) | (_, None) => Ordering::Less,
        (None, _) | (_, Some(Err(_))) => Ordering::Greater,
    };
    let record = if order.is_le() { records.next().transpose()? } else { None };
    let header = if order.is_ge() { headers.next().transpose()? } else { None };
    let (key, record, header) = match (record, header) {
        (Some((key, record)), header) => (key, record, header.and_then(|(_, header)| header)),
        (None, Some((key, _))) => (key, None, None),
        (None, None) => return Ok(None),
    };
    let key = RecordKey::from_raw(key)
        .ok_or_else(|| StoreError::Corrupt("invalid record key length".into()))?;
    let record = record
        .filter(|record| is_wanted(&key) && !is_flushed(flushes, &key, record))
        .map(|record| decode(record.load()?, header.map(LazyValue::load).transpose()?.as_deref()));
    let record = record.transpose().map_err(|error| key.name_in(error))?;
    Ok(Some((key, record)))
}

/// Needs no separate header, because a record gets none once it has been flushed.
fn is_flushed(flushes: &Flushes, key: &RecordKey, record: &LazyValue) -> bool {
    let header = || RecordHeader::decode(&record.summary().ok()?.prefix).ok();
    !flushes.is_empty() && flushes.hides_header(key, header())
}
