//! Shell. The expiry index, and the sweeper that finds expired records with it.
//!
//! Each record with a TTL has an index entry, written in the same batch. Its key is the expiry (8
//! bytes, big-endian) followed by the record key; any part that exceeds the engine's key limit is
//! stored as the value. Entries of overwritten or removed records are stale. The sweeper drops them
//! when they are due, or earlier if they become the majority.
//!
//! A hash with field TTLs has a further entry, for the time at which its first field expires.
//!
//! Checking an entry is a random read, so a large backlog is removed by a [lap](lap) instead.

mod lap;
mod late_entries;
mod prune;

use std::ops::Bound;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use engine::{Change, ColumnFamily, LazyValue, RANDOM_READ_BYTES};
use tokio::time::Instant;

use super::{Kind, Op, ReadMode, Record, RecordKey, Store, StoreError, TRANSACTION_EXPIRY_MS};
use lap::Lap;
pub(super) use late_entries::LateEntries;
pub use prune::Pruner;

/// The longest key that the engine accepts.
const MAX_ENGINE_KEY_BYTES: usize = 65_535;
const EXPIRY_BYTES: usize = 8;
/// Limits the time spent under the commit lock, because checking an entry may wait for the disk.
/// Writes wait for that lock, and so do the reads that follow them on a router's connection.
const MAX_PRUNE_TIME: Duration = Duration::from_millis(1);
/// A step passes at most this many removed entries.
const MAX_STEP_REMOVED: usize = 16_384;
/// A step ends after this many reads from the disk.
const MAX_STEP_COLD_READS: u64 = 32;
/// A scan reads about this much with each request to the disk.
const SCAN_REQUEST_BYTES: u64 = 64 << 10;
/// A smaller backlog takes a second or two of random reads, and never gets a lap.
const MIN_LAP_READS: u64 = 512;
/// The entries that fall due within this time count as backlog, apart from as many as can be looked
/// up meanwhile. The first seconds of a burst would otherwise be spent on random reads.
const LOOKAHEAD_MS: u64 = 2_000;
const LOOKAHEAD_READS: u64 = 1_000;
/// A lap waits for the keys that expire within this time of the backlog's start, and for at most
/// this many. The rest of a burst would otherwise need a second lap.
const MAX_GATHERED_MS: u64 = 10_000;
const MAX_GATHERED_ENTRIES: usize = 1 << 18;

/// The key and the value of an index entry.
type Entry = (Bytes, Bytes);

/// Returns the key and value of a record's entry in the expiry index.
pub(super) fn index_entry(expiry_ms: u64, key: &RecordKey) -> (Bytes, Bytes) {
    let mut key = key.as_bytes().clone();
    let rest = key.split_off(key.len().min(MAX_ENGINE_KEY_BYTES - EXPIRY_BYTES));
    let mut entry = BytesMut::with_capacity(EXPIRY_BYTES + key.len());
    entry.put_u64(expiry_ms);
    entry.put(key);
    (entry.freeze(), rest)
}

