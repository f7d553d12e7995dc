//! Pure. Maps each planted bug to the tiers of tests that must catch it.

use std::fmt;

use planted::Bug;

use Tier::{ModelCheck, ReplicatedSimulation, Simulation, Unit};

/// A group of tests that is run to catch a planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    /// The unit tests of a crate or module. The path starts with the name of the crate's directory.
    Unit(&'static str),
    /// A scenario of `testing/model`, searched exhaustively or up to the first violation.
    ModelCheck(&'static str),
    /// Seeds of `testing/simulation` with this workload, up to the first violation.
    Simulation(&'static str),
    /// Its replicated seeds, up to the first violation.
    ReplicatedSimulation,
}

impl Tier {
    /// Returns the directory name of the tier's crate, and the filter argument for its executables.
    pub(crate) fn directory_and_filter(self) -> (&'static str, &'static str) {
        match self {
            Self::Unit(path) => path.split_once("::").unwrap_or((path, "")),
            Self::ModelCheck(scenario) => ("model", scenario),
            Self::Simulation(workload) => ("simulation", workload),
            Self::ReplicatedSimulation => ("simulation", ""),
        }
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unit(name) | Self::ModelCheck(name) => f.write_str(name),
            Self::Simulation(workload) => write!(f, "simulation of {workload}"),
            Self::ReplicatedSimulation => f.write_str("replicated simulation"),
        }
    }
}

/// Returns the fastest tier that catches the bug. If the bug is planted in both the product and the
/// model checker's own code, returns the fastest tier for each. The barrier's bugs are left to
/// the model, which shows that each condition is necessary, and to the simulation where a few seeds
/// suffice. The replicated simulation must also catch the bugs in commits and fast failover.
#[rustfmt::skip]
pub(crate) const fn required_tiers(bug: Bug) -> &'static [Tier] {
    match bug {
        Bug::SkipEpochCheckOnShard | Bug::RetiredDiskRejoins => &[Unit("handoff")],
        Bug::OverlappingHandoffs => &[Unit("handoff"), ModelCheck("anywhere")],
        Bug::HandOffBeforeSettled => &[Unit("handoff"), ModelCheck("there-and-back")],
        Bug::GrantOfOtherRing => &[Unit("handoff"), ModelCheck("change-after-loss")],
        Bug::RequestForOtherVolume => &[Unit("handoff"), ModelCheck("late-receive")],
        Bug::FenceOnlyFirstShard => &[Unit("rebalance")],
        Bug::AckBeforeFsync => &[Unit("store::tests::pipeline"), ModelCheck("stream")],
        Bug::DelNotTransferred => &[Unit("kvnode::executor"), ModelCheck("stream")],
        Bug::DeltaNewestByArrival => &[Unit("store::tests::headers"), ModelCheck("overtaken")],
        Bug::TargetServesOnFirstBatch | Bug::TtlLostInTransfer => &[Unit("kvnode::transfer")],
        Bug::DropWritesDuringCopy | Bug::ExecIgnoresWatch | Bug::ExecChecksFirstCommand
        | Bug::ScriptChecksFirstKey | Bug::ServeMovingTags | Bug::NonAtomicWrites
        | Bug::LimitKeepsWrites | Bug::WatchMissesRecreation
        | Bug::ServeWithoutLease | Bug::EventBeforeCommit => &[Unit("kvnode::executor")],
        Bug::ScriptOutOfMemoryCommits => &[Unit("scripting")],
        Bug::AckBeforeCommit
        | Bug::ClockLimitNotInLog => &[Unit("kvnode::replication::storage"), ReplicatedSimulation],
        Bug::CommitTailAtStart | Bug::SnapshotSkipsMemtable | Bug::UncommittedInTables
        | Bug::WipedReplicaKeepsId => &[Unit("kvnode::replication::storage")],
        Bug::RouterKeepsOldRing => &[Unit("router")],
        Bug::CloseDropsCommands => &[Unit("kvnode::server"), Unit("router")],
        Bug::RenameWithoutLock | Bug::CommitAfterAbort => {
            &[Unit("kvnode::executor"), ModelCheck("rename-twice")]
        }
        Bug::CommitForgottenEarly => &[ModelCheck("rename-twice")],
        Bug::ReadWithoutLease | Bug::LeaseFromResponse | Bug::VoteAfterStart
        | Bug::LeaseDuringTransfer | Bug::VoteForgotten | Bug::PromoteBeforeCatchUp
        | Bug::DeposedLeaderFinishes | Bug::HangingLeaderStays | Bug::LaggingSuccessor
        | Bug::NoVoteHoldoff | Bug::CommitBeforeEntries | Bug::HeartbeatCommitsBlindly
        | Bug::RemovedLeaderStays | Bug::TwoChangesBehind
        | Bug::ConfirmBeforeSync => &[Unit("consensus")],
        Bug::LeaseLongerThanAnnounced | Bug::TimeoutFromOwnLease | Bug::UnannouncedLeaseIsShort
        | Bug::AnnouncementOutlivesTerm | Bug::NoDriftMargin | Bug::HoldoffNotRestored
        | Bug::NoticeForAnyTerm
        | Bug::NoticeBeforeExit => &[Unit("consensus"), ReplicatedSimulation],
        Bug::SnapshotBeforeCommit | Bug::EarlyRelease | Bug::LapsedHoldConfirmed => {
            &[ModelCheck("barrier-faults"), Simulation("strings")]
        }
        Bug::HoldNeverLapses => &[ModelCheck("barrier-faults")],
        Bug::ChangedClaimsConfirmed | Bug::GapAccepted => &[ModelCheck("barrier-handoff")],
        Bug::DeposedLeaderConfirms => &[ModelCheck("barrier-failover")],
        Bug::OverlapAccepted => &[ModelCheck("barrier-regrant")],
        Bug::PagesNotCaptured | Bug::KeepGarbagePages | Bug::PeekPops
        | Bug::GapKeepsCaches | Bug::InvalidationOvertakesReply
        | Bug::GapKeepsSubscribers => &[Simulation("queues")],
        Bug::CommitWithMisses | Bug::ReadsPassIntents | Bug::WritesPassLocks
        | Bug::FlushIgnoresLocks | Bug::ExpiryIgnoresLocks | Bug::IntentsNotLoaded
        | Bug::SoftLockSurvivesWrite | Bug::TicketSurvivesHandoff | Bug::IntentsTimeOut
        | Bug::StepBeforeDurable | Bug::RetryUnknownCommit | Bug::SnapshotWithDecision => {
            &[ModelCheck("transaction-faults"), Simulation("transactions")]
        }
        // In the product, the timeouts of tickets and attempts nearly always hide these two.
        Bug::ResolveKeepsTicket => &[Unit("transactions")],
        Bug::NoWounding => &[Unit("transactions"), ModelCheck("transaction-contention")],
        Bug::ReadsNotConfirmed | Bug::DecisionForgottenEarly
        | Bug::BatchIgnoresWatch | Bug::PipelinePassesTransaction => &[Simulation("transactions")],
        Bug::CollectUnservedPages => &[Unit("kvnode")],
        Bug::OperatorDeletesPvcByName | Bug::ScaleSetBeforeDrainReport => &[Unit("operator")],
        Bug::DeleteSourceAtStreamEnd | Bug::DecideBeforeSync
        | Bug::StreamUnsynced => &[ModelCheck("stream")],
        Bug::ResumeByPoint | Bug::ConfirmNewestSeen => &[ModelCheck("breaks")],
        Bug::EndBeforeHold | Bug::ApplyAfterDecision | Bug::ReplyByOwnership
        | Bug::TakeBackFrozen => &[ModelCheck("freeze")],
        Bug::RepeatedReceiveDeletes => &[ModelCheck("there-and-back")],
        Bug::RefuseWithoutRecord => &[ModelCheck("anywhere")],
        Bug::ServeUnadmitted => &[ModelCheck("loss")],
    }
}
