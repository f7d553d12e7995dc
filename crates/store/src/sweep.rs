//! Shell. The index of expiries, and the reader of what is due.
//!
//! Each record with an expiry has an index entry, written in the same batch: expiry (8 bytes,
//! big-endian), then the record key. What does not fit into an engine's key is in the entry's
//! value. Entries of records that were overwritten or removed stay until they are due, unless
//! they become the majority; the reader drops them.

use std::ops::Bound;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use engine::{Change, Table};
use tokio::time::Instant;

use super::record::RecordHead;
use super::{RecordKey, Store, StoreError};

/// The longest key that the engine takes.
const MAX_ENGINE_KEY_BYTES: usize = 65_535;
const EXPIRY_BYTES: usize = 8;
/// Entries that one commit prunes, and the time after which it takes no more: other writers wait,
/// and checking an entry loads its record, which may be large.
const MAX_PRUNED_ENTRIES: usize = 256;
const MAX_PRUNE_TIME: Duration = Duration::from_millis(5);
/// Fewer stale entries are not worth a pass over the index.
const MIN_STALE_ENTRIES: u64 = 10_000;

/// Key and value of an index entry.
pub(super) fn index_entry(expiry_ms: u64, key: &RecordKey) -> (Bytes, Bytes) {
    let mut key = key.as_bytes().clone();
    let rest = key.split_off(key.len().min(MAX_ENGINE_KEY_BYTES - EXPIRY_BYTES));
    let mut entry = BytesMut::with_capacity(EXPIRY_BYTES + key.len());
    entry.put_u64(expiry_ms);
    entry.put(key);
    (entry.freeze(), rest)
}

pub(super) fn decode_entry(key: &[u8], rest: &[u8]) -> Option<(u64, RecordKey)> {
    let (expiry, head) = key.split_first_chunk::<EXPIRY_BYTES>()?;
    let record_key = RecordKey::from_raw([head, rest].concat().into())?;
    Some((u64::from_be_bytes(*expiry), record_key))
}

impl Store {
    /// The keys of the index entries from this expiry on. Their records may be gone.
    pub fn indexed_from(
        &self,
        expiry_ms: u64,
    ) -> impl Iterator<Item = Result<RecordKey, StoreError>> + use<> {
        let start = expiry_ms.to_be_bytes();
        let entries = self.engine.scan(Table::Expiry, Bound::Included(&start), Bound::Unbounded);
        let key_of = |(key, rest): (Bytes, Bytes)| decode_entry(&key, &rest).map(|(_, key)| key);
        entries.filter_map(move |entry| entry.map(key_of).transpose())
    }

    /// Drops the stale ones among these entries, for an expiry that never comes due.
    pub fn prune_index_from(&self, expiry_ms: u64) -> Result<(), StoreError> {
        let after = Some(Bytes::copy_from_slice(&expiry_ms.to_be_bytes()));
        let mut sweeper = Sweeper { store: self.clone(), after };
        while sweeper.prune(MAX_PRUNED_ENTRIES)? {}
        Ok(())
    }
}

/// What a look at the index found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Due {
    /// Keys whose committed record has expired. They are to be looked at again by the executor,
    /// which may have overwritten them since, or may not be allowed to remove them.
    pub keys: Vec<RecordKey>,
    /// Whether there may be more due now.
    pub has_more: bool,
}

/// Goes through all due entries of the index, piece by piece, then begins again; so entries that
/// nobody may remove at the moment do not hide those behind them.
pub struct Sweeper {
    store: Store,
    after: Option<Bytes>,
}

impl Sweeper {
    /// One that begins with the soonest expiry.
    pub const fn new(store: Store) -> Self {
        Self { store, after: None }
    }

    /// The next piece: a look at `limit` entries at most.
    pub fn next(&mut self, now_ms: u64, limit: usize) -> Result<Due, StoreError> {
        let end = now_ms.saturating_add(1).to_be_bytes();
        // The time may have fallen since.
        let after = self.after.as_deref().filter(|after| **after < end[..]);
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.store.engine.scan(Table::Expiry, from, Bound::Excluded(&end));
        let (mut keys, mut stale, mut n_seen, mut last) = (Vec::new(), Vec::new(), 0, None);
        for entry in entries.take(limit) {
            let (entry_key, rest) = entry?;
            match decode_entry(&entry_key, &rest) {
                Some((expiry_ms, key)) if self.is_current(expiry_ms, &key)? => keys.push(key),
                _ => stale.push(Change::Remove(Table::Expiry, entry_key.clone())),
            }
            n_seen += 1;
            last = Some(entry_key);
        }
        let has_more = n_seen == limit;
        self.after = last.filter(|_| has_more);
        if !stale.is_empty() {
            self.store.change(|_| Ok(stale))?;
        }
        Ok(Due { keys, has_more })
    }

    /// Whether most entries are stale, given the number of live records that have an expiry.
    pub fn is_mostly_stale(&self, n_expiring: u64) -> bool {
        let enough = n_expiring.saturating_add(n_expiring.max(MIN_STALE_ENTRIES));
        let entries = self.store.engine.scan(Table::Expiry, Bound::Unbounded, Bound::Unbounded);
        entries.map_while(Result::ok).nth(usize::try_from(enough).unwrap_or(usize::MAX)).is_some()
    }

    /// Drops the stale ones among the next `limit` entries, due or not; whether more may follow.
    pub fn prune(&mut self, limit: usize) -> Result<bool, StoreError> {
        let after = self.after.take();
        let from = after.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let entries = self.store.engine.scan(Table::Expiry, from, Bound::Unbounded);
        let entries = entries.take(limit).collect::<Result<Vec<_>, _>>()?;
        let mut last =
            entries.last().filter(|_| entries.len() == limit).map(|(key, _)| key.clone());
        // No commit may come in between: it could give a key the same expiry again.
        self.store.change(|_| {
            let (mut stale, began) = (Vec::new(), Instant::now());
            for (entry_key, rest) in entries {
                match decode_entry(&entry_key, &rest) {
                    Some((expiry_ms, key)) if self.is_current(expiry_ms, &key)? => {}
                    _ => stale.push(Change::Remove(Table::Expiry, entry_key.clone())),
                }
                if began.elapsed() > MAX_PRUNE_TIME {
                    last = Some(entry_key);
                    break;
                }
            }
            Ok(stale)
        })?;
        self.after = last;
        Ok(self.after.is_some())
    }

    fn is_current(&self, expiry_ms: u64, key: &RecordKey) -> Result<bool, StoreError> {
        let record = match self.store.records.get(key.as_bytes()) {
            Ok(Some(record)) => record,
            Ok(None) => return Ok(false),
            // It stays, and those behind it have their turn.
            Err(error) if !error.is_fatal() => return Ok(true),
            Err(error) => return Err(error),
        };
        match RecordHead::decode(&record) {
            Ok(head) => Ok(head.expiry_ms == Some(expiry_ms)),
            Err(error) => {
                tracing::warn!(?key, %error, "a damaged record cannot expire");
                Ok(false)
            }
        }
    }
}