/// Returns when the first field expires of the hash that `op` writes, if its fields have TTLs.
pub(super) fn field_expiry_ms(op: &Op) -> Option<u64> {
    Some(Record::decode(op.record()?.clone()).ok()?.field_expiry(op.key())?.first_ms)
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

    /// Drops those of the index entries that are stale, and returns the others.
    fn drop_stale(&self, entries: Vec<Entry>) -> Result<Vec<Entry>, StoreError> {
        let mut entries = entries.into_iter();
        let mut current = Vec::new();
        while !entries.as_slice().is_empty() {
            // Check under the commit lock, because a commit could give a key the same expiry again.
            self.commit_with(|_| {
                let mut stale = Vec::new();
                let started = Instant::now();
                for entry in entries.by_ref() {
                    match self.current_key(&entry, ReadMode::Blocking)? {
                        Some(_) => current.push(entry),
                        None => stale.push(Change::Remove(ColumnFamily::Expiry, entry.0)),
                    }
                    if started.elapsed() > MAX_PRUNE_TIME {
                        break;
                    }
                }
                Ok(stale)
            })?;
        }
        Ok(current)
    }

    /// Returns the key of an index entry if the entry still matches its record's expiry.
    fn current_key(
        &self,
        (entry_key, rest): &Entry,
        mode: ReadMode,
    ) -> Result<Option<RecordKey>, StoreError> {
        let Some((expiry_ms, key)) = decode_entry(entry_key, rest) else { return Ok(None) };
        let is_current = match self.expiry_times(&key, mode) {
            Ok(times) => times.contains(&Some(expiry_ms)),
            Err(error @ StoreError::Corrupt(_)) => {
                tracing::warn!(?key, %error, "cannot expire a corrupt record");
                // After a restart, only this entry keeps the slot of a damaged intent closed.
                expiry_ms == TRANSACTION_EXPIRY_MS
            }
            Err(error @ StoreError::WouldBlock) => return Err(error),
            // Keep the entry of an unreadable record, and continue with the following ones.
            Err(error) if !error.is_fatal() => true,
            Err(error) => return Err(error),
        };
        Ok(is_current.then_some(key))
    }

    /// When a record expires, and when the first of its fields does.
    fn expiry_times(
        &self,
        key: &RecordKey,
        mode: ReadMode,
    ) -> Result<[Option<u64>; 2], StoreError> {
        let Some(header) = self.records.header(key.as_bytes(), mode)? else { return Ok([None; 2]) };
        let mut fields = None;
        if header.kind == Kind::ExpiringHash {
            fields = self.records.read(key.as_bytes(), mode)?.and_then(|it| it.field_expiry(key));
        }
        Ok([header.expiry_ms, fields.map(|fields| fields.first_ms)])
    }

    /// Iterates over the index entries from `from` up to those of `last_ms`. A removed one has no
    /// value.
    fn index_entries(
        &self,
        from: &[u8],
        last_ms: u64,
    ) -> impl Iterator<Item = Result<(Bytes, Option<Bytes>), StoreError>> + use<> {
        let end = last_ms.saturating_add(1).to_be_bytes();
        let scan = || {
            self.engine.scan_lazy(
                ColumnFamily::Expiry,
                Bound::Excluded(from),
                Bound::Excluded(&end),
            )
        };
        let entries = (*from < end[..]).then(scan);
        entries.into_iter().flatten().map(|entry| {
            let (key, rest) = entry?;
            Ok((key, rest.map(LazyValue::load).transpose()?))
        })
    }
}

/// The time of an index entry, or of a position between two entries.
fn time_of(entry_key: &[u8]) -> u64 {
    entry_key.first_chunk().copied().map_or(0, u64::from_be_bytes)
}

/// The position just before the index entries of this time.
fn before(expiry_ms: u64) -> Bytes {
    Bytes::copy_from_slice(&expiry_ms.to_be_bytes())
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

/// What a [`Sweeper`] has read from the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SweepCost {
    /// The records that were looked up and were not in memory.
    pub n_random_reads: u64,
    /// The size on disk of the records that laps have scanned.
    pub n_scanned_bytes: u64,
}

impl SweepCost {
    /// What this counts for in the budget for background reads.
    pub const fn n_bytes(self) -> u64 {
        self.n_random_reads * RANDOM_READ_BYTES + self.n_scanned_bytes
    }
}

/// Passes over the due entries of the expiry index in rounds, so that entries that cannot be
/// removed yet do not block later ones. A store must have only one at a time.
pub struct Sweeper {
    store: Store,
    /// The position in the index, or `None` between two rounds.
    after: Option<Bytes>,
    /// The time at which the next round starts. The index has no earlier entry, apart from those
    /// that this round has yet to reach and the [`LateEntries`].
    floor_ms: u64,
    /// The entries of the keys that the last step has returned.
    returned: Vec<Entry>,
    /// The entries that have been checked since the backlog was last measured, and how many of them
    /// needed the disk.
    n_checked: u64,
    n_cold: u64,
    /// The number of entries that the backlog had then.
    n_backlog: u64,
    /// When the entries that were about to fall due were last counted.
    looked_ahead_ms: Option<u64>,
    /// When the next lap starts, if the sweeper is waiting for one.
    planned_lap_ms: Option<u64>,
    lap: Option<Lap>,
    /// When the last lap started. Another one would keep the same entries, so they do not count.
    lapped_ms: u64,
    cost: SweepCost,
}

