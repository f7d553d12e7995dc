//! Pure. Decides when a leader transfers leadership voluntarily, and to which replica.

use std::fmt;

use planted::Bug;
use serde::{Deserialize, Serialize};

use crate::timing::MIN_STABLE_TIME;
use crate::{Follower, ReplicaId};

/// A health problem that makes a replica unsuitable as leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthIssue {
    /// The process is shutting down.
    Stopping,
    /// A disk read has been blocked for a second.
    DiskHangs,
    /// Only the reserved disk space is left.
    DiskFull,
    /// A disk read has failed.
    Unreadable,
}

/// The reason for a leadership transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferReason {
    /// The leader is unhealthy.
    Unhealthy(HealthIssue),
    /// The leader is not among the shard's desired replicas.
    NotDesired,
    /// The preferred replica is stable again. Returning leadership to it balances load across
    /// hosts.
    Preferred,
}

impl TransferReason {
    /// Whether the transfer must not wait for work that it would interrupt, such as a backup.
    #[must_use]
    pub const fn is_urgent(self) -> bool {
        matches!(self, Self::Unhealthy(_))
    }
}

/// How suitable a replica is as leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fitness {
    /// The health problem that the replica reports, if any.
    pub health_issue: Option<HealthIssue>,
    /// The position among the desired replicas, where 0 is the preferred leader; `None` if absent.
    pub rank: Option<usize>,
}

/// Returns why the leader should transfer leadership now, if it should, given its reachable peers.
#[must_use]
pub fn transfer_reason(own: Fitness, others: &[(Follower, Fitness)]) -> Option<TransferReason> {
    // A replica that is about to be removed would transfer leadership straight back.
    let desired = || candidates(others).filter(|(_, fitness)| fitness.rank.is_some());
    let healthy = || desired().filter(|(_, fitness)| fitness.health_issue.is_none());
    if let Some(health_issue) = own.health_issue
        && (health_issue == HealthIssue::Stopping || healthy().next().is_some())
        && !(health_issue == HealthIssue::DiskHangs && planted::is(Bug::HangingLeaderStays))
    {
        return Some(TransferReason::Unhealthy(health_issue));
    }
    if own.rank.is_none() && desired().next().is_some() {
        return Some(TransferReason::NotDesired);
    }
    let is_preferred_ready = healthy()
        .any(|(it, fitness)| fitness.rank == Some(0) && it.in_sync_for >= Some(MIN_STABLE_TIME));
    is_preferred_ready.then_some(TransferReason::Preferred)
}

/// Whether a damaged leader should ask to be rebuilt: two other voters are healthy and in sync.
/// The deletion itself takes [`crate::confirms_discard`].
#[must_use]
pub fn may_discard_data(others: &[(Follower, Fitness)]) -> bool {
    candidates(others).filter(|(_, fitness)| fitness.health_issue.is_none()).count() >= 2
}

/// Chooses the target of a leadership transfer.
#[must_use]
pub fn transfer_target(others: &[(Follower, Fitness)]) -> Option<ReplicaId> {
    // Prefer desired replicas, then healthy ones, then the lowest rank.
    let order = |it: &Fitness| (it.rank.is_none(), it.health_issue.is_some(), it.rank);
    candidates(others).min_by_key(|(_, fitness)| order(fitness)).map(|(follower, _)| follower.id)
}

/// Excludes lagging replicas, because the shard is unavailable while a transfer target catches up.
fn candidates(others: &[(Follower, Fitness)]) -> impl Iterator<Item = &(Follower, Fitness)> {
    others.iter().filter(|(follower, fitness)| {
        let is_in_sync = follower.in_sync_for.is_some() || planted::is(Bug::LaggingSuccessor);
        follower.is_voter && is_in_sync && fitness.health_issue != Some(HealthIssue::Stopping)
    })
}

impl fmt::Display for HealthIssue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopping => "it is stopping",
            Self::DiskHangs => "its disk hangs",
            Self::DiskFull => "its disk is full",
            Self::Unreadable => "some of its data cannot be read",
        })
    }
}

impl fmt::Display for TransferReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unhealthy(health_issue) => health_issue.fmt(f),
            Self::NotDesired => {
                f.write_str("its host should no longer have a replica of this shard")
            }
            Self::Preferred => f.write_str("the preferred replica is healthy again"),
        }
    }
}
