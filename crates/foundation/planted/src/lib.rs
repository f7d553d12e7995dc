//! Shell. Deliberate bugs that a test build can enable one at a time. The product's tests or the
//! model checker in `testing/model` must catch each of them.
//!
//! Code calls [`is`] at the place where the mistake could plausibly be made. Without the `planted`
//! feature, that call is a constant `false` and is compiled out. With the feature, the environment
//! variable [`VARIABLE`] selects one bug for the whole process.

use std::fmt;

/// The environment variable that selects the bug.
pub const VARIABLE: &str = "RINGKV_PLANTED_BUG";

/// Whether this build includes the planted bugs.
pub const IS_ENABLED: bool = cfg!(feature = "planted");

macro_rules! bugs {
    ($($(#[$doc:meta])* $bug:ident = $name:literal,)*) => {
        /// A planted bug.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $($(#[$doc])* $bug,)*
        }

        impl Bug {
            /// All bugs.
            pub const ALL: &[Self] = &[$(Self::$bug,)*];

            /// The name that selects this bug in [`VARIABLE`].
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$bug => $name,)*
                }
            }

            /// Looks up a bug by name.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|bug| bug.name() == name)
            }
        }
    };
}

bugs! {
    /// A write is acknowledged once the engine has applied it, before it is on disk.
    AckBeforeFsync = "ack-before-fsync",
    /// The source deletes its records at the end of the stream, before the target owns them.
    DeleteSourceAtStreamEnd = "delete-source-at-stream-end",
    /// The target takes ownership as soon as the first batch is on its disk.
    TargetServesOnFirstBatch = "target-serves-on-first-batch",
    /// Writes to a range during its handoff are not sent to the target.
    DropWritesDuringCopy = "drop-writes-during-copy",
    /// The target keeps the record that arrives last instead of the newest version.
    DeltaNewestByArrival = "delta-newest-by-arrival",
    /// A shard accepts handoffs and grants at any epoch.
    SkipEpochCheckOnShard = "skip-epoch-check-on-node",
    /// A router never updates its first ring.
    RouterKeepsOldRing = "router-keeps-old-ring",
    /// Lost ranges are granted again after only one shard has fenced them.
    FenceOnlyFirstShard = "fence-only-first-node",
    /// The operator deletes whichever PVC currently has the name.
    OperatorDeletesPvcByName = "operator-deletes-pvc-by-name",
    /// The operator scales the StatefulSet down before the shards have handed off their ranges.
    ScaleSetBeforeDrainReport = "scale-set-before-drain-report",
    /// A retired shard accepts ranges without being listed in the ring again.
    RetiredDiskRejoins = "retired-disk-rejoins",
    /// A record loses its TTL in a handoff.
    TtlLostInTransfer = "ttl-lost-in-transfer",
    /// Deletions in a range during its handoff are not sent to the target.
    DelNotTransferred = "del-not-transferred",
    /// A shard takes part in two undecided handoffs of the same ranges.
    OverlappingHandoffs = "overlapping-handoffs",
    /// A target hands ranges off again before their source has recorded GIVEN.
    HandOffBeforeSettled = "give-on-before-settled",
    /// A shard accepts a grant that was planned for a ring other than its recorded one.
    GrantOfOtherRing = "grant-of-other-ring",
    /// A shard executes a request intended for another volume with the same name.
    RequestForOtherVolume = "request-for-other-volume",
    /// A transaction runs although a watched key has changed.
    ExecIgnoresWatch = "exec-ignores-watch",
    /// A transaction runs if its first key is served, even while other keys are being handed off.
    ExecChecksFirstCommand = "exec-checks-first-command",
    /// A script runs if its first key is served, even while other keys are being handed off.
    ScriptChecksFirstKey = "script-checks-first-key",
    /// A script that runs out of memory fails with an ordinary error, and keeps its writes.
    ScriptOutOfMemoryCommits = "script-out-of-memory-commits",
    /// A command's writes go to disk one by one, so a crash can leave only some of them.
    NonAtomicWrites = "writes-apart",
    /// A script or transaction that hits a limit keeps its earlier writes.
    LimitKeepsWrites = "limit-keeps-writes",
    /// WATCH misses a key that is created and deleted again.
    WatchMissesRecreation = "watch-misses-recreation",
    /// Received commands are dropped if their replies cannot be delivered.
    CloseDropsCommands = "close-drops-commands",
    /// The source key of a cross-shard RENAME can be modified or renamed while it is locked.
    RenameWithoutLock = "rename-without-lock",
    /// A late message commits a RENAME that was aborted.
    CommitAfterAbort = "commit-after-abort",
    /// The target of a RENAME forgets the commit before the source is deleted.
    CommitForgottenEarly = "commit-forgotten-early",
    /// The leader serves reads without confirming that it is still the leader.
    ReadWithoutLease = "read-without-lease",
    /// The lease starts when the responses arrive instead of when the request was sent.
    LeaseFromResponse = "lease-from-answer",
    /// A replica votes right after a restart, although it may have confirmed a running lease.
    VoteAfterStart = "vote-after-start",
    /// A leader keeps its lease during a leadership transfer.
    LeaseDuringTransfer = "lease-during-handover",
    /// A leader announces a short lease, but uses the longest one.
    LeaseLongerThanAnnounced = "lease-longer-than-announced",
    /// A follower times its leader out by its own lease setting instead of the announced one.
    TimeoutFromOwnLease = "timeout-from-own-lease",
    /// A follower assumes the default lease for a leader that has announced none.
    UnannouncedLeaseIsShort = "unannounced-lease-is-short",
    /// A follower applies the lease that one leader has announced to the next leader.
    AnnouncementOutlivesTerm = "announcement-outlives-term",
    /// A follower waits only for the length of the lease, although its clock may be faster.
    NoDriftMargin = "no-drift-margin",
    /// A follower that has timed its leader out confirms leases again, but remains free to vote.
    HoldoffNotRestored = "holdoff-not-restored",
    /// A follower applies the exit notice of an earlier leader to its current one.
    NoticeForAnyTerm = "notice-for-any-term",
    /// A host publishes an exit notice for a leader that merely does not respond.
    NoticeBeforeExit = "notice-before-exit",
    /// A replica forgets its vote when it restarts.
    VoteForgotten = "vote-forgotten",
    /// A replica acknowledges entries that are not yet on its disk.
    ConfirmBeforeSync = "confirm-before-sync",
    /// A replica serves its shard although another replica may have taken over.
    ServeWithoutLease = "serve-without-lease",
    /// A write is acknowledged when it is proposed, before a quorum has it.
    AckBeforeCommit = "answer-before-commit",
    /// A replica treats its whole log as committed when it starts.
    CommitTailAtStart = "tail-counts-at-start",
    /// The snapshot for a new replica lacks the latest writes, which are only in memory.
    SnapshotSkipsMemtable = "fill-skips-last-writes",
    /// A replica that has lost its disk votes under its old id.
    WipedReplicaKeepsId = "emptied-copy-keeps-name",
    /// A new replica becomes a voter before it has caught up.
    PromoteBeforeCatchUp = "votes-before-full",
    /// The version clock's limit is stored only on the leader instead of being replicated.
    ClockLimitNotInLog = "clock-limit-not-in-log",
    /// Entries enter the memtable when they are appended, so tables hold uncommitted data.
    UncommittedInTables = "uncommitted-in-tables",
    /// A deposed leader mistakes its successor's entry for its own, and completes the operation.
    DeposedLeaderFinishes = "deposed-leader-finishes",
    /// A leader whose disk reads hang does not transfer leadership.
    HangingLeaderStays = "hanging-leader-stays",
    /// Leadership is transferred to a lagging replica.
    LaggingSuccessor = "lagging-successor",
    /// A replica relies on raft-rs to refuse votes during a lease. raft-rs stops refusing once it
    /// sees a higher term.
    NoVoteHoldoff = "promise-left-to-library",
    /// The commit index is stored with the term, before its entries, and is trusted at startup.
    CommitBeforeEntries = "commit-before-entries",
    /// A heartbeat commits whatever entries the follower has up to its commit index.
    HeartbeatCommitsBlindly = "heartbeat-commits-blindly",
    /// A leader that has been removed from its group keeps leading.
    RemovedLeaderStays = "removed-leader-stays",
    /// After a crash, a replica uses a membership that is two changes behind its own log.
    TwoChangesBehind = "two-changes-behind",
    /// A shard takes its snapshot before its last batch is committed.
    SnapshotBeforeCommit = "snapshot-before-commit",
    /// A router releases a shard from the barrier before all shards are holding.
    EarlyRelease = "early-release",
    /// A shard holds commands until it is released, even if the router has died.
    HoldNeverLapses = "hold-never-lapses",
    /// A shard confirms its snapshot although its hold has lapsed.
    LapsedHoldConfirmed = "lapsed-hold-confirmed",
    /// A shard confirms its snapshot although its ranges changed during the hold.
    ChangedClaimsConfirmed = "changed-claims-confirmed",
    /// A replica confirms its snapshot without checking that it is still the leader.
    DeposedLeaderConfirms = "deposed-leader-confirms",
    /// A router accepts snapshots that leave out a range.
    GapAccepted = "gap-accepted",
    /// A router accepts two snapshots of the same range.
    OverlapAccepted = "overlap-accepted",
    /// Writes to the pages of a collection during its handoff are not sent to the target.
    PagesNotCaptured = "pages-not-captured",
    /// The garbage collector deletes pages in a range that the shard does not serve yet.
    CollectUnservedPages = "collect-unserved-pages",
    /// The pages of a deleted collection are never collected.
    KeepGarbagePages = "keep-garbage-pages",
    /// The poll on behalf of a blocked client removes the element that it finds.
    PeekPops = "peek-pops",
    /// A router keeps its subscribers although they may have missed a message.
    GapKeepsSubscribers = "gap-keeps-subscribers",
    /// A router leaves its clients' caches alone although it may have missed invalidations.
    GapKeepsCaches = "gap-keeps-caches",
    /// An invalidation overtakes the reply to the read that it outdates.
    InvalidationOvertakesReply = "invalidation-overtakes-reply",
    /// A keyspace event leaves its shard before the write is committed.
    EventBeforeCommit = "event-before-commit",
    /// A transaction commits a rehearsal that used a key which it has not locked.
    CommitWithMisses = "commit-with-misses",
    /// A plain command reads a key that has an intent.
    ReadsPassIntents = "reads-pass-intents",
    /// A plain command writes a key that a transaction has locked.
    WritesPassLocks = "writes-pass-locks",
    /// A flush deletes keys that have a lock or an intent.
    FlushIgnoresLocks = "flush-ignores-locks",
    /// The expiry sweep deletes keys that have a lock or an intent.
    ExpiryIgnoresLocks = "expiry-ignores-locks",
    /// Stored intents do not lock their keys after a restart, a failover or a handoff.
    IntentsNotLoaded = "intents-not-loaded",
    /// A transaction does not confirm its locks on the shards that it has only read.
    ReadsNotConfirmed = "reads-not-confirmed",
    /// A write does not revoke the soft locks on its key.
    SoftLockSurvivesWrite = "soft-lock-survives-write",
    /// Upgrading a shared lock leaves the key's other readers their locks.
    UpgradeKeepsReaders = "upgrade-keeps-readers",
    /// A read that has met a conflict retries with exclusive locks.
    ReadsRetryExclusively = "reads-retry-exclusively",
    /// A nominee says that a run has not arrived, and still starts it when it does.
    QueryLeavesNoRecord = "query-leaves-no-record",
    /// A nominee commits forwarded requests however long their origin has been silent.
    ForwardedLeaseNeverEnds = "forwarded-lease-never-ends",
    /// A worker repeats the writes that it has forwarded to a silent nominee.
    RetryForwardedWrites = "retry-forwarded-writes",
    /// A ticket remains valid when one of its ranges freezes or closes.
    TicketSurvivesHandoff = "ticket-survives-handoff",
    /// Recovery finds no decision, but leaves the ticket with which the attempt can still commit.
    ResolveKeepsTicket = "resolve-keeps-ticket",
    /// Recovery discards old intents whatever their home has decided.
    IntentsTimeOut = "intents-time-out",
    /// A decision is deleted before all its intents have been applied.
    DecisionForgottenEarly = "decision-forgotten-early",
    /// A shard replies to a step of a transaction before the step's writes are durable.
    StepBeforeDurable = "step-before-durable",
    /// A router repeats a transaction whose COMMIT got no reply.
    RetryUnknownCommit = "retry-unknown-commit",
    /// A shard reports none of its decisions to a barrier.
    BarrierOmitsDecisions = "barrier-omits-decisions",
    /// Writes that follow a marker can join its log entry.
    MarkerJoinsLaterWrites = "marker-joins-later-writes",
    /// A page of the log passes over entries that are missing.
    ArchiveSkipsEntries = "archive-skips-entries",
    /// The archiver keeps using a shard's base after a part of its log has been lost.
    BaseOutlivesGap = "base-outlives-gap",
    /// A base counts as soon as its pages are stored, even if they are newer than the cut.
    BaseIgnoresMarkers = "base-ignores-markers",
    /// A restore without a time takes the last ordinary backup, although restore points are newer.
    LatestIgnoresPoints = "latest-ignores-points",
    /// An accepted loss is forgotten once its shard has left the ring.
    LossLeavesWithShard = "loss-leaves-with-shard",
    /// A database's limit refuses the restore of what the database has held.
    LimitRefusesRestore = "limit-refuses-restore",
    /// Clients can write to an empty database while a restore fills it.
    RestoreAdmitsClients = "restore-admits-clients",
    /// A full volume does not delete the log that it retains for an archiver.
    RetainedLogFillsDisk = "retained-log-fills-disk",
    /// An older transaction waits for a younger one, so the two can deadlock.
    NoWounding = "no-wounding",
    /// WATCH misses a write by an earlier request of the same batch.
    BatchIgnoresWatch = "batch-ignores-watch",
    /// A plain command overtakes an earlier transaction of its client's pipeline.
    PipelinePassesTransaction = "pipeline-passes-transaction",
    /// In a strictly ordered pipeline, commands for different shards run in parallel.
    StrictPipelineFansOut = "strict-pipeline-fans-out",
    /// The commands behind a write that has ended in TRYAGAIN or an unknown outcome still run.
    CommandsPassLostWrite = "commands-pass-lost-write",
    /// A transaction frees its keys while a shard's clock is still behind the transaction's time.
    NoCommitWait = "no-commit-wait",
    /// A transaction judges each key by the time at which it was locked.
    ExpiryAtLockTime = "expiry-at-lock-time",
    /// A policy for keys with a TTL also evicts those without one.
    EvictsPersistentKeys = "evicts-persistent-keys",
    /// In a handoff, a hash loses the time at which its fields start to expire.
    FieldExpiryLostInTransfer = "field-expiry-lost-in-transfer",
    /// A change of the functions is acknowledged while routers still have leases on the old ones.
    AckBeforeCatalogSettles = "ack-before-catalog-settles",
    /// A connection keeps writing after its router has settled its session.
    SettledSessionWrites = "settled-session-writes",
    /// A write that changes nothing gets no receipt.
    NoReceiptWithoutChange = "no-receipt-without-change",
    /// A write whose receipt was dropped to make room counts as not applied.
    DroppedReceiptMeansNoEffect = "dropped-receipt-means-no-effect",
    /// The writes of a session that the shard has forgotten count as not applied.
    ForgottenSessionHadNoEffect = "forgotten-session-had-no-effect",
    /// A receipt is stored in the batch after that of its write.
    ReceiptInLaterBatch = "receipt-in-later-batch",
    /// A replicated shard sends a message before it is committed to the journal.
    MessageBeforeJournal = "message-before-journal",
    /// A reply does not wait until routers have acknowledged its messages and invalidations.
    ReplyBeforeDelivery = "reply-before-delivery",
    /// A request sees a write whose messages and invalidations are still on their way.
    ReadPassesDelivery = "read-passes-delivery",
    /// A new leader replies before the subscribed routers have got its predecessor's messages.
    NewLeaderForgetsFeeds = "new-leader-forgets-feeds",
    /// The journal omits the messages without a subscriber, although a router may yet resume.
    JournalIgnoresAbsentFeeds = "journal-ignores-absent-feeds",
    /// A router can resume from the journal after the shard has stopped waiting for it.
    LateFeedResumes = "late-feed-resumes",
    /// A shard returns receipts before their writes are committed.
    SettleBeforeCommit = "settle-before-commit",
    /// A client's new commands are sent while its lost ones are being settled.
    CommandsPassSettlement = "commands-pass-settlement",
    /// A shard vouches for a key that has been written since the mark of a read.
    MarkSurvivesWrite = "mark-survives-write",

    /// A run of reads keeps the replies behind one whose key may have changed.
    RunKeepsLaterReads = "run-keeps-later-reads",
    /// A run of reads accepts a read across shards although a key may have changed.
    RunKeepsFlaggedRead = "run-keeps-flagged-read",
    /// A shard answers a part before its vote is committed.
    VoteBeforeCommit = "vote-before-commit",
    /// A vote does not lock the keys that its part has only read.
    VoteWithoutReadLocks = "vote-without-read-locks",
    /// A new leader starts without the votes of its predecessor.
    VotesNotLoaded = "votes-not-loaded",
    /// The log of votes does not record that one has been applied.
    FinishedVoteReturns = "finished-vote-returns",
    /// A unit commits although a shard has not voted.
    UnitIgnoresDecline = "unit-ignores-decline",
    /// A router can retract a vote that recovery has counted.
    PinnedVoteIsRetracted = "pinned-vote-is-retracted",
    /// A part can still vote after recovery has found it missing.
    QueryKeepsSession = "query-keeps-session",
    /// A shard forgets a committed unit as soon as it has applied it.
    FinishLeavesNoMarker = "finish-leaves-no-marker",
    /// A shard answers RETRACT and QUERY before its log is on disk.
    AnswerBeforeSync = "answer-before-sync",
    /// A part votes after its deadline.
    LatePartVotes = "late-part-votes",
    /// A part uses a key that expires before its deadline.
    PartIgnoresExpiry = "part-ignores-expiry",
    /// A barrier holds a shard that has undecided votes.
    BarrierIgnoresVotes = "barrier-ignores-votes",
    /// A handoff freezes ranges that have undecided votes.
    FreezeIgnoresVotes = "freeze-ignores-votes",
    /// A flush passes the undecided votes of its database.
    FlushIgnoresVotes = "flush-ignores-votes",
    /// A shard retires although others may still ask about its units.
    RetiresWithMarkers = "retires-with-markers",
    /// Recovery aborts a unit because one of its shards has been lost.
    LostShardHasNotVoted = "lost-shard-has-not-voted",
    /// A unit keeps its votes however long its other parts take.
    UnitWaitsForever = "unit-waits-forever",
    /// A part adds data to a full disk.
    PartIgnoresFullDisk = "part-ignores-full-disk",
    /// A part votes without the messages that it has published.
    PartDropsMessages = "part-drops-messages",
    /// A lock on a database is granted although it has undecided votes or intents.
    DatabaseLockPassesVotes = "database-lock-passes-votes",
    /// A lock on a database stays valid when one of its ranges freezes.
    DatabaseLockSurvivesHandoff = "database-lock-survives-handoff",
    /// Plain commands ignore the locks on their database.
    CommandsPassDatabaseLock = "commands-pass-database-lock",
    /// A command does not wait for the blocked clients that its key has woken.
    CommandsPassWaiters = "commands-pass-waiters",
    /// A forwarded request commits after its origin has found no receipt for it.
    FencedRunCommits = "fenced-run-commits",
    // The remaining bugs exist only in the shards of `testing/model`; see `Bug::is_model_only`.
    /// Ownership decisions are persisted before the data that they depend on.
    DecideBeforeSync = "decide-before-sync",
    /// A shard serves without reading the committed ring document itself.
    ServeUnadmitted = "serve-unadmitted",
    /// A duplicate RECEIVE deletes the records in its ranges again.
    RepeatedReceiveDeletes = "repeated-receive-deletes",
    /// The source streams records that are not yet on its disk.
    StreamUnsynced = "stream-unsynced",
    /// END is sent when FROZEN is recorded, before the freeze takes effect.
    EndBeforeHold = "end-before-hold",
    /// A resumed stream skips newer writes at or below the acknowledged point.
    ResumeByPoint = "resume-by-point",
    /// A target acknowledges the newest record that it has seen instead of the source's cursor.
    ConfirmNewestSeen = "confirm-newest-seen",
    /// A target applies records after it has decided the handoff.
    ApplyAfterDecision = "apply-after-decision",
    /// A target refuses an unknown handoff without recording the refusal.
    RefuseWithoutRecord = "refuse-without-record",
    /// A target replies based on its current ownership instead of the handoff's record.
    ReplyByOwnership = "answer-by-ownership",
    /// A source takes frozen ranges back after a timeout.
    TakeBackFrozen = "take-back-frozen",
}

impl Bug {
    /// Whether the bug is planted only in the model checker's own code. Catching it shows that a
    /// rule of the protocol is necessary, but says nothing about the product's tests.
    #[must_use]
    pub fn is_model_only(self) -> bool {
        self >= Self::DecideBeforeSync
    }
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
    // Ignoring a misspelled name would silently test nothing.
    assert!(bug.is_some(), "{VARIABLE}: no planted bug is called {name}");
    bug
});

/// Whether `bug` is enabled in this process.
#[cfg(feature = "planted")]
#[must_use]
pub fn is(bug: Bug) -> bool {
    *CHOSEN == Some(bug)
}

/// Always `false`, because this build has no planted bugs.
#[cfg(not(feature = "planted"))]
#[must_use]
pub const fn is(_bug: Bug) -> bool {
    false
}

#[cfg(test)]
mod tests;
