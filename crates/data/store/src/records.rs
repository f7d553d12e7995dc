//! Shell. Maps records to the engine's column families.
//!
//! Changing a TTL gives a record a new header (version and expiry) but keeps its value. If the
//! value is large, only the new header is written, under the same key in [`ColumnFamily::Headers`],
//! where it overrides the inline header. The commit that replaces or removes the record also
//! removes that separate header.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::{Change, ColumnFamily, Engine, LazyValue, RawScan, ReadMode, Summary};

use super::database_index::{DatabaseIndexes, put_entry, remove_entry};
use super::record::{LARGE_VALUE_BYTES, Record, RecordHeader, RecordKey};
use super::sweep::{LateEntries, field_expiry_ms, index_entry};
use super::{Kind, OWNER_PAGE, Op, StoreError};

/// The header of a scanned record. An error concerns only that record, and the scan can continue.
pub type ScannedHeader = Result<RecordHeader, StoreError>;

/// A scanned record whose value has not been read.
pub struct LazyRecord {
    record: LazyValue,
    separate_header: Option<Bytes>,
}

impl LazyRecord {
    /// Estimates the bytes that the header and the value take on disk.
    pub fn stored_bytes(&self) -> usize {
        self.record.stored_bytes()
    }

    /// Estimates the bytes that a scan has read for this record, apart from its key.
    pub fn scanned_bytes(&self) -> usize {
        self.record.inline_bytes()
    }

    /// Returns the newest header. During a write to the key, its length may be the previous one.
    pub fn header(&self) -> ScannedHeader {
        newest_header(&self.record.summary()?, self.separate_header.as_deref())
    }

    /// Reads the key of a collection from its owner page. Returns `None` if that is unreadable.
    pub fn into_owner(self) -> Option<RecordKey> {
        RecordKey::from_raw(Record::decode(self.record.load().ok()?).ok()?.value?)
    }
}

/// A view of the engine that combines records with their separately stored headers.
pub(crate) struct Records {
    engine: Arc<dyn Engine>,
    /// Whether [`ColumnFamily::Headers`] may be non-empty. If not, reads skip it.
    has_headers: AtomicBool,
    pub(super) indexes: DatabaseIndexes,
    pub(super) late_entries: LateEntries,
}

impl Records {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        let has_headers =
            engine.scan(ColumnFamily::Headers, Bound::Unbounded, Bound::Unbounded).next();
        let indexes = DatabaseIndexes::new(Arc::clone(&engine));
        let has_headers = AtomicBool::new(has_headers.is_some());
        Self { has_headers, indexes, late_entries: LateEntries::new(), engine }
    }

    /// Returns the record with its newest header.
    #[inline]
    pub(super) fn read(&self, key: &[u8], mode: ReadMode) -> Result<Option<Record>, StoreError> {
        let Some(record) = self.engine.read(ColumnFamily::Records, key, mode)? else {
            return Ok(None);
        };
        let header = self.separate_header(key, record.len(), mode)?;
        decode(record, header.as_deref()).map(Some).inspect_err(|error| self.report(error))
    }

    /// Returns the newest header of a record, without reading a large value.
    pub(super) fn header(
        &self,
        key: &[u8],
        mode: ReadMode,
    ) -> Result<Option<RecordHeader>, StoreError> {
        let Some(summary) = self.engine.read_summary(ColumnFamily::Records, key, mode)? else {
            return Ok(None);
        };
        let header = self.separate_header(key, summary.n_bytes, mode)?;
        newest_header(&summary, header.as_deref()).map(Some).inspect_err(|error| self.report(error))
    }

    #[inline]
    fn separate_header(
        &self,
        key: &[u8],
        n_record_bytes: usize,
        mode: ReadMode,
    ) -> Result<Option<Bytes>, StoreError> {
        if n_record_bytes < LARGE_VALUE_BYTES || !self.has_headers() {
            return Ok(None);
        }
        self.engine.read(ColumnFamily::Headers, key, mode)
    }

    /// Counts a record that the engine could read, but that cannot be decoded.
    #[cold]
    fn report(&self, error: &StoreError) {
        self.engine.read_failures().record(error);
    }

    /// Iterates over the records, with the guarantees of [`Engine::scan`]. A removed key that has
    /// not been compacted away has no record.
    pub(super) fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
    ) -> impl Iterator<Item = Result<(RecordKey, Option<LazyRecord>), StoreError>> + Send + use<>
    {
        let headers =
            self.has_headers().then(|| self.engine.scan_lazy(ColumnFamily::Headers, from, to));
        join(self.engine.scan_lazy(ColumnFamily::Records, from, to), headers)
    }

    /// Reads the value of a scanned record. Returns the encoded record with its newest header.
    pub(super) fn load(&self, key: &RecordKey, scanned: LazyRecord) -> Result<Bytes, StoreError> {
        // Read the current record instead, because the header may belong to a newer value.
        if let Some(header) = scanned.separate_header
            && let Some(record) = self.engine.get(ColumnFamily::Records, key.as_bytes())?
        {
            return Ok(decode(record, Some(&header))?.encode());
        }
        scanned.record.load()
    }

    /// Like [`RecordKey::name_in`], but for a page it names the key of the collection.
    #[cold]
    pub(super) fn name_key(&self, key: &RecordKey, error: StoreError) -> StoreError {
        if !error.is_damage() {
            return error;
        }
        let owner = key.as_page().and_then(|(range, _)| {
            let page = RecordKey::page(range, OWNER_PAGE);
            RecordKey::from_raw(self.read(page.as_bytes(), ReadMode::Blocking).ok()??.value?)
        });
        owner.as_ref().unwrap_or(key).name_in(error)
    }

    /// Translates operations into engine changes, in order. The caller must hold the commit lock
    /// until it has committed them.
    pub(super) fn changes<'a>(&self, ops: impl IntoIterator<Item = &'a Op>) -> Vec<Change> {
        let (mut changes, mut new_headers) = (Vec::new(), HashSet::new());
        for op in ops {
            let key = op.key().as_bytes();
            let header = match op {
                Op::PutHeaderOnly(_, header, _) => Some(*header),
                _ => op.record().and_then(|record| RecordHeader::decode(record).ok()),
            };
            if header.is_some_and(|header| header.kind == Kind::ExpiringHash) {
                // The entry of the previous expiry stays, because a field may have the same one.
                changes.extend(field_expiry_ms(op).map(|first_ms| self.index(first_ms, op.key())));
            } else if let Op::PutHeader(.., Some(previous_expiry_ms))
            | Op::PutHeaderOnly(.., Some(previous_expiry_ms)) = op
            {
                changes.push(Change::Remove(
                    ColumnFamily::Expiry,
                    index_entry(*previous_expiry_ms, op.key()).0,
                ));
            }
            let separate_header = match op {
                Op::PutHeader(..) => header.filter(RecordHeader::is_separable),
                Op::PutHeaderOnly(..) => header,
                Op::Put(..) | Op::Remove(_) => None,
            };
            if let Some(header) = separate_header {
                self.has_headers.store(true, Ordering::Release);
                new_headers.insert(key);
                changes.push(Change::Put(ColumnFamily::Headers, key.clone(), header.encode()));
            } else {
                if self.has_headers() && (new_headers.remove(key) || self.may_have_header(key)) {
                    changes.push(Change::Remove(ColumnFamily::Headers, key.clone()));
                }
                changes.push(match op.record() {
                    Some(record) => Change::Put(ColumnFamily::Records, key.clone(), record.clone()),
                    None => Change::Remove(ColumnFamily::Records, key.clone()),
                });
            }
            if let Some(database) = self.indexes.maintained_for(op.key()) {
                changes.push(match op {
                    Op::Remove(key) => remove_entry(database, key),
                    _ => put_entry(database, op.key(), header),
                });
            }
            if let Some(expiry_ms) = header.and_then(|header| header.expiry_ms) {
                changes.push(self.index(expiry_ms, op.key()));
            } else if let Some(expiry_ms) = op.key().reserved_expiry_ms() {
                // Intents and the pages of short queues come and go too often for pruning.
                let (entry, _) = index_entry(expiry_ms, op.key());
                changes.push(Change::Remove(ColumnFamily::Expiry, entry));
            }
        }
        changes
    }

    /// The change that adds an entry to the expiry index.
    #[inline]
    fn index(&self, expiry_ms: u64, key: &RecordKey) -> Change {
        self.late_entries.record(expiry_ms, key.point());
        let (entry, rest) = index_entry(expiry_ms, key);
        Change::Put(ColumnFamily::Expiry, entry, rest)
    }

    #[inline]
    fn has_headers(&self) -> bool {
        self.has_headers.load(Ordering::Acquire)
    }

    /// Returns true on a read error too, because removing a nonexistent header is harmless.
    fn may_have_header(&self, key: &[u8]) -> bool {
        self.engine.get(ColumnFamily::Headers, key).map_or(true, |header| header.is_some())
    }
}

