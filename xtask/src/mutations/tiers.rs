//! Pure. Maps each planted bug to the tests and invariants that must catch it.

mod messages;
mod units;

use std::fmt;

use planted::Bug;

use Check::{Model, Replicated, Simulation, Unit};

/// A kind of [`Check`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub(crate) enum Tier {
    Unit,
    Model,
    Simulation,
    Replicated,
}

/// What must fail when a planted bug is enabled.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Check {
    /// The name of a crate's directory, and that of a test function in the crate.
    Unit(&'static str, &'static str),
    /// A scenario of `testing/model`, and the first invariant that it finds violated.
    Model(&'static str, &'static str),
    /// A workload of `testing/simulation`, and the invariant that some unreplicated seed violates.
    Simulation(&'static str, &'static str),
    /// The invariant that some replicated seed violates.
    Replicated(&'static str),
}

impl Check {
    pub(crate) const fn tier(self) -> Tier {
        match self {
            Unit(..) => Tier::Unit,
            Model(..) => Tier::Model,
            Simulation(..) => Tier::Simulation,
            Replicated(_) => Tier::Replicated,
        }
    }
}

impl fmt::Display for Check {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unit(directory, test) => write!(f, "{test} in {directory}"),
            Model(scenario, invariant) => write!(f, "{invariant} in the model {scenario}"),
            Simulation(name, invariant) => write!(f, "{invariant} in the simulation of {name}"),
            Replicated(invariant) => write!(f, "{invariant} in the replicated simulation"),
        }
    }
}

/// Returns the checks that must all catch the bug.
pub(crate) fn required_checks(bug: Bug) -> &'static [Check] {
    let mut rows = CHECKS.iter().chain(messages::CHECKS).chain(units::CHECKS);
    rows.find(|(bugs, _)| bugs.contains(&bug)).map_or(&[], |(_, checks)| checks)
}

