//! Shell. A transaction's reads, and what it does about records that are not in memory.

use bytes::Bytes;
use commands::{CommandError, Entry, ExpiredFields, Keyspace as _, notify};
use resp::redis::EventClasses;
use ring::RingRange;
use store::{
    BatchNo, FieldExpiry, Kind, ReadMode, Record, RecordHeader, RecordKey, ScannedHeader, Scope,
    Store, StoreError, Writer, Written, key_range, next_overlaid,
};

use super::{OnCold, Transaction};

/// After this many lookups, a command is too expensive to run again, so it waits for the disk.
pub(crate) const MAX_REPEATED_LOOKUPS: usize = 4_096;
/// The same holds once it has loaded more than this many bytes.
pub(crate) const MAX_REPEATED_BYTES: usize = 4 << 20;
/// Maximum number of records that other threads read for one command.
pub(crate) const MAX_COLD_READS: usize = 32_768;

type Scanned = Result<(RecordKey, ScannedHeader), StoreError>;

/// How much of a record is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Extent {
    Header,
    Whole,
}

/// A read that a command needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RecordRead {
    pub(crate) key: RecordKey,
    pub(crate) extent: Extent,
}

impl RecordRead {
    /// Waits until the record is in memory. If it cannot be read, its user will report that.
    pub(crate) fn prefetch(&self, store: &Store) {
        match self.extent {
            Extent::Header => drop(store.header(&self.key, ReadMode::Prefetch)),
            Extent::Whole => drop(store.read(&self.key, ReadMode::Prefetch)),
        }
    }
}

