//! Pure. Counts how often a run reaches the situations that the simulation exists to test. A
//! campaign fails if its seeds pass without ever reaching one of them.

use std::cell::RefCell;
use std::collections::BTreeMap;

use clap::ValueEnum;
use handoff::{Decisions, Handoff, Side, SourceState};
use ring::RingDocument;

/// A situation that a campaign must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Situation {
    /// A leader was replaced without having transferred its leadership.
    Failover,
    /// The same, while the shard was the source or the target of an open handoff.
    FailoverDuringHandoff,
    /// The same, while the shard had frozen a range.
    FailoverWhileFrozen,
    /// With chosen tokens, a shard was the source of one open handoff and the target of another.
    GaveAndReceived,
    /// With chosen tokens, a handoff between two members was cancelled.
    MoveBetweenMembersCancelled,
    /// The followers learned of their leader's exit from its host.
    ExitNotice,
    TransferFromSlowDisk,
    TransferFromUnreachableLeader,
    /// Balancing moved a range to or from a shard that had a gray failure.
    HandoffDuringGrayFailure,
    /// A replica had fallen so far behind that a Raft snapshot replaced its data.
    RaftSnapshot,
    /// Two replicas had applied the same entries, and their states were compared.
    ReplicasCompared,
    /// After a failover or a handoff, a leader took over a collection of this type that had pages.
    PagedHash,
    PagedList,
    PagedSet,
    PagedSortedSet,
    PagedStream,
    /// A transaction changed keys without a common hash tag in a colocated database.
    ColocatedTransaction,
    Flush,
    /// A router was killed, frozen or cut off just after a shard had stored a decision.
    RouterLostInCommit,
    /// In a calm run, a request had to wait for the keys of a dead or frozen router.
    BlockedByDeadRouter,
    /// A router learned the outcome of a forwarded write from the shards, because the nominee was
    /// dead, frozen or cut off.
    RunSettled,
    /// A transaction with locks committed by votes.
    TransactionVoted,
    /// A request for a contended key ran on another worker.
    ForwardedWithinRouter,
    ForwardedBetweenRouters,
    /// An MGET across shards needed no transaction, or needed one after it had tried marks.
    MarkedRead,
    MarkedReadFellBack,
    /// A read with marks needed a second round.
    MarkedReadRepeated,
    /// A unit on several shards was finished with this outcome.
    UnitCommitted,
    UnitAborted,
    /// The requests of a unit became a transaction.
    UnitFellBack,
    /// A part had a script, or was the whole unit.
    ScriptInPart,
    LonePart,
    /// A shard declined a part for this reason.
    PartLate,
    PartInConflict,
    PartUnfit,
    /// A shard voted in turn, or out of turn, as after a wait for locks.
    PartVoted,
    PartOvertaken,
    UnitRetracted,
    /// A router asked about an abandoned unit, or dropped its markers.
    UnitQueried,
    MarkerCollected,
    /// A shard gave this answer to RETRACT or QUERY.
    VoteMissing,
    VotePinned,
    MarkerFound,
    /// While a shard was down, a key was written that units had used together with its keys.
    ServedDuringOutage,
    /// A read asked for shared locks, having lost its soft ones.
    SharedRetry,
    /// A writer asked for a shared lock, or for the upgrade of one.
    WriterSharedKey,
    LockUpgraded,
    /// Writes caused retries, which stopped while the reads went on.
    RetriesStopped,
    /// After a restart or a change of leader, a shard found an intent or a decision.
    TransactionInherited,
    /// A shard received an intent or a decision in a handoff.
    TransactionHandedOff,
    SnapshotAmongTransactions,
    FlushAmongTransactions,
    /// A client of the transaction workload received this error.
    DiskFull,
    OutcomeUnknown,
    /// EXEC succeeded after WATCH, or was aborted by it.
    WatchHeld,
    WatchBroken,
    /// A script that had declared none of its keys succeeded.
    UndeclaredKeys,
    BlockingPopAcrossSlots,
    DeepPipeline,
    /// A transaction removed the TTLs of two keys in time, or came too late.
    KeysRescued,
    KeysExpired,
    /// Keys and fields on several shards were seen to expire at one instant.
    SimultaneousExpiry,
    /// A transaction's TIME was checked against the serial order.
    TimedTransaction,
    KeyspaceEvent,
    /// A tracking client was told to drop one key, or all.
    KeyInvalidated,
    CacheFlushed,
    /// A client found that a key had been evicted, or that a hash field had expired.
    KeyEvicted,
    FieldExpired,
    /// After a restart, a change of leader or a handoff, a shard took over a hash with field TTLs.
    FieldTtlsTakenOver,
    /// A client replaced a function, and at once called it on another connection.
    FunctionReplaced,
    /// A revocation was acknowledged for a user who had logged in on every router.
    UserRevoked,
    /// The same, while one of them was still cut off or frozen.
    RevokedDuringRouterOutage,
    /// A stored user's connection outlasted a failover.
    LoginOutlastedFailover,
    ArchiverKilled,
    /// A cut in the fault phase became a restore point.
    PointDuringFaults,
    PointAmongTransactions,
    /// A restore point reported a flush, or a gap, since the previous one.
    PointAfterFlush,
    PointAfterGap,
    /// After the final reads, a restore point was compared with snapshots, key by key.
    FinalPointCompared,
}

#[derive(Default)]
pub(crate) struct Coverage(RefCell<BTreeMap<Situation, u64>>);

impl Coverage {
    pub(crate) fn count(&self, situation: Situation) {
        *self.0.borrow_mut().entry(situation).or_default() += 1;
    }

    pub(crate) fn count_of(&self, situation: Situation) -> u64 {
        self.0.borrow().get(&situation).copied().unwrap_or(0)
    }

    /// Counts the situations of balancing that a change of a shard's decisions shows.
    pub(crate) fn count_balancing(&self, before: &Decisions, after: &Decisions) {
        let Some(ring) = after.ring().filter(|ring| RingDocument::has_chosen_tokens(ring)) else {
            return;
        };
        let open = || after.handoffs().values().map(|it| it.side).filter(|side| side.is_open());
        let is_source = |side| matches!(side, Side::Source(_));
        if open().any(is_source) && !open().all(is_source) {
            self.count(Situation::GaveAndReceived);
        }
        let is_dropped = |it: &Handoff| {
            matches!(it.side, Side::Source(SourceState::Dropped | SourceState::DroppedSettled))
        };
        for (id, handoff) in after.handoffs() {
            if is_dropped(handoff)
                && before.handoffs().get(id).is_some_and(|earlier| !is_dropped(earlier))
                && handoff.peer.is_member_of(ring)
                && after.shard().is_member_of(ring)
            {
                self.count(Situation::MoveBetweenMembersCancelled);
            }
        }
    }

    /// The count of every situation by name, including those that were never reached.
    pub(crate) fn counts(&self) -> BTreeMap<String, u64> {
        Situation::value_variants()
            .iter()
            .map(|it| (format!("{it:?}"), self.count_of(*it)))
            .collect()
    }
}
