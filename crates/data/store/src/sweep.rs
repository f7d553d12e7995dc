//! Shell. The expiry index, and the sweeper that finds expired records in it.
//!
//! Each record with a TTL has an index entry, written in the same batch. Its key is the expiry (8
//! bytes, big-endian) followed by the record key; any part that exceeds the engine's key limit is
//! stored as the value. Entries of overwritten or removed records are stale. The sweeper drops them
//! when they are due, or earlier if they become the majority.
//!
//! A hash with field TTLs has a further entry, for the time at which its first field expires.

use std::ops::Bound;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use engine::{Change, ColumnFamily};
use tokio::time::Instant;

use super::{Kind, Op, ReadMode, Record, RecordKey, Store, StoreError, TRANSACTION_EXPIRY_MS};

/// The longest key that the engine accepts.
const MAX_ENGINE_KEY_BYTES: usize = 65_535;
const EXPIRY_BYTES: usize = 8;
/// Limits on the entries checked and the time spent per pruning commit. Other writers are blocked
/// meanwhile, and checking an entry may wait for the disk.
const MAX_PRUNED_ENTRIES: usize = 256;
const MAX_PRUNE_TIME: Duration = Duration::from_millis(5);
/// Fewer stale entries are not worth a pass over the index.
const MIN_STALE_ENTRIES: u64 = 10_000;

/// Returns the key and value of a record's entry in the expiry index.
pub(super) fn index_entry(expiry_ms: u64, key: &RecordKey) -> (Bytes, Bytes) {
    let mut key = key.as_bytes().clone();
    let rest = key.split_off(key.len().min(MAX_ENGINE_KEY_BYTES - EXPIRY_BYTES));
    let mut entry = BytesMut::with_capacity(EXPIRY_BYTES + key.len());
    entry.put_u64(expiry_ms);
    entry.put(key);
    (entry.freeze(), rest)
}

/// Returns the index entry for the fields of the hash that `op` writes, if they have TTLs.
pub(super) fn field_entry(op: &Op) -> Option<(Bytes, Bytes)> {
    let expiry = Record::decode(op.record()?.clone()).ok()?.field_expiry(op.key())?;
    Some(index_entry(expiry.first_ms, op.key()))
}

pub(super) fn decode_entry(key: &[u8], rest: &[u8]) -> Option<(u64, RecordKey)> {
    let (expiry, prefix) = key.split_first_chunk::<EXPIRY_BYTES>()?;
    let record_key = RecordKey::from_raw([prefix, rest].concat().into())?;
    Some((u64::from_be_bytes(*expiry), record_key))
}

impl Store {
    /// Iterates over the indexed keys that expire at or after `expiry_ms`, including stale ones.
    pub fn indexed_from(
        &self,
        expiry_ms: u64,
    ) -> impl Iterator<Item = Result<RecordKey, StoreError>> + use<> {
        let start = expiry_ms.to_be_bytes();
        let entries =
            self.engine.scan(ColumnFamily::Expiry, Bound::Included(&start), Bound::Unbounded);
        let key_of = |(key, rest): (Bytes, Bytes)| decode_entry(&key, &rest).map(|(_, key)| key);
        entries.filter_map(move |entry| entry.map(key_of).transpose())
    }

    /// Drops the stale index entries from `expiry_ms` on. Use this for expiry times so far in the
    /// future that the sweeper never reaches them.
    pub fn prune_index_from(&self, expiry_ms: u64) -> Result<(), StoreError> {
        let after = Some(Bytes::copy_from_slice(&expiry_ms.to_be_bytes()));
        let mut sweeper = Sweeper { store: self.clone(), after };
        while sweeper.prune(MAX_PRUNED_ENTRIES)? {}
        Ok(())
    }
}

/// The result of one step of a sweep.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredKeys {
    /// Keys whose committed record has expired, or has expired fields. The executor must check each
    /// again, because it may have overwritten the key since or may not be allowed to remove it.
    pub keys: Vec<RecordKey>,
    /// Whether more entries may be due.
    pub has_more: bool,
}

/// Cycles through the due entries of the expiry index in chunks, so that entries that cannot be
/// removed yet do not block later ones.
pub struct Sweeper {
    store: Store,
    after: Option<Bytes>,
}

impl Sweeper {
    /// Creates a sweeper that starts at the earliest expiry.
    pub const fn new(store: Store) -> Self {
        Self { store, after: None }
    }

