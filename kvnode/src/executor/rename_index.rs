//! Pure. An in-memory index of a shard's unfinished renames, so that commands can check for locked
//! keys without reading the store.

use std::collections::{BTreeMap, BTreeSet};

use invariant::invariant;
use renaming::{Intents, Rename};
use ring::{DatabaseSet, Point};
use store::RecordKey;

/// The database that stores intents, the records of unfinished renames. No client can select it.
pub(super) const INTENTS_DATABASE: u8 = 17;
const _: () = assert!(INTENTS_DATABASE != router_protocol::MARKER_DATABASE);
/// Maximum size of one report of abandoned renames. The rest follow in later reports.
const MAX_REPORTED_BYTES: usize = 256 << 10;
/// Bytes charged per reported rename, in addition to its two key names.
const REPORTED_OVERHEAD_BYTES: usize = 256;

/// An index of the stored intents in the ranges that this shard owns.
#[derive(Debug, Default)]
pub(super) struct Renames {
    intents: BTreeMap<RecordKey, Intents>,
    locked: BTreeSet<RecordKey>,
    /// Where the next report starts, so that renames which cannot be finished do not hide others.
    n_skipped: usize,
    /// Whether an intent record was removed since this flag was last reset.
    pub(super) has_removed: bool,
}

impl Renames {
    /// Whether commands on this key must wait for its rename.
    #[inline]
    pub(super) fn is_locked(&self, key: &RecordKey) -> bool {
        !self.locked.is_empty() && self.locked.contains(key)
    }

    /// The point of a locked key in one of these databases, if there is any.
    pub(super) fn locked_in(&self, databases: ring::DatabaseSet) -> Option<ring::Point> {
        let is_covered = |key: &&RecordKey| key.database().is_some_and(|it| databases.contains(it));
        self.locked.iter().find(is_covered).map(RecordKey::point)
    }

    /// Whether the value of a rename to this shard may be under both names.
    pub(super) fn has_commit(&self) -> bool {
        self.intents.values().any(Intents::has_commit)
    }

    /// Replaces the indexed intents of a record.
    pub(super) fn set(&mut self, record_key: &RecordKey, intents: Intents) {
        let key = |database: u8| {
            // The database is XORed into the point, so this swaps one database for the other.
            let point = record_key.point().0 ^ u128::from(INTENTS_DATABASE ^ database);
            RecordKey::with_point(Point(point), record_key.key())
        };
        for database in self.intents.remove(record_key).iter().flat_map(Intents::locked_databases) {
            self.locked.remove(&key(database));
        }
        self.locked.extend(intents.locked_databases().map(key));
        if intents.is_empty() {
            self.has_removed = true;
        } else {
            self.intents.insert(record_key.clone(), intents);
        }
        invariant!(self.locked.is_empty() || !self.intents.is_empty(), "only intents lock keys");
    }

    /// The databases that have an unfinished rename.
    pub(super) fn databases(&self) -> DatabaseSet {
        // At the end of time, every rename counts as abandoned.
        let renames = self.intents.values().flat_map(|intents| intents.abandoned(u64::MAX));
        renames.map(|rename| rename.database).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&RecordKey, &Intents)> {
        self.intents.iter()
    }

    pub(super) fn into_record_keys(self) -> impl Iterator<Item = RecordKey> {
        self.intents.into_keys()
    }

    /// Returns the next group of abandoned renames to report to routers.
    pub(super) fn next_report(&mut self, now_ms: u64) -> Vec<Rename> {
        let mut n_bytes = 0;
        let fits = |Rename { source, target, .. }: &&Rename| {
            n_bytes += source.len() + target.len() + REPORTED_OVERHEAD_BYTES;
            n_bytes <= MAX_REPORTED_BYTES
        };
        let abandoned = self.intents.values().flat_map(|intents| intents.abandoned(now_ms));
        let reported: Vec<_> = abandoned.skip(self.n_skipped).take_while(fits).cloned().collect();
        let has_more = n_bytes > MAX_REPORTED_BYTES;
        self.n_skipped = if has_more { self.n_skipped + reported.len() } else { 0 };
        reported
    }
}

#[cfg(test)]
mod tests {
    use renaming::{CurrentRecord, Request, Step};

    use super::*;

    #[test]
    fn reports_are_bounded_and_rotate() {
        let mut renames = Renames::default();
        for id in 0..6 {
            let (source, target) = (vec![id; MAX_REPORTED_BYTES / 5], vec![id]);
            let rename = Rename { id: id.into(), database: 0, source, target };
            let mut intents = Intents::default();
            intents.apply(&Request { rename, step: Step::Open }, CurrentRecord::default(), 0);
            renames.set(&RecordKey::with_point(Point(id.into()), &[id]), intents);
        }
        let mut ids = || Vec::from_iter(renames.next_report(u64::MAX).iter().map(|it| it.id));
        assert_eq!([ids(), ids(), ids()], [vec![0, 1, 2, 3], vec![4, 5], vec![0, 1, 2, 3]]);
    }
}
