//! Pure. Maps each planted bug to the tiers of tests that must catch it.

use std::fmt;

use planted::Bug;

/// A group of tests that is run to catch a planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tier {
    /// The unit tests of a crate or module. The path starts with the name of the crate's directory.
    Unit(&'static str),
    /// A scenario of `testing/model`, searched exhaustively or up to the first violation.
    Search(&'static str),
}

impl Tier {
    /// Returns the directory name of the tier's crate, and the filter argument for its executables.
    pub(crate) fn parts(self) -> (&'static str, &'static str) {
        match self {
            Self::Unit(path) => path.split_once("::").unwrap_or((path, "")),
            Self::Search(scenario) => ("model", scenario),
        }
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Unit(name) | Self::Search(name)) = self;
        f.write_str(name)
    }
}

/// Returns the fastest tier that catches the bug. If the bug is planted in both the product and the
/// model checker's own code, returns the fastest tier for each.
pub(crate) const fn catchers(bug: Bug) -> &'static [Tier] {
    use Tier::{Search, Unit};
    match bug {
        Bug::SkipEpochCheckOnNode | Bug::RetiredDiskRejoins => &[Unit("handoff")],
        Bug::OverlappingHandoffs => &[Unit("handoff"), Search("anywhere")],
        Bug::GiveOnBeforeSettled => &[Unit("handoff"), Search("there-and-back")],
        Bug::GrantOfOtherRing => &[Unit("handoff"), Search("change-after-loss")],
        Bug::RequestForOtherVolume => &[Unit("handoff"), Search("late-receive")],
        Bug::FenceOnlyFirstNode => &[Unit("rebalance")],
        Bug::AckBeforeFsync => &[Unit("store::tests::pipeline"), Search("stream")],
        Bug::DelNotTransferred => &[Unit("kvnode::executor"), Search("stream")],
        Bug::DeltaNewestByArrival => &[Unit("store::tests::headers"), Search("overtaken")],
        Bug::TargetServesOnFirstBatch | Bug::TtlLostInTransfer => &[Unit("kvnode::transfer")],
        Bug::DropWritesDuringCopy
        | Bug::ExecIgnoresWatch
        | Bug::ExecChecksFirstCommand
        | Bug::ScriptChecksFirstKey
        | Bug::ServeMovingTags
        | Bug::WritesApart
        | Bug::ServeWithoutLease => &[Unit("kvnode::executor")],
        Bug::ScriptOutOfMemoryCommits => &[Unit("scripting")],
        Bug::AnswerBeforeCommit
        | Bug::TailCountsAtStart
        | Bug::FillSkipsLastWrites
        | Bug::ClockLimitNotInLog
        | Bug::UncommittedInTables
        | Bug::EmptiedCopyKeepsName => &[Unit("kvnode::replication::storage")],
        Bug::RouterKeepsOldRing => &[Unit("router")],
        Bug::LimitKeepsWrites | Bug::WatchMissesRecreation => &[Unit("kvnode::executor")],
        Bug::CloseDropsCommands => &[Unit("kvnode::server"), Unit("router")],
        Bug::RenameWithoutLock | Bug::CommitAfterAbort => {
            &[Unit("kvnode::executor"), Search("rename-twice")]
        }
        Bug::CommitForgottenEarly => &[Search("rename-twice")],
        Bug::ReadWithoutLease
        | Bug::LeaseFromAnswer
        | Bug::VoteAfterStart
        | Bug::LeaseDuringHandover
        | Bug::VoteForgotten
        | Bug::VotesBeforeFull
        | Bug::DeposedLeaderFinishes
        | Bug::HangingLeaderStays
        | Bug::LaggingSuccessor
        | Bug::PromiseLeftToLibrary
        | Bug::CommitBeforeEntries
        | Bug::HeartbeatCommitsBlindly
        | Bug::RemovedLeaderStays
        | Bug::TwoChangesBehind
        | Bug::ConfirmBeforeSync => &[Unit("consensus")],
        Bug::OperatorDeletesPvcByName | Bug::ScaleSetBeforeDrainReport => &[Unit("operator")],
        Bug::DeleteSourceAtStreamEnd | Bug::DecideBeforeSync | Bug::StreamUnsynced => {
            &[Search("stream")]
        }
        Bug::ResumeByPoint | Bug::ConfirmNewestSeen => &[Search("breaks")],
        Bug::EndBeforeHold
        | Bug::ApplyAfterDecision
        | Bug::AnswerByOwnership
        | Bug::TakeBackFrozen => &[Search("freeze")],
        Bug::RepeatedReceiveDeletes => &[Search("there-and-back")],
        Bug::RefuseWithoutRecord => &[Search("anywhere")],
        Bug::ServeUnadmitted => &[Search("loss")],
    }
}
