//! Shell. The keys of a store or of a snapshot, for chunks that any thread can run.

use std::cell::Cell;
use std::ops::Range;
use std::sync::Arc;

use ring::RingRange;
use store::{Flushes, Kind, Record, RecordHeader, RecordKey, Scope, Snapshot, Store, StoreError};

use super::range::{ChunkSource, Entries};

/// Where the records are read.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Store(&'a Store),
    /// A snapshot, and the database to list.
    Snapshot(&'a Snapshot, u8),
}

impl Source<'_> {
    fn get(self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        match self {
            Self::Store(store) => store.get(key),
            Self::Snapshot(snapshot, _) => snapshot.get(key),
        }
    }
}

/// The committed records, as a transaction would see them.
pub(super) struct Committed<'a> {
    source: Source<'a>,
    pub(super) flushes: Arc<Flushes>,
    pub(super) now_ms: u64,
    /// The earliest time at which a key that has been read will expire.
    valid_until_ms: Cell<u64>,
}

impl<'a> Committed<'a> {
    pub(super) const fn new(source: Source<'a>, flushes: Arc<Flushes>, now_ms: u64) -> Self {
        Self { source, flushes, now_ms, valid_until_ms: Cell::new(u64::MAX) }
    }

    /// The times, in Unix milliseconds, between which none of the keys expires that were read since
    /// the previous call.
    pub(super) const fn take_valid_ms(&self) -> Range<u64> {
        self.now_ms..self.valid_until_ms.replace(u64::MAX)
    }

    /// Hides a flushed key, and a hash whose last field has expired.
    fn visible(&self, key: &RecordKey, mut header: RecordHeader) -> RecordHeader {
        if header == RecordHeader::REMOVED {
            return header;
        }
        if self.flushes.hides(key, header.version) {
            return RecordHeader::FLUSHED;
        }
        let record = (header.kind == Kind::ExpiringHash).then(|| self.source.get(key).ok()?);
        if matches!(record, Some(None)) {
            // Another attempt to read it may tell when it expires.
            self.valid_until_ms.set(self.now_ms);
        }
        let last_field_ms = record.flatten().and_then(|it| Some(it.field_expiry(key)?.last_ms));
        header.is_tombstone |= last_field_ms.is_some_and(|last_ms| last_ms <= self.now_ms);
        for expiry_ms in [header.expiry_ms, last_field_ms].into_iter().flatten() {
            if expiry_ms > self.now_ms {
                self.valid_until_ms.update(|until_ms| until_ms.min(expiry_ms));
            }
        }
        header
    }
}

impl ChunkSource for Committed<'_> {
    fn entries(
        &mut self,
        scope: Scope,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> Result<Entries<'_>, StoreError> {
        let entries: Entries<'_> = match self.source {
            Source::Store(store) => store.scan_scope(scope, range, after),
            Source::Snapshot(snapshot, database) => snapshot.scan_database(database, range, after),
        };
        Ok(Box::new(entries.map(|entry| match (entry?, self.source) {
            // How a damaged record is listed is up to the data thread.
            ((_, Err(error)), Source::Store(_)) => Err(error),
            ((key, header), _) => {
                let header = header.map(|header| self.visible(&key, header));
                Ok((key, header))
            }
        })))
    }
}