impl Sweeper {
    /// Creates a sweeper that starts at the earliest expiry.
    pub fn new(store: Store) -> Self {
        Self {
            store,
            after: None,
            floor_ms: 0,
            returned: Vec::new(),
            n_checked: 0,
            n_cold: 0,
            n_backlog: 0,
            looked_ahead_ms: None,
            planned_lap_ms: None,
            lap: None,
            lapped_ms: 0,
            cost: SweepCost::default(),
        }
    }

    /// Returns up to `limit` expired keys, and drops stale entries. The entries of these keys are
    /// dropped by the next call, if their removal has been committed by then.
    pub fn next(&mut self, now_ms: u64, limit: usize) -> Result<ExpiredKeys, StoreError> {
        if let Some(lap) = &mut self.lap {
            let keys = lap.next(&self.store, now_ms, limit, &mut self.cost);
            if keys.is_none() {
                self.floor_ms = lap.first_kept_ms();
                self.after = None;
                self.lap = None;
            }
            return Ok(ExpiredKeys { keys: keys.unwrap_or_default(), has_more: true });
        }
        if self.planned_lap_ms.is_some() {
            return Ok(ExpiredKeys::default());
        }
        let returned = std::mem::take(&mut self.returned);
        let checked =
            self.drop_all_stale(returned).and_then(|()| self.check_entries(now_ms, limit));
        // Some entries may have been passed without being dropped.
        checked.inspect_err(|_| self.floor_ms = 0)
    }

    /// The expiry time at which the sweeper is working, unless it has caught up. It stands still
    /// during a lap.
    pub fn backlog_start_ms(&self) -> Option<u64> {
        self.after.as_deref().map(time_of)
    }

    /// Returns the cost since the last call.
    pub fn take_cost(&mut self) -> SweepCost {
        std::mem::take(&mut self.cost)
    }

    /// Starts a lap if that would read less than looking up the backlog. Call it between two steps.
    pub fn consider_lap(&mut self, now_ms: u64) -> Result<(), StoreError> {
        let Some(after) = self.after.clone().filter(|_| self.lap.is_none()) else { return Ok(()) };
        if self.planned_lap_ms.is_none() && self.is_lap_cheaper(&after, now_ms) {
            let last_ms = time_of(&after).saturating_add(MAX_GATHERED_MS);
            let soon = self.store.index_entries(&before(now_ms), last_ms).map_while(Result::ok);
            let last = soon.take(MAX_GATHERED_ENTRIES).last();
            self.planned_lap_ms = Some(last.map_or(now_ms, |(entry_key, _)| time_of(&entry_key)));
        }
        // The wait also ends if the clock has moved backwards.
        let is_due = |start_ms: &mut u64| *start_ms <= now_ms || now_ms < time_of(&after);
        if self.planned_lap_ms.take_if(is_due).is_some() {
            let returned = self.returned.drain(..).map(|(entry_key, _)| time_of(&entry_key));
            self.floor_ms = returned.fold(self.floor_ms.min(time_of(&after)), u64::min);
            self.n_backlog = 0;
            self.lapped_ms = now_ms;
            self.lap = Some(Lap::start(&self.store, self.floor_ms, now_ms)?);
        }
        Ok(())
    }

