//! Shell. What the shard's own tasks, such as expiry, eviction and garbage collection, borrow from
//! the executor. They may change records, but not the ranges or locks that guard them.

use barrier::Gate;
use ring::Point;
use shell::clock::since_boot;
use store::RecordKey;

use super::Admission;
use super::keys::{Guards, check_captures};
use super::limits::ExecutorLimits;
use super::locks::Locks;
use super::range_table::{Claims, RangeTable};
use super::rename_index::Renames;
use super::transaction::{Capture, OnCold, ShardData, Transaction};

/// A shard's records between two commands, and the state that decides which may be written.
pub(super) struct TaskContext<'a> {
    pub(super) data: &'a mut ShardData,
    pub(super) range_table: &'a RangeTable,
    pub(super) captures: &'a [Capture],
    pub(super) renames: &'a Renames,
    pub(super) locks: &'a Locks,
    pub(super) limits: &'a ExecutorLimits,
    /// Mutable because a check ends a hold that has lapsed.
    pub(super) gate: &'a mut Gate<Claims>,
}

impl TaskContext<'_> {
    /// Starts a transaction that writes directly and waits for the disk, so it needs no commit.
    pub(super) fn transaction(&mut self, now_ms: u64) -> Transaction<'_> {
        self.transaction_with(now_ms, OnCold::Wait)
    }

    /// Like [`Self::transaction`], and chooses what happens at a record that is not in memory.
    pub(super) fn transaction_with(&mut self, now_ms: u64, on_cold: OnCold) -> Transaction<'_> {
        Transaction::new(
            self.data,
            self.captures,
            now_ms,
            self.limits.max_transaction_time,
            on_cold,
        )
    }

    /// Whether the shard is admitted, and owns `point` in a range that is not frozen.
    pub(super) fn serves(&self, point: Point) -> bool {
        !matches!(self.range_table.admission, Admission::Waiting(_))
            && self.range_table.ranges.get(point).is_some_and(|claim| !claim.frozen)
    }

    /// Whether a handoff that captures the writes to `point` has a full queue.
    pub(super) fn is_throttled(&self, point: Point) -> bool {
        check_captures(self.captures, |ranges| ranges.range_of(point)).is_err()
    }

    /// Whether a write to `key` passes the same [`Guards`] as a client's.
    pub(super) fn may_write(&self, key: &RecordKey) -> bool {
        let Self { range_table, captures, renames, locks, .. } = self;
        let hash = range_table.key_hash(key.database().unwrap_or_default());
        let guards = Guards { hash, range_table, captures, renames, locks, blocked_ranges: None };
        guards.check(key, true).is_ok()
    }

    /// Whether a snapshot's barrier holds all commands.
    pub(super) fn is_at_barrier(&mut self) -> bool {
        self.gate.held_until(since_boot).is_some()
    }

    /// Whether writes must wait for a barrier, or because too many are uncommitted.
    pub(super) fn holds_writes(&mut self) -> bool {
        self.is_at_barrier() || self.data.writer.pending_bytes() > self.limits.max_pending_bytes
    }
}
