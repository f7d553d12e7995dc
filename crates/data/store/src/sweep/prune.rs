//! Shell. Drops stale entries from the expiry index before they are due.

use std::ops::Bound;

use bytes::{Buf as _, Bytes};
use engine::{Change, ColumnFamily};

use super::{before, time_of};
use crate::{ReadMode, Store, StoreError, TRANSACTION_EXPIRY_MS};

/// The number of entries that are checked for one commit.
const MAX_PRUNED_ENTRIES: usize = 256;
/// Fewer stale entries are not worth a pass over the index.
const MIN_STALE_ENTRIES: u64 = 10_000;
/// The key in [`ColumnFamily::Meta`] for the progress of the periodic pass: when it has started,
/// and the expiry time at which it continues. Both are big-endian Unix milliseconds.
const PROGRESS_KEY: &[u8] = b"pruned";
/// The periodic pass stores its progress after this many steps.
const STEPS_PER_SAVE: u32 = 64;

impl Store {
    /// Drops the stale index entries from `expiry_ms` on. Use this for expiry times so far in the
    /// future that the sweeper never reaches them.
    pub fn prune_index_from(&self, expiry_ms: u64) -> Result<(), StoreError> {
        let mut pruner = Pruner { after: Some(before(expiry_ms)), ..Pruner::new(self.clone()) };
        while pruner.prune(MAX_PRUNED_ENTRIES)? {}
        Ok(())
    }
}

/// One pass over the expiry index.
pub struct Pruner {
    store: Store,
    after: Option<Bytes>,
    /// When the pass has started, if it is a periodic one.
    started_ms: Option<u64>,
    n_steps: u32,
}

impl Pruner {
    /// Starts at the earliest expiry.
    pub const fn new(store: Store) -> Self {
        Self { store, after: None, started_ms: None, n_steps: 0 }
    }

    /// Starts a pass once in each [interval](crate::Pipeline::leftover_interval), or continues an
    /// unfinished one. It leaves the entries that are due within that interval to the sweeper.
    /// The first pass is due half an interval after the first call that finds other entries.
    pub fn periodic(store: Store, now_ms: u64) -> Result<Option<Self>, StoreError> {
        let interval_ms = u64::try_from(store.leftover_interval().as_millis()).unwrap_or(u64::MAX);
        let stored = store.engine.get(ColumnFamily::Meta, PROGRESS_KEY)?;
        let progress = stored.and_then(|mut it| it.try_get_u64().ok().zip(it.try_get_u64().ok()));
        let (started_ms, next_ms) = match progress {
            Some((started_ms, next_ms)) if next_ms < TRANSACTION_EXPIRY_MS => (started_ms, next_ms),
            Some((started_ms, _)) if started_ms.abs_diff(now_ms) < interval_ms => return Ok(None),
            Some(_) => (now_ms, 0),
            None => {
                let first = before(now_ms.saturating_add(interval_ms));
                let mut entries = store.index_entries(&first, TRANSACTION_EXPIRY_MS - 1);
                if entries.next().transpose()?.is_some() {
                    let started_ms = Some(now_ms.saturating_sub(interval_ms / 2));
                    Self { started_ms, ..Self::new(store) }.save_progress()?;
                }
                return Ok(None);
            }
        };
        let next_ms = next_ms.max(now_ms.saturating_add(interval_ms));
        let after = Some(before(next_ms.min(TRANSACTION_EXPIRY_MS - 1)));
        Ok(Some(Self { store, after, started_ms: Some(started_ms), n_steps: 0 }))
    }

    /// When the pass has started, if it is a [periodic](Self::periodic) one.
    pub const fn started_ms(&self) -> Option<u64> {
        self.started_ms
    }

    /// Whether most entries are stale, given the number of live records that have an expiry. This
    /// scans up to twice that many entries.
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
        let reserved = TRANSACTION_EXPIRY_MS.to_be_bytes();
        let to = self.started_ms.map_or(Bound::Unbounded, |_| Bound::Excluded(&reserved[..]));
        let entries = self.store.engine.scan(ColumnFamily::Expiry, from, to);
        let entries = entries.take(limit).collect::<Result<Vec<_>, _>>()?;
        let last = entries.last().filter(|_| entries.len() == limit).map(|(key, _)| key.clone());
        // This first check waits for the disk without the commit lock.
        let mut stale = Vec::new();
        for entry in entries {
            if self.store.current_key(&entry, ReadMode::Blocking)?.is_none() {
                stale.push(entry);
            }
        }
        self.store.drop_stale(stale)?;
        self.after = last;
        self.n_steps = self.n_steps.saturating_add(1);
        if self.after.is_none() || self.n_steps.is_multiple_of(STEPS_PER_SAVE) {
            self.save_progress()?;
        }
        Ok(self.after.is_some())
    }

    fn save_progress(&self) -> Result<(), StoreError> {
        let Some(started_ms) = self.started_ms else { return Ok(()) };
        let next_ms = self.after.as_deref().map_or(u64::MAX, time_of);
        let progress = [started_ms, next_ms].map(u64::to_be_bytes).concat();
        let change = Change::Put(ColumnFamily::Meta, PROGRESS_KEY.into(), progress.into());
        self.store.commit_with(|_| Ok(vec![change]))
    }
}
