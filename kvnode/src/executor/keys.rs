//! Shell. Checks whether a command may use its keys now.
//! `planted::is` injects bugs for tests, and is always false in a production build.

use std::sync::Arc;

use commands::ShardSession;
use planted::Bug;
use ring::{KeyHash, Point, RangeSet, RingRange};
use router_protocol::RangeRefusal;
use store::RecordKey;

use super::check::{check_point, check_unblocked};
use super::locks::Locks;
use super::rename_index::Renames;
use super::transaction::Capture;
use super::{NotRun, RangeTable, ShardState};

/// The state that can block access to a key. It does not borrow the records, so that a running
/// script can check additional keys.
#[derive(Clone, Copy)]
pub(super) struct Guards<'a> {
    pub(super) hash: KeyHash,
    pub(super) range_table: &'a RangeTable,
    pub(super) captures: &'a [Capture],
    pub(super) renames: &'a Renames,
    pub(super) locks: &'a Locks,
    /// The ranges blocked on the command's connection, or `None` if it may overtake other commands.
    pub(super) blocked_ranges: Option<&'a RangeSet>,
}

impl Guards<'_> {
    /// Checks that the key is served and not locked by a transaction or a rename.
    #[inline]
    pub(super) fn check(&self, key: &RecordKey, is_write: bool) -> Result<(), NotRun> {
        self.check_served(key, is_write)?;
        self.check_unlocked(key, is_write)?;
        if self.renames.is_locked(key) { Err(self.lock_refusal(key.point())) } else { Ok(()) }
    }

    /// Like [`Self::check`], for a request that has locked the key's whole database.
    pub(super) fn check_for_holder(&self, key: &RecordKey, is_write: bool) -> Result<(), NotRun> {
        self.check_served(key, is_write)?;
        if self.renames.is_locked(key) { Err(self.lock_refusal(key.point())) } else { Ok(()) }
    }

    /// Checks only that no transaction across shards has locked the key.
    #[inline]
    pub(super) fn check_unlocked(&self, key: &RecordKey, is_write: bool) -> Result<(), NotRun> {
        let bug = if is_write { Bug::WritesPassLocks } else { Bug::ReadsPassIntents };
        if self.locks.is_locked(key.point())
            && (is_write || !self.locks.allows_reads(key.point()))
            && !planted::is(bug)
        {
            return Err(self.locks.refusal(key.point()));
        }
        if self.locks.locks_database_of(key, is_write) {
            return Err(NotRun::Locked(key.point()));
        }
        Ok(())
    }

    /// Checks only that the key is served. The steps of a rename use this to access locked keys.
    #[inline]
    pub(super) fn check_served(&self, key: &RecordKey, is_write: bool) -> Result<(), NotRun> {
        let point = key.point();
        let served_range = match self.blocked_ranges {
            Some(blocked_ranges) => check_unblocked(self.range_table, blocked_ranges, point),
            None => check_point(self.range_table, point),
        };
        let served_range = served_range.map_err(NotRun::Refused)?;
        if self.is_placement_changing(key) {
            let key_range = RingRange::new(point, point).unwrap_or(served_range);
            return Err(NotRun::Refused(RangeRefusal::Frozen(key_range)));
        }
        if is_write {
            check_captures(self.captures, |ranges| {
                ranges.range_of(point)?.intersection(&served_range)
            })?;
        }
        Ok(())
    }

    /// Whether the key's database is closed.
    #[inline]
    fn is_placement_changing(&self, key: &RecordKey) -> bool {
        let closed = self.range_table.closed;
        !closed.is_empty() && key.database().is_some_and(|database| closed.contains(database))
    }

    /// Builds the refusal for a key that is being renamed. It covers the key's whole slot, so that
    /// no later command overtakes the rejected command on another key of that slot.
    #[cold]
    pub(super) fn lock_refusal(&self, point: Point) -> NotRun {
        let (slot, served_range) = (point.slot(), check_point(self.range_table, point).ok());
        let range = served_range.and_then(|served_range| served_range.intersection(&slot));
        NotRun::Refused(RangeRefusal::Frozen(range.unwrap_or(slot)))
    }
}

/// Blocks a write if a handoff that captures it has a full queue. `touched_range` returns the part
/// of a capture's ranges that the write touches.
pub(super) fn check_captures(
    captures: &[Capture],
    touched_range: impl Fn(&RangeSet) -> Option<RingRange>,
) -> Result<(), NotRun> {
    for capture in captures {
        if let Some(range) = touched_range(&capture.ranges)
            && capture.queue.over_limit()
        {
            return Err(NotRun::CaptureFull(range, Arc::clone(&capture.queue)));
        }
    }
    Ok(())
}

impl ShardState {
    pub(super) fn guards<'a>(&'a self, session: &'a ShardSession, database: u8) -> Guards<'a> {
        let Self { range_table, captures, renames, locks, .. } = self;
        Guards {
            hash: range_table.key_hash(database),
            range_table,
            captures,
            renames,
            locks,
            blocked_ranges: Some(session.blocked_ranges()),
        }
    }

    /// Blocks commands in two cases. While the leader's lease is unconfirmed, another replica may
    /// be the leader. Until the shard is admitted, key placement is unknown.
    #[inline]
    pub(super) fn check_admission(&self, session: &ShardSession) -> Result<(), NotRun> {
        if let Some(lease) = self.data.writer.store().lease()
            && let Err(arrived) = lease.check(&session.arrived_by)
            && !planted::is(Bug::ServeWithoutLease)
        {
            return Err(NotRun::NoLease(Arc::clone(lease), arrived));
        }
        let refusal = self.range_table.admission.refusal();
        refusal.map_or(Ok(()), |why| Err(NotRun::Refused(RangeRefusal::Loading(why.to_owned()))))
    }
}

/// Checks that no point of `ranges` is frozen or has another owner.
pub(super) fn check_served(range_table: &RangeTable, ranges: &RangeSet) -> Result<(), NotRun> {
    let Some(unserved) = ranges.subtract(&range_table.served()).iter().next() else {
        return Ok(());
    };
    check_point(range_table, unserved.start()).map(drop).map_err(NotRun::Refused)
}
