//! Shell. Known mistakes, to be planted into a test build one at a time: each has to be caught, by
//! the tests of the product or by the search of `testing/model`.
//!
//! The code asks [`is`] where a careless engineer would have made the mistake. Without the feature
//! `planted` the answer is a constant, and the compiler leaves nothing of the question. With it the
//! environment variable [`VARIABLE`] names the bug of the whole process.

use std::fmt;

/// Names the bug in a build that has them.
pub const VARIABLE: &str = "RINGKV_PLANTED_BUG";

/// Whether this build has bugs to choose from.
pub const IS_ENABLED: bool = cfg!(feature = "planted");

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal,)*) => {
        /// A known mistake.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        impl Bug {
            /// Every bug, for tables.
            pub const ALL: &[Self] = &[$(Self::$bug,)*];

            /// Its name, as [`VARIABLE`] has it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }

            /// The bug of that name.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|bug| bug.name() == name)
            }
        }
    };
}

bugs! {
    /// A write is answered when it is committed, not when it is on disk.
    AckBeforeFsync = "ack-before-fsync",
    /// The source deletes what it has sent when it has sent it, not when the target owns it.
    DeleteSourceAtStreamEnd = "delete-source-at-stream-end",
    /// The target owns the ranges as soon as something of them is on its disk.
    TargetServesOnFirstBatch = "target-serves-on-first-batch",
    /// What is written to a range while it is copied is not sent.
    DropWritesDuringCopy = "drop-writes-during-copy",
    /// The target keeps the record that comes last, not the newest one.
    DeltaNewestByArrival = "delta-newest-by-arrival",
    /// A node takes handoffs and grants of any epoch.
    SkipEpochCheckOnNode = "skip-epoch-check-on-node",
    /// A router never takes another ring than its first one.
    RouterKeepsOldRing = "router-keeps-old-ring",
    /// Before lost ranges are granted anew, one node only has promised not to claim them.
    FenceOnlyFirstNode = "fence-only-first-node",
    /// The operator deletes whatever claim has the name at that time.
    OperatorDeletesPvcByName = "operator-deletes-pvc-by-name",
    /// The operator lowers the StatefulSet before servers have given away what they own.
    ScaleSetBeforeDrainReport = "scale-set-before-drain-report",
    /// A server that has retired takes ranges again without being listed.
    RetiredDiskRejoins = "retired-disk-rejoins",
    /// The record that arrives has no expiry.
    TtlLostInTransfer = "ttl-lost-in-transfer",
    /// That a key was deleted while its range was copied is not sent.
    DelNotTransferred = "del-not-transferred",
    /// A node takes part in two undecided handoffs of the same ranges.
    OverlappingHandoffs = "overlapping-handoffs",
    /// A target gives ranges on before their source has recorded that they are given.
    GiveOnBeforeSettled = "give-on-before-settled",
    /// A node takes a grant that was planned for another ring than the one that it has recorded.
    GrantOfOtherRing = "grant-of-other-ring",
    /// A node carries out what was asked of another volume of its name.
    RequestForOtherVolume = "request-for-other-volume",
    /// A transaction runs although a watched key has changed.
    ExecIgnoresWatch = "exec-ignores-watch",
    /// A transaction runs where its first key is served, and others are being handed over.
    ExecChecksFirstCommand = "exec-checks-first-command",
    /// A script runs where its first key is served, and others are being handed over.
    ScriptChecksFirstKey = "script-checks-first-key",
    /// A script that runs out of memory fails with an ordinary error, and keeps its writes.
    ScriptOutOfMemoryCommits = "script-out-of-memory-commits",
    /// What a command writes goes to disk one by one, so that a crash leaves a part of it.
    WritesApart = "writes-apart",
    /// Keys are served while they move to the slots of their hash tags.
    ServeMovingTags = "serve-moving-tags",
    /// A script or a transaction that hits a limit keeps what it has written until then.
    LimitKeepsWrites = "limit-keeps-writes",
    /// WATCH misses a key that is created and deleted again.
    WatchMissesRecreation = "watch-misses-recreation",
    /// Commands that were received are dropped when their replies cannot be delivered.
    CloseDropsCommands = "close-drops-commands",
    /// The source of a RENAME between shards can be changed, or renamed again, meanwhile.
    RenameWithoutLock = "rename-without-lock",
    /// A late message commits a RENAME that was aborted.
    CommitAfterAbort = "commit-after-abort",
    /// The target of a RENAME forgets the commit before the source is deleted.
    CommitForgottenEarly = "commit-forgotten-early",
    /// The copy that leads answers reads without asking whether it still does.
    ReadWithoutLease = "read-without-lease",
    /// The lease of a leader counts from the answer of the other copies, not from its question.
    LeaseFromAnswer = "lease-from-answer",
    /// A copy that was just started votes, although it may have confirmed a lease before.
    VoteAfterStart = "vote-after-start",
    /// A leader keeps its lease while it hands the leadership over.
    LeaseDuringHandover = "lease-during-handover",
    /// A copy forgets at a restart for whom it has voted.
    VoteForgotten = "vote-forgotten",
    /// A copy confirms what is not on its disk yet.
    ConfirmBeforeSync = "confirm-before-sync",
    /// A server answers although another copy may act as it by now.
    ServeWithoutLease = "serve-without-lease",
    /// A write is answered when it is proposed, not when most copies have it.
    AnswerBeforeCommit = "answer-before-commit",
    /// All that is in the log of a copy counts as committed when it starts.
    TailCountsAtStart = "tail-counts-at-start",
    /// The files for a new copy lack the last writes, which are in memory only.
    FillSkipsLastWrites = "fill-skips-last-writes",
    /// A copy that has lost its disk votes as the one that it was.
    EmptiedCopyKeepsName = "emptied-copy-keeps-name",
    /// A new copy counts in majorities before it has what the others have.
    VotesBeforeFull = "votes-before-full",
    /// The limit of versions is kept by the leader alone.
    ClockLimitNotInLog = "clock-limit-not-in-log",
    /// Entries go to the memtable when they are written, so tables hold what is not committed.
    UncommittedInTables = "uncommitted-in-tables",
    /// A leader takes its successor's entry for its own, and so finishes a handoff or a write.
    DeposedLeaderFinishes = "deposed-leader-finishes",
    /// A leader whose reads wait for the disk keeps the leadership.
    HangingLeaderStays = "hanging-leader-stays",
    /// The leadership is given to a copy that lags.
    LaggingSuccessor = "lagging-successor",
    /// Only the library refuses votes during a lease, and a message of a later term ends that.
    PromiseLeftToLibrary = "promise-left-to-library",
    /// The commit index is stored with the term, before its entries, and is trusted at a start.
    CommitBeforeEntries = "commit-before-entries",
    /// A heartbeat commits whatever entries the follower has up to its commit index.
    HeartbeatCommitsBlindly = "heartbeat-commits-blindly",
    /// A leader that has been removed from its group goes on leading.
    RemovedLeaderStays = "removed-leader-stays",
    /// After a crash a replica goes by members that are two changes behind its own log.
    TwoChangesBehind = "two-changes-behind",

    // Only the servers of `testing/model` can make these.
    /// Decisions are durable before what they rely on is.
    DecideBeforeSync = "decide-before-sync",
    /// A node serves without its own read of the ring document.
    ServeUnadmitted = "serve-unadmitted",
    /// A RECEIVE that comes again deletes again.
    RepeatedReceiveDeletes = "repeated-receive-deletes",
    /// What is not on disk yet is streamed.
    StreamUnsynced = "stream-unsynced",
    /// END is sent when FROZEN is recorded, not when it is in force.
    EndBeforeHold = "end-before-hold",
    /// Below the confirmed point a resumed stream sends nothing again.
    ResumeByPoint = "resume-by-point",
    /// A target confirms the newest record that it has seen.
    ConfirmNewestSeen = "confirm-newest-seen",
    /// Records are applied after the decision.
    ApplyAfterDecision = "apply-after-decision",
    /// A target refuses what it does not know without recording that.
    RefuseWithoutRecord = "refuse-without-record",
    /// A target answers by what it owns now.
    AnswerByOwnership = "answer-by-ownership",
    /// A source takes frozen ranges back when the pause gets long.
    TakeBackFrozen = "take-back-frozen",
}

impl fmt::Display for Bug {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(feature = "planted")]
static CHOSEN: std::sync::LazyLock<Option<Bug>> = std::sync::LazyLock::new(|| {
    let name = std::env::var(VARIABLE).ok().filter(|name| !name.is_empty())?;
    let bug = Bug::named(&name);
    // Without it nothing would be tested.
    assert!(bug.is_some(), "{VARIABLE}: no planted bug is called {name}");
    bug
});

/// Whether the process has the bug.
#[cfg(feature = "planted")]
#[must_use]
pub fn is(bug: Bug) -> bool {
    *CHOSEN == Some(bug)
}

/// Whether the bug is there. It is not: this build has none.
#[cfg(not(feature = "planted"))]
#[must_use]
pub const fn is(_bug: Bug) -> bool {
    false
}

#[cfg(test)]
mod tests;