/// Each bug has a check in the fastest tier that catches it. If it is planted in both the product
/// and the model checker's own code, it has one for each. The barrier's bugs are left to the model,
/// which shows that each condition is necessary, and to the simulation where a few seeds suffice.
/// The replicated simulation must also catch the bugs in commits and fast failover.
const CHECKS: &[(&[Bug], &[Check])] = &[
    // Handoffs and the control plane.
    (
        &[Bug::SkipEpochCheckOnShard],
        &[Unit("handoff", "receive_needs_free_ranges_and_a_new_epoch")],
    ),
    (
        &[Bug::RetiredDiskRejoins],
        &[Unit("handoff", "retiring_needs_an_empty_shard_and_a_recorded_ring_without_it")],
    ),
    (
        &[Bug::OverlappingHandoffs],
        &[
            Unit("handoff", "give_needs_owned_ranges_no_open_handoff_and_a_new_epoch"),
            Model("anywhere", "OneHandoff"),
        ],
    ),
    (
        &[Bug::HandOffBeforeSettled],
        &[
            Unit("handoff", "a_target_cannot_hand_off_ranges_before_its_source_confirms"),
            Model("there-and-back", "OneHandoff"),
        ],
    ),
    (
        &[Bug::GrantOfOtherRing],
        &[
            Unit("handoff", "a_late_grant_of_an_older_ring_is_refused"),
            Model("change-after-loss", "OneOwner"),
        ],
    ),
    (
        &[Bug::RequestForOtherVolume],
        &[
            Unit("handoff", "a_request_for_another_volume_is_refused"),
            Model("late-receive", "EventuallyDone"),
        ],
    ),
    (&[Bug::DeleteSourceAtStreamEnd], &[Model("stream", "NoDeleteBeforeOwned")]),
    (
        &[Bug::FenceOnlyFirstShard],
        &[Unit("rebalance", "a_lost_volume_is_reassigned_only_after_the_loss_is_accepted")],
    ),
    (
        &[Bug::AckBeforeFsync],
        &[
            Unit("store", "durability_always_releases_after_the_fsync_and_merges_queued_batches"),
            Model("stream", "NoLostAck"),
        ],
    ),
    (
        &[Bug::DelNotTransferred],
        &[
            Unit("kvnode", "a_captured_removal_writes_a_tombstone"),
            Model("stream", "NoDeniedWrite"),
        ],
    ),
    (
        &[Bug::DeltaNewestByArrival],
        &[
            Unit("store", "reapplying_an_older_record_does_not_undo_a_header"),
            Model("overtaken", "NoLostAck"),
        ],
    ),
    (
        &[Bug::TargetServesOnFirstBatch],
        &[Unit("kvnode", "target_resumes_from_its_confirmed_cursor_and_decides_once")],
    ),
    (&[Bug::TtlLostInTransfer], &[Unit("kvnode", "records_are_sent_as_they_are_stored")]),
    (&[Bug::DropWritesDuringCopy], &[Unit("kvnode", "a_capture_contains_every_write")]),
    (
        &[Bug::RouterKeepsOldRing],
        &[Unit("router", "the_router_follows_a_moved_shard_and_times_out_its_old_address")],
    ),
    (
        &[Bug::OperatorDeletesPvcByName],
        &[Unit("operator", "a_pvc_is_deleted_only_at_the_observed_uid_and_version")],
    ),
    (
        &[Bug::ScaleSetBeforeDrainReport],
        &[Unit(
            "operator",
            "a_leaving_shard_keeps_its_pod_until_it_has_retired_and_its_pvc_is_deleted_last",
        )],
    ),
    // Commands.
    (&[Bug::ExecIgnoresWatch], &[Unit("kvnode", "changing_a_watched_key_aborts_the_transaction")]),
    (
        &[Bug::ExecChecksFirstCommand],
        &[Unit("kvnode", "a_transaction_waits_until_all_its_commands_can_run")],
    ),
    (
        &[Bug::ScriptChecksFirstKey],
        &[Unit("kvnode", "a_frozen_key_holds_clients_and_rejects_routers")],
    ),
    (&[Bug::NonAtomicWrites], &[Unit("kvnode", "a_transaction_is_atomic")]),
    (
        &[Bug::LimitKeepsWrites],
        &[Unit("kvnode", "every_limit_aborts_a_whole_transaction_or_script")],
    ),
    (
        &[Bug::WatchMissesRecreation],
        &[Unit("kvnode", "creating_and_deleting_a_watched_key_aborts_the_transaction")],
    ),
    (
        &[Bug::ScriptOutOfMemoryCommits],
        &[Unit("scripting", "keys_arguments_and_replies_count_as_memory")],
    ),
    (
        &[Bug::CloseDropsCommands],
        &[
            Unit("kvnode", "commands_run_after_their_client_closes_without_reading"),
            Unit(
                "router",
                "commands_are_executed_although_their_client_has_closed_without_reading",
            ),
        ],
    ),
    (
        &[Bug::RenameWithoutLock],
        &[
            Unit("kvnode", "a_locked_key_blocks_commands_until_its_rename_is_decided"),
            Model("rename-twice", "AtomicRename"),
        ],
    ),
    (
        &[Bug::CommitAfterAbort],
        &[Unit("kvnode", "an_aborted_rename_cannot_commit"), Model("rename-twice", "AtomicRename")],
    ),
    (&[Bug::CommitForgottenEarly], &[Model("rename-twice", "AtomicRename")]),
    // Replication.
    (&[Bug::ServeWithoutLease], &[Unit("kvnode", "commands_are_held_without_a_lease")]),
    (
        &[Bug::AckBeforeCommit],
        &[
            Unit("kvnode", "a_commit_completes_only_when_its_proposal_does"),
            Replicated("NoLostAck"),
        ],
    ),
    (
        &[Bug::ClockLimitNotInLog],
        &[
            Unit("kvnode", "the_next_leader_assigns_higher_versions_even_if_its_clock_is_behind"),
            Replicated("ReplicasAgree"),
        ],
    ),
    (&[Bug::CommitTailAtStart], &[Unit("kvnode", "a_later_leader_overwrites_uncommitted_entries")]),
    (
        &[Bug::SnapshotSkipsMemtable, Bug::WipedReplicaKeepsId],
        &[Unit("kvnode", "a_snapshot_is_installed_completely_or_not_at_all")],
    ),
    (&[Bug::UncommittedInTables], &[Unit("kvnode", "tables_hold_no_uncommitted_entries")]),
    (
        &[Bug::ReadWithoutLease],
        &[Unit("consensus", "pausing_all_replicas_expires_the_lease_but_keeps_the_leader")],
    ),
    (
        &[Bug::LeaseFromResponse],
        &[Unit("consensus", "a_lease_starts_at_the_request_even_if_responses_are_late")],
    ),
    (&[Bug::VoteAfterStart], &[Unit("consensus", "a_replica_does_not_vote_right_after_it_starts")]),
    (
        &[Bug::LeaseDuringTransfer],
        &[Unit("consensus", "the_lease_stays_revoked_after_a_leadership_transfer_times_out")],
    ),
    (&[Bug::VoteForgotten], &[Unit("consensus", "a_replica_votes_once_per_term_across_restarts")]),
    (
        &[Bug::PromoteBeforeCatchUp],
        &[Unit("consensus", "a_learner_is_not_promoted_until_it_has_caught_up")],
    ),
    (
        &[Bug::DeposedLeaderFinishes],
        &[Unit("consensus", "a_deposed_leader_does_not_complete_an_overwritten_proposal")],
    ),
    (
        &[Bug::HangingLeaderStays],
        &[Unit("consensus", "an_unhealthy_leader_transfers_leadership_to_a_healthier_replica")],
    ),
    (
        &[Bug::LaggingSuccessor],
        &[Unit("consensus", "leadership_returns_to_the_preferred_replica_once_it_is_stable")],
    ),
    (
        &[Bug::NoVoteHoldoff],
        &[Unit("consensus", "a_message_from_a_later_term_does_not_allow_voting_during_a_lease")],
    ),
    (
        &[Bug::CommitBeforeEntries],
        &[Unit("consensus", "a_crash_at_any_write_leaves_no_replaced_entry_committed")],
    ),
    (
        &[Bug::HeartbeatCommitsBlindly],
        &[Unit(
            "consensus",
            "a_replica_recovers_from_a_power_cut_that_brings_back_a_replaced_entry",
        )],
    ),
    (
        &[Bug::RemovedLeaderStays],
        &[Unit("consensus", "a_leader_that_inherits_its_own_removal_has_no_lease_and_steps_down")],
    ),
    (
        &[Bug::TwoChangesBehind],
        &[Unit("consensus", "a_replica_starts_at_most_one_membership_change_behind_its_log")],
    ),
    (
        &[Bug::ConfirmBeforeSync],
        &[Unit("consensus", "histories_are_linearizable_under_faults_and_clock_drift")],
    ),
    (
        &[
            Bug::LeaseLongerThanAnnounced,
            Bug::TimeoutFromOwnLease,
            Bug::AnnouncementOutlivesTerm,
            Bug::HoldoffNotRestored,
        ],
        &[
            Unit("consensus", "histories_are_linearizable_under_faults_and_clock_drift"),
            Replicated("OneLease"),
        ],
    ),
    (
        &[Bug::UnannouncedLeaseIsShort, Bug::NoDriftMargin],
        &[
            Unit(
                "consensus",
                "a_silent_leader_is_replaced_early_only_if_all_replicas_have_fast_failover",
            ),
            Replicated("OneLease"),
        ],
    ),
    (
        &[Bug::NoticeForAnyTerm],
        &[
            Unit("consensus", "an_exit_notice_for_another_replica_or_term_is_ignored"),
            Replicated("OneLease"),
        ],
    ),
    (
        &[Bug::NoticeBeforeExit],
        &[
            Unit("consensus", "histories_are_linearizable_under_faults_and_clock_drift"),
            Replicated("TrueExit"),
        ],
    ),
    // The snapshot barrier.
    (
        &[Bug::SnapshotBeforeCommit, Bug::EarlyRelease, Bug::LapsedHoldConfirmed],
        &[Model("barrier-faults", "OneInstant"), Simulation("strings", "OneInstant")],
    ),
    (&[Bug::HoldNeverLapses], &[Model("barrier-faults", "BoundedHold")]),
    (&[Bug::ChangedClaimsConfirmed, Bug::GapAccepted], &[Model("barrier-handoff", "OneInstant")]),
    (&[Bug::DeposedLeaderConfirms], &[Model("barrier-failover", "OneInstant")]),
    (&[Bug::OverlapAccepted], &[Model("barrier-regrant", "OneInstant")]),
    (
        &[Bug::BarrierOmitsDecisions],
        &[
            Unit("kvnode", "a_barrier_lists_the_unfinished_transactions_and_holds_steps"),
            Model("transaction-faults", "StrictlySerializable"),
            Simulation("transactions", "StrictlySerializable"),
        ],
    ),
    // Continuous backup.
    (
        &[
            Bug::LatestIgnoresPoints,
            Bug::LossLeavesWithShard,
            Bug::LimitRefusesRestore,
            Bug::RestoreAdmitsClients,
        ],
        &[Unit("cli", "a_restore_that_succeeds_equals_the_model")],
    ),
    (&[Bug::MarkerJoinsLaterWrites], &[Unit("store", "a_marker_ends_its_log_entry")]),
    (
        &[Bug::ArchiveSkipsEntries],
        &[Unit("engine", "a_page_needs_consecutive_entries_and_a_real_marker")],
    ),
    (
        &[Bug::BaseOutlivesGap],
        &[Unit("backup", "a_lost_log_is_a_gap_until_that_shard_has_a_new_base")],
    ),
    (
        &[Bug::BaseIgnoresMarkers],
        &[Unit("backup", "a_base_counts_only_for_cuts_that_follow_its_markers")],
    ),
    (
        &[Bug::RetainedLogFillsDisk],
        &[Unit("engine", "the_retained_log_takes_at_most_a_tenth_and_gives_way_to_writes")],
    ),
    // Collections, messages and caches.
    (
        &[Bug::CollectUnservedPages],
        &[Unit("kvnode", "an_interrupted_collection_is_found_again_but_only_while_served")],
    ),
    (&[Bug::EventBeforeCommit], &[Unit("kvnode", "an_event_waits_for_the_batch_of_its_write")]),
    (&[Bug::PagesNotCaptured], &[Simulation("queues", "NoMissingPage")]),
    (&[Bug::KeepGarbagePages], &[Simulation("queues", "NoGarbage")]),
    (&[Bug::PeekPops], &[Simulation("queues", "PoppedOnce")]),
    (
        &[Bug::GapKeepsCaches, Bug::InvalidationOvertakesReply],
        &[Simulation("queues", "NoStaleCache")],
    ),
    (&[Bug::GapKeepsSubscribers], &[Simulation("queues", "NoSilentGap")]),
    (&[Bug::EvictsPersistentKeys], &[Simulation("cache", "EvictionByPolicy")]),
    (&[Bug::FieldExpiryLostInTransfer], &[Simulation("cache", "FieldsExpireOnTime")]),
    (&[Bug::AckBeforeCatalogSettles], &[Simulation("cache", "NoStaleFunction")]),
    // Transactions across shards.
    (
        &[Bug::CommitWithMisses],
        &[
            Model("transaction-faults", "StrictlySerializable"),
            Simulation("transactions", "NoUnexplainedError"),
        ],
    ),
    (
        &[
            Bug::ReadsPassIntents,
            Bug::SoftLockSurvivesWrite,
            Bug::IntentsTimeOut,
            Bug::StepBeforeDurable,
        ],
        &[
            Model("transaction-faults", "StrictlySerializable"),
            Simulation("transactions", "StrictlySerializable"),
        ],
    ),
    (
        &[Bug::WritesPassLocks],
        &[
            Model("transaction-faults", "StrictlySerializable"),
            Simulation("transactions", "NoMissingPage"),
        ],
    ),
    (&[Bug::TicketSurvivesHandoff], &[Model("transaction-faults", "StrictlySerializable")]),
    (&[Bug::FlushIgnoresLocks], &[Model("transaction-faults", "StrictlySerializable")]),
    (
        &[Bug::ExpiryIgnoresLocks],
        &[
            Model("transaction-faults", "StrictlySerializable"),
            Simulation("transactions", "Exclusion"),
        ],
    ),
    (
        &[Bug::IntentsNotLoaded],
        &[Model("transaction-faults", "EventuallyDone"), Simulation("transactions", "NoGarbage")],
    ),
    (&[Bug::MarkSurvivesWrite], &[Unit("router", "a_read_never_sees_half_of_a_write")]),
    (
        &[Bug::RunKeepsLaterReads],
        &[Unit("router", "the_reads_behind_one_whose_key_has_changed_are_repeated")],
    ),
    (
        &[Bug::RunKeepsFlaggedRead],
        &[Unit("router", "a_read_across_shards_in_a_pipeline_never_sees_half_of_a_write")],
    ),
    (&[Bug::CommandsPassLostWrite], &[Simulation("transactions", "Prefix")]),
    (&[Bug::RetryUnknownCommit], &[Model("transaction-faults", "AtMostOnce")]),
    (
        &[
            Bug::ReadsNotConfirmed,
            Bug::DecisionForgottenEarly,
            Bug::BatchIgnoresWatch,
            Bug::PipelinePassesTransaction,
            Bug::StrictPipelineFansOut,
            Bug::NoCommitWait,
            Bug::ExpiryAtLockTime,
        ],
        &[Simulation("transactions", "StrictlySerializable")],
    ),
    (
        &[Bug::SettledSessionWrites, Bug::SettleBeforeCommit],
        &[Unit("kvnode", "a_settlement_waits_for_the_writes_and_ends_them")],
    ),
    (
        &[Bug::MessageBeforeJournal],
        &[Unit(
            "kvnode",
            "a_message_is_committed_before_it_is_sent_and_the_next_leader_replays_it",
        )],
    ),
    (
        &[Bug::NoReceiptWithoutChange, Bug::ReceiptInLaterBatch],
        &[Unit("kvnode", "a_write_and_its_receipt_are_committed_together")],
    ),
    (
        &[Bug::DroppedReceiptMeansNoEffect],
        &[Unit("receipts", "a_settlement_never_contradicts_the_committed_writes")],
    ),
    (
        &[Bug::ForgottenSessionHadNoEffect],
        &[Unit("receipts", "a_closed_session_is_forgotten_after_its_retention")],
    ),
    (
        &[Bug::CommandsPassSettlement],
        &[Unit("router", "new_commands_wait_until_the_lost_ones_are_settled")],
    ),
    (&[Bug::UpgradeKeepsReaders], &[Model("transaction-contention", "StrictlySerializable")]),
    (
        &[Bug::ReadsRetryExclusively],
        &[Model("transaction-recovery", "RetriesStop"), Simulation("transactions", "RetriesStop")],
    ),
    (&[Bug::QueryLeavesNoRecord], &[Model("transaction-forwarding", "AtMostOnce")]),
    (&[Bug::ForwardedLeaseNeverEnds], &[Model("transaction-forwarding", "NoLateCommit")]),
    (
        &[Bug::RetryForwardedWrites],
        &[
            Model("transaction-forwarding", "AtMostOnce"),
            Simulation("transactions", "StrictlySerializable"),
        ],
    ),
    // In the simulation, the timeouts of tickets and attempts nearly always hide these two.
    (&[Bug::ResolveKeepsTicket], &[Unit("transactions", "recovery_and_handoffs_end_tickets")]),
    (
        &[Bug::NoWounding],
        &[
            Unit("transactions", "an_older_attempt_wounds_a_younger_one_unless_it_has_prepared"),
            Model("transaction-contention", "EventuallyDone"),
        ],
    ),
    // Only in the model.
    (&[Bug::DecideBeforeSync], &[Model("stream", "NoServeBeforeData")]),
    (&[Bug::StreamUnsynced], &[Model("stream", "NoDeniedWrite")]),
    (&[Bug::ResumeByPoint, Bug::ConfirmNewestSeen], &[Model("breaks", "NoLostAck")]),
    (&[Bug::EndBeforeHold, Bug::TakeBackFrozen], &[Model("freeze", "OneOwner")]),
    (&[Bug::ApplyAfterDecision, Bug::ReplyByOwnership], &[Model("freeze", "EventuallyDone")]),
    (&[Bug::RepeatedReceiveDeletes], &[Model("there-and-back", "NoLostAck")]),
    (&[Bug::RefuseWithoutRecord], &[Model("anywhere", "EventuallyDone")]),
    (&[Bug::ServeUnadmitted], &[Model("loss", "OneOwner")]),
];

#[cfg(test)]
mod tests;
