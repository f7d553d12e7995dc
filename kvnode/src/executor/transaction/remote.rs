//! Shell. Reads and writes on behalf of a router, which runs the commands on copies (ADR 43).

use std::collections::BTreeSet;

use bytes::Bytes;
use commands::collection::nominate;
use commands::{Change, CommandError, Keyspace as _, notify};
use resp::redis::EventClasses;
use ring::{PageRange, Point};
use store::{FieldExpiry, RecordKey, StoreError, TRANSACTION_EXPIRY_MS, TransactionRecord};
use transactions::{Extent, Fetched, Lock, LockMode, Write};

use super::Transaction;
use super::paged_keys::pages_of;

/// A value up to this size is sent even if only its header was requested, which may save a round.
const SMALL_VALUE_BYTES: usize = 256;

/// What a [`Lock`] has asked for.
#[derive(Default)]
pub(in crate::executor) struct Copies {
    pub(in crate::executor) records: Vec<Fetched>,
    pub(in crate::executor) versions: Vec<i64>,
    pub(in crate::executor) pages: Vec<Fetched>,
    /// When the first of the live keys without an exclusive lock expires, in Unix milliseconds.
    pub(in crate::executor) first_expiry_ms: Option<u64>,
    /// Whether the record that is being read has an exclusive lock, which suspends its expiry.
    is_exclusive: bool,
    /// The room that the router has left for values.
    n_free_bytes: usize,
    /// With less room than this, the shard's own limit has been reached.
    min_free_bytes: usize,
    /// Whether a value did not fit. From then on, sizes are checked before values are read.
    is_crowded: bool,
}

