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
use engine::{Change, ColumnFamily, Engine, ReadMode, Scan};

use super::record::RecordHeader;
use super::sweep::index_entry;
use super::{OWNER_EXPIRY_MS, Op, StoreError};

/// Values of at least this size are not rewritten when their header changes. Smaller values are
/// rewritten, so that reading them takes one lookup. This is part of the store format: it may be
/// lowered but never raised.
pub(super) const LARGE_VALUE_BYTES: usize = 256;

/// A view of the engine that combines records with their separately stored headers.
pub(crate) struct Records {
    engine: Arc<dyn Engine>,
    /// Whether [`ColumnFamily::Headers`] may be non-empty. If not, reads skip it.
    has_headers: AtomicBool,
}

impl Records {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        let has_headers =
            engine.scan(ColumnFamily::Headers, Bound::Unbounded, Bound::Unbounded).next();
        Self { has_headers: AtomicBool::new(has_headers.is_some()), engine }
    }

    /// Returns the encoded record with its newest header.
    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        self.read(key, ReadMode::Blocking)
    }

    /// Like [`Records::get`], in the given mode.
    #[inline]
    pub(super) fn read(&self, key: &[u8], mode: ReadMode) -> Result<Option<Bytes>, StoreError> {
        let Some(record) = self.engine.read(ColumnFamily::Records, key, mode)? else {
            return Ok(None);
        };
        if record.len() < LARGE_VALUE_BYTES || !self.has_headers() {
            return Ok(Some(record));
        }
        match self.engine.read(ColumnFamily::Headers, key, mode)? {
            Some(header) => with_header(record, &header).map(Some),
            None => Ok(Some(record)),
        }
    }

    /// Iterates over record keys and encoded records, with the guarantees of [`Engine::scan`].
    pub(super) fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        if !self.has_headers() {
            return self.engine.scan(ColumnFamily::Records, from, to);
        }
        let engine = Arc::clone(&self.engine);
        let mut headers = self.engine.scan(ColumnFamily::Headers, from, to).peekable();
        let records = self.engine.scan(ColumnFamily::Records, from, to);
        Box::new(records.map(move |entry| {
            let (key, record) = entry?;
            let mut last = None;
            while let Some(header) =
                headers.next_if(|header| !matches!(header, Ok((at, _)) if *at > key))
            {
                last = Some(header?);
            }
            match last {
                // Read the record again, because the header may belong to a newer value.
                Some((at, header)) if at == key => match engine.get(ColumnFamily::Records, &key)? {
                    Some(record) => Ok((key, with_header(record, &header)?)),
                    None => Ok((key, record)),
                },
                _ => Ok((key, record)),
            }
        }))
    }

    /// Translates operations into engine changes, in order. The caller must hold the commit lock
    /// until it has committed them.
    pub(super) fn changes<'a>(&self, ops: impl IntoIterator<Item = &'a Op>) -> Vec<Change> {
        let (mut changes, mut new_headers) = (Vec::new(), HashSet::new());
        for op in ops {
            let key = op.key().as_bytes();
            let header = op.record().and_then(|record| RecordHeader::decode(record).ok());
            if let Op::PutHeader(_, _, Some(previous_expiry_ms)) = op {
                changes.push(Change::Remove(
                    ColumnFamily::Expiry,
                    index_entry(*previous_expiry_ms, op.key()).0,
                ));
            }
            if let Op::PutHeader(_, record, _) = op
                && let Some(n_header_bytes) = header.map(RecordHeader::len)
                && record.len() - n_header_bytes >= LARGE_VALUE_BYTES
            {
                self.has_headers.store(true, Ordering::Release);
                new_headers.insert(key);
                changes.push(Change::Put(
                    ColumnFamily::Headers,
                    key.clone(),
                    record.slice(..n_header_bytes),
                ));
            } else {
                if self.has_headers() && (new_headers.remove(key) || self.may_have_header(key)) {
                    changes.push(Change::Remove(ColumnFamily::Headers, key.clone()));
                }
                changes.push(match op.record() {
                    Some(record) => Change::Put(ColumnFamily::Records, key.clone(), record.clone()),
                    None => Change::Remove(ColumnFamily::Records, key.clone()),
                });
            }
            if let Some(expiry_ms) = header.and_then(|header| header.expiry_ms) {
                let (entry, rest) = index_entry(expiry_ms, op.key());
                changes.push(Change::Put(ColumnFamily::Expiry, entry, rest));
            } else if op.key().is_owner_page() {
                // A short queue gains and loses its pages too often to leave this to pruning.
                let (entry, _) = index_entry(OWNER_EXPIRY_MS, op.key());
                changes.push(Change::Remove(ColumnFamily::Expiry, entry));
            }
        }
        changes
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

/// Replaces the header of an encoded record with `header` if that is newer.
fn with_header(record: Bytes, header: &[u8]) -> Result<Bytes, StoreError> {
    let newer = RecordHeader::decode(header)?;
    match RecordHeader::decode(&record) {
        Ok(own) if own.version < newer.version => {
            let value = record.get(own.len()..).unwrap_or_default();
            Ok([header, value].concat().into())
        }
        // The record is newer, or it is corrupt, which the caller detects when decoding it.
        _ => Ok(record),
    }
}