    fn is_lap_cheaper(&mut self, after: &Bytes, now_ms: u64) -> bool {
        // Measuring passes each entry, which costs much less than a read.
        if self.n_cold < MAX_STEP_COLD_READS.max(self.n_backlog / MAX_STEP_COLD_READS / 8) {
            return false;
        }
        let scanned_bytes = self.store.table_statistics().scanned_bytes;
        let lap_reads = (scanned_bytes / SCAN_REQUEST_BYTES).max(MIN_LAP_READS);
        let n_worthwhile = lap_reads.saturating_mul(self.n_checked) / self.n_cold;
        let first_new = before(self.lapped_ms.min(now_ms).saturating_add(1)).max(after.clone());
        let count = |after: &[u8], last_ms, limit: u64| {
            let entries = self.store.index_entries(after, last_ms).map_while(Result::ok);
            let live = entries.filter(|(_, rest)| rest.is_some());
            live.take(usize::try_from(limit).unwrap_or(usize::MAX)).count() as u64
        };
        self.n_backlog = count(&first_new, now_ms, n_worthwhile);
        if self.looked_ahead_ms.is_none_or(|last| last.abs_diff(now_ms) >= LOOKAHEAD_MS / 2) {
            self.looked_ahead_ms = Some(now_ms);
            let n_cleared = LOOKAHEAD_READS.saturating_mul(self.n_checked) / self.n_cold;
            let n_soon = count(
                &before(now_ms.saturating_add(1)),
                now_ms.saturating_add(LOOKAHEAD_MS),
                n_cleared.saturating_add(n_worthwhile - self.n_backlog),
            );
            self.n_backlog += n_soon.saturating_sub(n_cleared);
        }
        self.n_checked = 0;
        self.n_cold = 0;
        self.n_backlog >= n_worthwhile
    }

    fn check_entries(&mut self, now_ms: u64, limit: usize) -> Result<ExpiredKeys, StoreError> {
        // The clock may have moved backwards since the last call.
        if let Some(ahead) = self.after.take_if(|after| time_of(after) > now_ms) {
            self.floor_ms = self.floor_ms.min(time_of(&ahead));
        }
        let mut after = match self.after.clone() {
            Some(after) => after,
            None => {
                let late_ms = self.store.with_commit_lock(LateEntries::take_earliest_ms)?;
                before(std::mem::replace(&mut self.floor_ms, u64::MAX).min(late_ms))
            }
        };
        let mut found = ExpiredKeys::default();
        let mut stale = Vec::new();
        let mut n_removed = 0;
        let n_cold_before = self.n_cold;
        for entry in self.store.index_entries(&after, now_ms) {
            let (entry_key, rest) = entry?;
            after = entry_key.clone();
            match rest.map(|rest| (entry_key, rest)) {
                Some(entry) => match self.check(&entry)? {
                    Some(key) => {
                        found.keys.push(key);
                        self.returned.push(entry);
                    }
                    None => stale.push(entry),
                },
                None => n_removed += 1,
            }
            found.has_more = found.keys.len() + stale.len() == limit
                || n_removed == MAX_STEP_REMOVED
                || self.n_cold - n_cold_before == MAX_STEP_COLD_READS;
            if found.has_more {
                break;
            }
        }
        if !found.has_more {
            self.n_checked = 0;
            self.n_cold = 0;
            self.n_backlog = 0;
            // The round has started beyond the present time if the clock has moved backwards.
            self.floor_ms = self.floor_ms.min(time_of(&after).max(now_ms.saturating_add(1)));
        }
        self.after = found.has_more.then_some(after);
        self.drop_all_stale(stale)?;
        Ok(found)
    }

    /// Returns the key of an entry that is current.
    fn check(&mut self, entry: &Entry) -> Result<Option<RecordKey>, StoreError> {
        self.n_checked += 1;
        match self.store.current_key(entry, ReadMode::NonBlocking) {
            Err(StoreError::WouldBlock) => {
                self.n_cold += 1;
                self.cost.n_random_reads += 1;
                self.store.current_key(entry, ReadMode::Blocking)
            }
            checked => checked,
        }
    }

    /// Leaves the entries that are current to the next round.
    fn drop_all_stale(&mut self, entries: Vec<Entry>) -> Result<(), StoreError> {
        let kept = self.store.drop_stale(entries)?;
        self.floor_ms = kept.iter().map(|(key, _)| time_of(key)).fold(self.floor_ms, u64::min);
        Ok(())
    }
}