impl Transaction<'_> {
    /// Reads what `lock` asks for, but no more values once they have reached `max_bytes`.
    /// `locked_at_ms` gives the time at which the expiry of a key is judged. The result is void if
    /// there are cold reads.
    pub(in crate::executor) fn fetch(
        &mut self,
        lock: &Lock,
        max_bytes: usize,
        mut locked_at_ms: impl FnMut(Point) -> u64,
    ) -> Result<Copies, CommandError> {
        let mut copies = Copies {
            n_free_bytes: lock.max_bytes,
            min_free_bytes: lock.max_bytes.saturating_sub(max_bytes),
            ..Copies::default()
        };
        self.counts_hits =
            lock.mode == LockMode::Soft && lock.ticket.is_none() && !lock.options.is_tentative;
        copies.records.reserve(lock.keys.len());
        for (key, extent) in &lock.keys {
            self.now_ms = locked_at_ms(key.point());
            copies.is_exclusive = lock.mode_of(key.point()) == LockMode::Exclusive;
            let record = self.fetch_one(key, *extent, &mut copies)?;
            self.count_hit(!matches!(record, Fetched::Missing));
            copies.records.push(record);
        }
        let reports_misses = std::mem::take(&mut self.counts_hits);
        for key in &lock.watched {
            self.now_ms = locked_at_ms(key.point());
            copies.is_exclusive = lock.mode_of(key.point()) == LockMode::Exclusive;
            let header = self.load_header(key).ok().flatten();
            copies.note_expiry(header.and_then(|header| header.expiry_ms));
            // No key has version 0, so one that cannot be read counts as changed.
            copies.versions.push(self.watch(&detached(key)).unwrap_or(0));
        }
        self.now_ms = 0;
        copies.is_exclusive = lock.mode == LockMode::Exclusive;
        for key in &lock.pages {
            let page = self.fetch_one(key, Extent::Whole, &mut copies)?;
            copies.pages.push(page);
        }
        for ((key, _), record) in lock.keys.iter().zip(&copies.records) {
            if reports_misses && *record == Fetched::Missing {
                notify(self, (EventClasses::KEY_MISS, "keymiss"), key);
            }
        }
        Ok(copies)
    }

    /// Fails only at the time limit, so that a damaged record affects only its own commands.
    fn fetch_one(
        &mut self,
        key: &RecordKey,
        extent: Extent,
        copies: &mut Copies,
    ) -> Result<Fetched, CommandError> {
        self.charge_lookup(None)?;
        // Even if the key is not read, another shard will publish its next event.
        self.data.broker.deliveries.on_read(key.point());
        Ok(match self.try_fetch(key, extent, copies) {
            Ok(fetched) => fetched,
            Err(StoreError::WouldBlock) => Fetched::Unread,
            Err(error) => {
                Fetched::Damaged(CommandError::from(error).into_text().into_owned().into())
            }
        })
    }

    fn try_fetch(
        &mut self,
        key: &RecordKey,
        extent: Extent,
        copies: &mut Copies,
    ) -> Result<Fetched, StoreError> {
        let max_bytes = match extent {
            Extent::Nothing => return Ok(Fetched::Unread),
            _ if copies.n_free_bytes < copies.min_free_bytes => 0,
            Extent::Header => copies.n_free_bytes.min(SMALL_VALUE_BYTES),
            Extent::Whole => copies.n_free_bytes,
        };
        if extent == Extent::Header || copies.is_crowded || max_bytes == 0 {
            let Some(header) = self.load_header(key)? else { return Ok(Fetched::Missing) };
            if header.value_bytes > max_bytes {
                copies.note_expiry(header.expiry_ms);
                return Ok(Fetched::Header(header));
            }
        }
        let Some(entry) = self.load(key)? else { return Ok(Fetched::Missing) };
        copies.note_expiry(entry.expiry_ms);
        let fields = FieldExpiry::of(key, entry.kind, &entry.value);
        copies.note_expiry(fields.map(|it| it.first_ms).filter(|ms| *ms > self.now_ms));
        if entry.value.len() > max_bytes {
            copies.is_crowded = true;
            return Ok(Fetched::Header(entry.header()));
        }
        copies.n_free_bytes -= entry.value.len();
        Ok(Fetched::Whole(entry))
    }

    /// Stages the changes of expiry times among `writes`. Unlike the other writes they can fail, so
    /// this must precede the step that decides on them. The transaction's time must be 0.
    pub(in crate::executor) fn stage_expiries(
        &mut self,
        writes: &[(RecordKey, Write)],
    ) -> Result<(), StoreError> {
        for (key, write) in writes {
            let Write::SetExpiry(expiry_ms) = *write else { continue };
            self.staged.get_or_insert_default();
            let staged = self.load_header(key).and_then(|header| {
                header.map_or(Ok(()), |header| self.set_expiry(&detached(key), header, expiry_ms))
            });
            match staged {
                // The value is lost anyway, and its key can be deleted only once it is unlocked.
                Err(StoreError::DamagedKey { cause, .. })
                    if matches!(*cause, StoreError::Corrupt(_)) => {}
                staged => staged?,
            }
        }
        Ok(())
    }

    /// Applies the writes that were passed to [`Self::stage_expiries`], or none of them if `writes`
    /// is empty.
    pub(in crate::executor) fn apply_writes(&mut self, writes: Vec<(RecordKey, Write)>) {
        if writes.is_empty() {
            self.staged = None;
            return;
        }
        self.commit();
        let orphans = orphaned_pages(&writes);
        for (key, write) in writes {
            match write {
                Write::Put { value, expiry_ms, change } => {
                    self.change = change;
                    self.put(&key, value, expiry_ms);
                    self.change = Change::Content;
                }
                Write::Remove => self.remove(&key),
                Write::SetExpiry(_) => {}
            }
        }
        orphans.into_iter().for_each(|range| nominate(self, range));
    }

    /// Stores an intent or a decision or, without a value, deletes it.
    pub(in crate::executor) fn store_record(
        &mut self,
        record: TransactionRecord,
        value: Option<Bytes>,
    ) {
        match value {
            Some(value) => {
                self.put(&record.key(), value.into(), Some(TRANSACTION_EXPIRY_MS));
            }
            None => self.remove(&record.key()),
        }
    }
}

impl Copies {
    fn note_expiry(&mut self, expiry_ms: Option<u64>) {
        let expiry_ms = expiry_ms.filter(|_| !self.is_exclusive);
        self.first_expiry_ms = self.first_expiry_ms.into_iter().chain(expiry_ms).min();
    }
}

/// The collections that get pages but no head, as happens when a flush has overtaken an intent.
fn orphaned_pages(writes: &[(RecordKey, Write)]) -> BTreeSet<PageRange> {
    let puts = writes.iter().filter_map(|(key, write)| match write {
        Write::Put { value, .. } => Some((key, value)),
        Write::SetExpiry(_) | Write::Remove => None,
    });
    let pages = puts.clone().filter_map(|(key, _)| PageRange::of_page(key.key(), key.point()));
    let mut ranges: BTreeSet<PageRange> = pages.map(|(range, _)| range).collect();
    for (key, value) in puts {
        if let Some(pages) = pages_of(value.kind, &value.bytes) {
            ranges.remove(&PageRange::new(key.point(), pages.generation));
        }
    }
    ranges
}

/// Copies a key that would otherwise keep its whole request in memory.
pub(in crate::executor) fn detached(key: &RecordKey) -> RecordKey {
    RecordKey::with_point(key.point(), key.key())
}