impl Transaction<'_> {
    /// Loads the live record of a key, without checking the time limit.
    #[inline]
    pub(in crate::executor) fn load(
        &mut self,
        key: &RecordKey,
    ) -> Result<Option<Entry>, StoreError> {
        let Some(Record { version, expiry_ms, kind, value: Some(value) }) = self.record(key)?
        else {
            return Ok(None);
        };
        self.remember_pages(key, kind, &value);
        if self.remove_if_expired(key, expiry_ms) {
            return Ok(None);
        }
        let entry = Entry { kind, value, expiry_ms, version };
        let is_gone =
            kind == Kind::ExpiringHash && self.expire_fields(key, &entry, 0)? == ExpiredFields::All;
        Ok((!is_gone).then_some(entry))
    }

    /// Like [`Self::load`], but does not read a large value.
    pub(in crate::executor) fn load_header(
        &mut self,
        key: &RecordKey,
    ) -> Result<Option<RecordHeader>, StoreError> {
        let header = match self.staged_write(key) {
            Some(written) => written.header()?,
            None => self.read_applied(key, Extent::Header, Writer::header)?,
        };
        if header.is_some_and(|header| header.kind == Kind::ExpiringHash) {
            // Only the value tells whether all fields have expired.
            return Ok(self.load(key)?.map(|entry| entry.header()));
        }
        if let Some(header) = header {
            self.look_up_pages(key, header)?;
        }
        Ok(header.filter(|it| !it.is_tombstone && !self.remove_if_expired(key, it.expiry_ms)))
    }

    /// Removes an expired record, so that it cannot reappear after a client has seen it expire: the
    /// clock may step back, and the clock of the range's next owner may be behind.
    #[inline]
    fn remove_if_expired(&mut self, key: &RecordKey, expiry_ms: Option<u64>) -> bool {
        let Some(expiry_ms) = expiry_ms else { return false };
        self.note_expiry(expiry_ms);
        let has_expired = expiry_ms <= self.now_ms;
        if has_expired {
            self.data.stats.lookups.expired += 1;
            let is_no_loop = std::mem::take(&mut self.context.is_no_loop);
            self.remove(key);
            self.context.is_no_loop = is_no_loop;
            notify(self, (EventClasses::EXPIRED, "expired"), key);
        }
        has_expired
    }

    #[inline]
    fn note_expiry(&mut self, expiry_ms: u64) {
        self.data.earliest_expiry_ms = self.data.earliest_expiry_ms.min(expiry_ms);
    }

    /// Removes up to `max_fields` expired fields of a hash, or its key if all have expired. Every
    /// expiry of fields is stored through this function. A lookup passes 0, and leaves single
    /// fields to the sweeper, because a router may hold copies of the hash's pages.
    pub(in crate::executor) fn expire_fields(
        &mut self,
        key: &RecordKey,
        entry: &Entry,
        max_fields: usize,
    ) -> Result<ExpiredFields, StoreError> {
        if let Some(fields) = FieldExpiry::of(key, entry.kind, &entry.value) {
            self.note_expiry(fields.first_ms);
        }
        let is_no_loop = std::mem::take(&mut self.context.is_no_loop);
        let result = commands::expire_fields(self, key, entry, max_fields);
        self.context.is_no_loop = is_no_loop;
        match result {
            Ok(expired) => {
                if !matches!(expired, ExpiredFields::None) {
                    notify(self, (EventClasses::HASH, "hexpired"), key);
                }
                if matches!(expired, ExpiredFields::All) {
                    notify(self, (EventClasses::GENERIC, "del"), key);
                }
                Ok(expired)
            }
            Err(CommandError::Store(error)) => Err(error),
            Err(error) => {
                tracing::debug!(%error, "cannot remove expired fields now");
                Ok(ExpiredFields::None)
            }
        }
    }

    /// Iterates over the headers of `range` that follow `after`, including staged ones. A
    /// scan waits for the disk, so the transaction is not abandoned afterwards.
    pub(in crate::executor) fn scan<'scan>(
        &'scan mut self,
        scope: Scope,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> Result<impl Iterator<Item = Scanned> + use<'scan>, StoreError> {
        if self.on_cold == OnCold::Fail {
            return Err(StoreError::WouldBlock);
        }
        self.wait_for_disk();
        let staged = self.staged.as_ref().zip(key_range(range, after));
        let staged = staged.map(|(staged, bounds)| staged.writes.range(bounds));
        let mut staged = staged.unwrap_or_default().peekable();
        let store = self.data.writer.store().clone();
        let now_ms = self.now_ms;
        let (mut applied, depends_on) =
            (self.data.writer.scan_scope(scope, range, after), &mut self.depends_on);
        let applied = std::iter::from_fn(move || {
            let mut entry = applied.next();
            *depends_on = applied.depends_on().max(*depends_on);
            if let Some(Ok((key, Ok(header)))) = &mut entry {
                header.is_tombstone |= has_only_expired_fields(&store, key, *header, now_ms);
            }
            entry
        });
        let mut applied = applied.peekable();
        Ok(std::iter::from_fn(move || {
            next_overlaid(&mut applied, &mut staged, |(_, op)| op.written())
        }))
    }

    /// Reads the newest record, which may be expired or a tombstone.
    #[inline]
    pub(super) fn record(&mut self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        match self.staged_write(key) {
            Some(written) => written.into_record(|| self.applied_record(key)),
            None => self.applied_record(key),
        }
    }

    #[inline]
    fn staged_write(&self, key: &RecordKey) -> Option<Written> {
        self.staged.as_ref()?.writes.get(key).map(|(_, op)| op.written())
    }

    fn applied_record(&mut self, key: &RecordKey) -> Result<Option<Record>, StoreError> {
        let record = self.read_applied(key, Extent::Whole, Writer::read)?;
        let value = record.as_ref().and_then(|record| record.value.as_ref());
        self.n_loaded_bytes += value.map_or(0, Bytes::len);
        Ok(record)
    }

    /// Reads from the writer, and notes the record if it is not in memory.
    #[inline]
    fn read_applied<T>(
        &mut self,
        key: &RecordKey,
        extent: Extent,
        read: impl FnOnce(&mut Writer, &RecordKey, ReadMode) -> Result<(T, BatchNo), StoreError>,
    ) -> Result<T, StoreError> {
        self.n_lookups += 1;
        self.data.broker.deliveries.on_read(key.point());
        let is_repeatable =
            self.n_lookups <= MAX_REPEATED_LOOKUPS && self.n_loaded_bytes <= MAX_REPEATED_BYTES;
        let mode = match (self.on_cold, is_repeatable) {
            (OnCold::Abandon | OnCold::Fail, true) => ReadMode::NonBlocking,
            (OnCold::Fail, false) => return Err(StoreError::WouldBlock),
            (OnCold::Abandon, false) | (OnCold::Wait, _) => ReadMode::Blocking,
        };
        let found = read(&mut self.data.writer, key, mode);
        if let Err(StoreError::WouldBlock) = found {
            self.cold_reads.push(RecordRead { key: key.clone(), extent });
            self.discard_writes();
        }
        let (found, batch) = found?;
        self.depends_on = self.depends_on.max(batch);
        Ok(found)
    }
}

/// Whether a scanned record is a committed hash whose last field has expired.
#[inline]
fn has_only_expired_fields(
    store: &Store,
    key: &RecordKey,
    header: RecordHeader,
    now_ms: u64,
) -> bool {
    header.kind == Kind::ExpiringHash
        && store.get(key).ok().flatten().is_some_and(|record| {
            record.version == header.version
                && record.field_expiry(key).is_some_and(|fields| fields.last_ms <= now_ms)
        })
}
