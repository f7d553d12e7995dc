//! Pure. The snapshots that a shard has open, with the limits on their number and lifetime.

use std::collections::BTreeMap;
use std::time::Duration;

use ring::RangeSet;
use shard_api::{MAX_SNAPSHOT_IDLE_SECONDS, SNAPSHOT_KEEP_ALIVE_INTERVAL, SnapshotId};

/// Each snapshot pins memtables and SST files. Two allow an export during a scheduled backup.
pub(super) const MAX_SNAPSHOTS: usize = 2;
const MAX_IDLE_TIME: Duration = Duration::from_secs(MAX_SNAPSHOT_IDLE_SECONDS);
const MAX_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// A snapshot that is unused for this long has probably lost its reader. It makes room for a new
/// one if necessary, so that killed backups do not block the next one until they expire.
const ABANDONED_AFTER: Duration = SNAPSHOT_KEEP_ALIVE_INTERVAL.saturating_mul(3);

/// Why a snapshot cannot be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NoRoom {
    #[error("{MAX_SNAPSHOTS} other backups or exports are running; wait until one has finished")]
    Full,
    #[error("a snapshot with this ID is already open")]
    Duplicate,
}

/// Open snapshots of type `S`. All times are on a monotonic clock.
#[derive(Debug)]
pub(super) struct Catalog<S>(BTreeMap<SnapshotId, Entry<S>>);

#[derive(Debug)]
struct Entry<S> {
    snapshot: S,
    /// The ranges for which the snapshot is valid, or `None` until it is confirmed.
    ranges: Option<RangeSet>,
    opened_at: Duration,
    used_at: Duration,
}

impl<S> Catalog<S> {
    pub(super) const fn new() -> Self {
        Self(BTreeMap::new())
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Checks that a snapshot could be inserted, and returns the one that it would evict.
    pub(super) fn check_room(
        &self,
        id: SnapshotId,
        now: Duration,
    ) -> Result<Option<SnapshotId>, NoRoom> {
        if self.0.contains_key(&id) {
            return Err(NoRoom::Duplicate);
        }
        if self.0.len() < MAX_SNAPSHOTS {
            return Ok(None);
        }
        let least_recent = self.0.iter().min_by_key(|(_, entry)| entry.used_at);
        let abandoned = least_recent.filter(|(_, entry)| now >= entry.used_at + ABANDONED_AFTER);
        abandoned.map(|(id, _)| Some(*id)).ok_or(NoRoom::Full)
    }

    /// Adds a snapshot, which cannot be read until it is confirmed.
    pub(super) fn insert(
        &mut self,
        id: SnapshotId,
        snapshot: S,
        now: Duration,
    ) -> Result<(), NoRoom> {
        if let Some(evicted) = self.check_room(id, now)? {
            self.remove(evicted);
        }
        self.0.insert(id, Entry { snapshot, ranges: None, opened_at: now, used_at: now });
        Ok(())
    }

    /// Makes a snapshot readable in these ranges. Returns whether it is still open.
    pub(super) fn confirm(&mut self, id: SnapshotId, ranges: RangeSet) -> bool {
        self.0.get_mut(&id).map(|entry| entry.ranges = Some(ranges)).is_some()
    }

    /// Returns a confirmed snapshot with its ranges, and restarts its idle timeout.
    pub(super) fn renew(&mut self, id: SnapshotId, now: Duration) -> Option<(&S, &RangeSet)> {
        let Entry { snapshot, ranges, used_at, .. } = self.0.get_mut(&id)?;
        let ranges = ranges.as_ref()?;
        *used_at = now;
        Some((snapshot, ranges))
    }

    /// Whether the snapshot is open and within its time limits.
    pub(super) fn is_live(&self, id: SnapshotId, now: Duration) -> bool {
        self.0.get(&id).is_some_and(|entry| {
            let max_idle = if entry.ranges.is_some() { MAX_IDLE_TIME } else { ABANDONED_AFTER };
            now < entry.used_at + max_idle && now < entry.opened_at + MAX_LIFETIME
        })
    }

    pub(super) fn remove(&mut self, id: SnapshotId) {
        self.0.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: Duration = Duration::ZERO;
    const MS: Duration = Duration::from_millis(1);
    const A: SnapshotId = SnapshotId(1);
    const B: SnapshotId = SnapshotId(2);
    const C: SnapshotId = SnapshotId(3);

    fn confirmed(ids: &[SnapshotId]) -> Catalog<()> {
        let mut catalog = Catalog::new();
        for &id in ids {
            catalog.insert(id, (), START).unwrap();
            assert!(catalog.confirm(id, RangeSet::full()));
        }
        catalog
    }

    #[test]
    fn only_an_abandoned_snapshot_makes_room_for_a_new_one() {
        let mut catalog = confirmed(&[A, B]);
        assert_eq!(catalog.insert(C, (), ABANDONED_AFTER - MS), Err(NoRoom::Full));
        assert_eq!(catalog.insert(A, (), ABANDONED_AFTER), Err(NoRoom::Duplicate));
        catalog.renew(A, MS).unwrap();
        catalog.insert(C, (), ABANDONED_AFTER).unwrap();
        assert_eq!([A, B, C].map(|id| catalog.is_live(id, ABANDONED_AFTER)), [true, false, true]);
        assert!(!catalog.confirm(B, RangeSet::full()));
    }

    #[test]
    fn an_unconfirmed_snapshot_is_unreadable_and_expires_early() {
        let mut catalog = Catalog::new();
        catalog.insert(A, (), START).unwrap();
        assert_eq!(catalog.renew(A, MS), None);
        assert!(catalog.is_live(A, ABANDONED_AFTER - MS) && !catalog.is_live(A, ABANDONED_AFTER));
    }

    #[test]
    fn use_extends_the_idle_timeout_but_not_the_lifetime() {
        let mut catalog = confirmed(&[A]);
        assert!(catalog.is_live(A, MAX_IDLE_TIME - MS) && !catalog.is_live(A, MAX_IDLE_TIME));
        catalog.renew(A, MAX_LIFETIME - MS).unwrap();
        assert!(catalog.is_live(A, MAX_LIFETIME - MS) && !catalog.is_live(A, MAX_LIFETIME));
    }
}
