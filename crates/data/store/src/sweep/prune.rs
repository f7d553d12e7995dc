//! Shell. Drops stale entries from the expiry index before they are due.

use std::ops::Bound;

use bytes::Bytes;
use engine::ColumnFamily;

use super::before;
use crate::{ReadMode, Store, StoreError, TRANSACTION_EXPIRY_MS};

/// The number of entries that are checked for one commit.
const MAX_PRUNED_ENTRIES: usize = 256;
/// Fewer stale entries are not worth a pass over the index.
const MIN_STALE_ENTRIES: u64 = 10_000;

impl Store {
    /// Drops the stale index entries from `expiry_ms` on. Use this for expiry times so far in the
    /// future that the sweeper never reaches them.
    pub fn prune_index_from(&self, expiry_ms: u64) -> Result<(), StoreError> {
        let mut pruner = Pruner { store: self.clone(), after: Some(before(expiry_ms)) };
        while pruner.prune(MAX_PRUNED_ENTRIES)? {}
        Ok(())
    }
}

/// One pass over the expiry index.
pub struct Pruner {
    store: Store,
    after: Option<Bytes>,
}

impl Pruner {
    /// Starts at the earliest expiry.
    pub const fn new(store: Store) -> Self {
        Self { store, after: None }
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
        let entries = self.store.engine.scan(ColumnFamily::Expiry, from, Bound::Unbounded);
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
        Ok(self.after.is_some())
    }
}