/// Drops the large records that a later one in the same commit replaces. Each batch that changes a
/// collection rewrites its upper pages, and often the same leaf. Small ones are not worth a lookup.
pub(super) fn drop_overwritten(changes: &mut Vec<Change>) {
    let mut written_later = HashSet::new();
    changes.reverse();
    changes.retain(|change| match change {
        Change::Put(ColumnFamily::Records, key, record) if record.len() >= LARGE_VALUE_BYTES => {
            written_later.insert(key.clone())
        }
        // A reader may see part of the commit, and must not apply this header to an older value.
        Change::Put(ColumnFamily::Headers, key, _) => {
            written_later.remove(key);
            true
        }
        _ => true,
    });
    changes.reverse();
}

/// Combines a scan of records with one of their separate headers.
pub(super) fn join(
    records: RawScan<LazyValue>,
    headers: Option<RawScan<LazyValue>>,
) -> impl Iterator<Item = Result<(RecordKey, Option<LazyRecord>), StoreError>> + Send {
    let mut headers = headers.map(Iterator::peekable);
    records.map(move |entry| {
        let (key, record) = entry?;
        let mut separate_header = None;
        while let Some(headers) = &mut headers
            && let Some(header) = headers.next_if(|it| !matches!(it, Ok((at, _)) if *at > key))
        {
            let (at, header) = header?;
            separate_header = header.filter(|_| at == key).map(LazyValue::load).transpose()?;
        }
        let key = RecordKey::from_raw(key)
            .ok_or_else(|| StoreError::Corrupt("invalid record key length".into()))?;
        Ok((key, record.map(|record| LazyRecord { record, separate_header })))
    })
}

/// Decodes a record without copying its value. The separate header applies if it is newer.
#[inline]
pub(super) fn decode(record: Bytes, separate_header: Option<&[u8]>) -> Result<Record, StoreError> {
    let record = Record::decode(record)?;
    Ok(match separate_header {
        Some(header) => record.with_header(RecordHeader::decode(header)?),
        None => record,
    })
}

/// Like [`decode`], for the header alone.
fn newest_header(record: &Summary, separate_header: Option<&[u8]>) -> ScannedHeader {
    let own = RecordHeader::decode(&record.prefix)?;
    let separate = separate_header.map(RecordHeader::decode).transpose()?;
    let newest = separate.filter(|it| it.version > own.version).unwrap_or(own);
    Ok(RecordHeader { value_bytes: record.n_bytes.saturating_sub(own.len()), ..newest })
}
