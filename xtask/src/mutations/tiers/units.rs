//! Pure. The checks that must catch the planted bugs of units, and of what builds on them.

use planted::Bug;

use super::Check::{self, Simulation, Unit};

pub(super) const CHECKS: &[(&[Bug], &[Check])] = &[
    (
        &[Bug::VoteBeforeCommit],
        &[Unit("kvnode", "a_part_is_answered_after_its_commit_and_applied_by_its_finish")],
    ),
    (
        &[Bug::VoteWithoutReadLocks],
        &[
            Unit("kvnode", "a_vote_holds_all_its_locks_through_a_failover_and_is_applied_once"),
            Simulation("pipelines", "StrictlySerializable"),
        ],
    ),
    (
        &[Bug::VotesNotLoaded],
        &[
            Unit("kvnode", "a_vote_holds_all_its_locks_through_a_failover_and_is_applied_once"),
            Simulation("pipelines", "Prefix"),
        ],
    ),
    (
        &[Bug::FinishedVoteReturns],
        &[Unit("kvnode", "a_finished_vote_does_not_return_while_an_older_one_keeps_its_segment")],
    ),
    (
        &[Bug::UnitIgnoresDecline],
        &[
            Unit("transactions", "a_unit_commits_only_with_all_its_votes"),
            Simulation("pipelines", "TrueReplies"),
        ],
    ),
    (
        &[Bug::PinnedVoteIsRetracted, Bug::AnswerBeforeSync],
        &[Unit("kvnode", "a_vote_can_be_retracted_until_recovery_has_pinned_it")],
    ),
    (&[Bug::QueryKeepsSession], &[Unit("kvnode", "a_part_that_was_found_missing_never_votes")]),
    (
        &[Bug::FinishLeavesNoMarker],
        &[
            Unit("kvnode", "a_marker_stays_until_its_router_or_recovery_drops_it"),
            Simulation("pipelines", "StrictlySerializable"),
        ],
    ),
    (
        &[Bug::RetiresWithMarkers],
        &[Unit("kvnode", "a_marker_stays_until_its_router_or_recovery_drops_it")],
    ),
    (&[Bug::LatePartVotes], &[Unit("kvnode", "a_part_keeps_to_its_deadline")]),
    (
        &[Bug::PartIgnoresExpiry],
        &[
            Unit("kvnode", "a_part_keeps_to_its_deadline"),
            Simulation("pipelines", "StrictlySerializable"),
        ],
    ),
    (
        &[Bug::BarrierIgnoresVotes],
        &[Unit("kvnode", "a_barrier_pauses_units_and_waits_for_the_votes")],
    ),
    (
        &[Bug::FreezeIgnoresVotes],
        &[
            Unit("kvnode", "a_handoff_captures_a_finish_under_a_new_version_and_waits_for_it"),
            Simulation("pipelines", "StrictlySerializable"),
        ],
    ),
    (&[Bug::FlushIgnoresVotes], &[Unit("kvnode", "a_flush_is_ordered_after_the_votes")]),
    (
        &[Bug::PartIgnoresFullDisk],
        &[Unit("kvnode", "a_full_disk_takes_no_part_but_still_finishes_votes")],
    ),
    (
        &[Bug::PartDropsMessages],
        &[
            Unit("kvnode", "a_part_declines_instead_of_dropping_its_events"),
            Simulation("queues", "NoSilentGap"),
        ],
    ),
    (
        &[Bug::LostShardHasNotVoted],
        &[Unit("router", "recovery_counts_a_lost_shard_as_voted_and_a_retired_one_as_missing")],
    ),
    (
        &[Bug::UnitWaitsForever],
        &[
            Unit("router", "a_unit_that_waits_for_a_silent_shard_retracts_its_other_votes"),
            Simulation("pipelines", "OthersServe"),
        ],
    ),
    (
        &[Bug::DatabaseLockPassesVotes],
        &[Unit("kvnode", "a_lock_on_a_database_waits_for_its_votes_and_intents")],
    ),
    (
        &[Bug::DatabaseLockSurvivesHandoff],
        &[Unit("kvnode", "a_lock_on_a_database_ends_when_any_range_freezes")],
    ),
    (
        &[Bug::CommandsPassDatabaseLock],
        &[Unit("kvnode", "a_lock_on_a_database_keeps_commands_out_of_that_database_only")],
    ),
    (&[Bug::CommandsPassWaiters], &[Unit("kvnode", "only_pushes_pass_a_woken_client")]),
    (
        &[Bug::FencedRunCommits],
        &[Unit("kvnode", "a_forwarded_request_has_a_receipt_or_never_commits")],
    ),
];