    /// Checks up to `limit` due entries, dropping stale ones and returning the expired keys.
    pub fn next(&mut self, now_ms: u64, limit: usize) -> Result<ExpiredKeys, StoreError> {
        let end = now_ms.saturating_add(1).to_be_bytes();
        // The clock may have moved backwards since the last call.
        let after = self.after.as_deref().filter(|after| **after < end[..]);
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.store.engine.scan(ColumnFamily::Expiry, from, Bound::Excluded(&end));
        let (mut keys, mut stale, mut n_seen, mut last) = (Vec::new(), Vec::new(), 0, None);
        for entry in entries.take(limit) {
            let (entry_key, rest) = entry?;
            match decode_entry(&entry_key, &rest) {
                Some((expiry_ms, key)) if self.is_current(expiry_ms, &key)? => keys.push(key),
                _ => stale.push((entry_key.clone(), rest)),
            }
            n_seen += 1;
            last = Some(entry_key);
        }
        let has_more = n_seen == limit;
        self.after = last.filter(|_| has_more);
        let mut stale = stale.into_iter();
        while !stale.as_slice().is_empty() {
            self.drop_stale(&mut stale)?;
        }
        Ok(ExpiredKeys { keys, has_more })
    }

    /// Whether most entries are stale, given the number of live records that have an expiry.
    pub fn is_mostly_stale(&self, n_expiring: u64) -> bool {
        let enough = n_expiring.saturating_add(n_expiring.max(MIN_STALE_ENTRIES));
        let reserved = Bound::Excluded(&TRANSACTION_EXPIRY_MS.to_be_bytes()[..]);
        let entries = self.store.engine.scan(ColumnFamily::Expiry, Bound::Unbounded, reserved);
        entries.map_while(Result::ok).nth(usize::try_from(enough).unwrap_or(usize::MAX)).is_some()
    }

    /// Drops the stale entries among the next `limit`, due or not. Returns whether more may follow.
    pub fn prune(&mut self, limit: usize) -> Result<bool, StoreError> {
        let after = self.after.take();
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.store.engine.scan(ColumnFamily::Expiry, from, Bound::Unbounded);
        let entries = entries.take(limit).collect::<Result<Vec<_>, _>>()?;
        let last = entries.last().filter(|_| entries.len() == limit).map(|(key, _)| key.clone());
        // This first check waits for the disk without the commit lock.
        let mut stale = Vec::new();
        for (entry_key, rest) in entries {
            match decode_entry(&entry_key, &rest) {
                Some((expiry_ms, key)) if self.is_current(expiry_ms, &key)? => {}
                _ => stale.push((entry_key, rest)),
            }
        }
        self.after =
            if stale.is_empty() { last } else { self.drop_stale(stale.into_iter())?.or(last) };
        Ok(self.after.is_some())
    }

    /// Drops those of the index entries that are stale, in one commit. If it stops early after
    /// [`MAX_PRUNE_TIME`], it returns the key of the last entry that it checked.
    fn drop_stale(
        &self,
        entries: impl Iterator<Item = (Bytes, Bytes)>,
    ) -> Result<Option<Bytes>, StoreError> {
        let mut stopped_at = None;
        // Check under the commit lock, because a commit could give a key the same expiry again.
        self.store.commit_with(|_| {
            let (mut stale, started) = (Vec::new(), Instant::now());
            for (entry_key, rest) in entries {
                match decode_entry(&entry_key, &rest) {
                    Some((expiry_ms, key)) if self.is_current(expiry_ms, &key)? => {}
                    _ => stale.push(Change::Remove(ColumnFamily::Expiry, entry_key.clone())),
                }
                if started.elapsed() > MAX_PRUNE_TIME {
                    stopped_at = Some(entry_key);
                    break;
                }
            }
            Ok(stale)
        })?;
        Ok(stopped_at)
    }

    /// Whether an index entry still matches its record's expiry.
    fn is_current(&self, expiry_ms: u64, key: &RecordKey) -> Result<bool, StoreError> {
        match self.expires_at(expiry_ms, key) {
            Ok(is_current) => Ok(is_current),
            Err(error @ StoreError::Corrupt(_)) => {
                tracing::warn!(?key, %error, "cannot expire a corrupt record");
                // After a restart, only this entry keeps the slot of a damaged intent closed.
                Ok(expiry_ms == TRANSACTION_EXPIRY_MS)
            }
            // Keep the entry of an unreadable record, and continue with the following ones.
            Err(error) if !error.is_fatal() => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Whether a record, or the first of its fields, expires at this time.
    fn expires_at(&self, expiry_ms: u64, key: &RecordKey) -> Result<bool, StoreError> {
        let records = &self.store.records;
        Ok(match records.header(key.as_bytes(), ReadMode::Blocking)? {
            Some(header) if header.expiry_ms == Some(expiry_ms) => true,
            Some(header) if header.kind == Kind::ExpiringHash => records
                .read(key.as_bytes(), ReadMode::Blocking)?
                .and_then(|record| record.field_expiry(key))
                .is_some_and(|fields| fields.first_ms == expiry_ms),
            _ => false,
        })
    }
}
