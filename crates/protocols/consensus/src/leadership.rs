//! Pure. Decides when a leader transfers leadership voluntarily, and to which replica.

use std::fmt;
use std::time::Duration;

use planted::Bug;
use serde::{Deserialize, Serialize};

use crate::cooldown::Cooldown;
use crate::fsync_latency::SLOW_FSYNC;
use crate::timing::MIN_STABLE_TIME;
use crate::{Follower, ReplicaId};

/// How many times faster than a slow leader's disk its successor's must be.
const MIN_SPEEDUP: u32 = 5;
/// How long routers must keep polling a follower's host while the leader hears from none. When all
/// routers stop or start, the two replicas notice it at different times.
pub(crate) const MIN_CUT_OFF_TIME: Duration = Duration::from_secs(3);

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
    /// The leader's fsyncs are slow, and a follower's are much faster.
    SlowDisk,
    /// Routers reach a follower's host, but not the leader.
    Unreachable,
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
        matches!(self, Self::Unhealthy(_)) || self.is_gray_failure()
    }

    /// Whether the leader looks healthy to Raft, but serves clients badly or not at all.
    #[must_use]
    pub const fn is_gray_failure(self) -> bool {
        matches!(self, Self::SlowDisk | Self::Unreachable)
    }
}

/// How suitable a replica is as leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fitness {
    /// The health problem that the replica reports, if any.
    pub health_issue: Option<HealthIssue>,
    /// The position among the desired replicas, where 0 is the preferred leader; `None` if absent.
    pub rank: Option<usize>,
    /// The measurements that the replica reports.
    pub metrics: HealthMetrics,
}

/// What a replica reports about its disk and its routers. The default stands for a replica that has
/// not reported yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthMetrics {
    /// See [`crate::FsyncLatency::recent`].
    pub fsync_latency: Option<Duration>,
    /// See [`crate::FsyncLatency::is_suspect`].
    pub has_slow_disk: bool,
    /// Whether routers are polling its host.
    pub is_polled: Option<bool>,
}

impl HealthMetrics {
    fn is_slow(self) -> bool {
        self.has_slow_disk || self.fsync_latency > Some(SLOW_FSYNC)
    }

    /// Whether routers poll the host of `other`, but not this one.
    fn is_less_reachable_than(self, other: Self) -> bool {
        self.is_polled == Some(false) && other.is_polled == Some(true)
    }
}

/// The signs of a gray failure that a leader sees in itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Degradation {
    /// See [`crate::FsyncLatency::sustained`].
    pub slow_fsync: Option<Duration>,
    /// Whether routers should be sending it commands, but none has for a while.
    pub lacks_routers: bool,
}

/// Decides when the leader transfers leadership.
#[derive(Debug, Default)]
pub struct TransferPolicy {
    /// The group's rate limit, which the caller keeps up to date.
    pub cooldown: Cooldown,
    /// Since when routers have reached a possible successor's host, but not the leader.
    cut_off_since: Option<Duration>,
}

impl TransferPolicy {
    /// Returns why the leader should transfer leadership now, if it should, given its reachable
    /// peers. Call it on every tick.
    pub fn reason(
        &mut self,
        own: Fitness,
        degradation: Degradation,
        others: &[(Follower, Fitness)],
        now: Duration,
    ) -> Option<TransferReason> {
        // A replica that is about to be removed would transfer leadership straight back.
        let desired = || candidates(others).filter(|(_, fitness)| fitness.rank.is_some());
        let healthy = || desired().filter(|(_, fitness)| fitness.health_issue.is_none());
        if let Some(health_issue) = own.health_issue
            && (health_issue == HealthIssue::Stopping || healthy().next().is_some())
            && !(health_issue == HealthIssue::DiskHangs && planted::is(Bug::HangingLeaderStays))
        {
            return Some(TransferReason::Unhealthy(health_issue));
        }
        let is_cut_off = degradation.lacks_routers
            && healthy().any(|(_, it)| it.metrics.is_polled == Some(true));
        self.cut_off_since = is_cut_off.then_some(self.cut_off_since.unwrap_or(now));
        let is_sound = |it: HealthMetrics| !it.is_slow() && !it.is_less_reachable_than(own.metrics);
        if self.cooldown.allows_transfer(now) {
            if self.cut_off_since.is_some_and(|since| now >= since + MIN_CUT_OFF_TIME) {
                return Some(TransferReason::Unreachable);
            }
            if let Some(slow) = degradation.slow_fsync
                && let Some((_, next)) = successor(TransferReason::SlowDisk, healthy())
                && is_sound(next.metrics)
                && next.metrics.fsync_latency.is_some_and(|fast| fast < slow / MIN_SPEEDUP)
            {
                return Some(TransferReason::SlowDisk);
            }
        }
        if own.rank.is_none() && desired().next().is_some() {
            return Some(TransferReason::NotDesired);
        }
        let (follower, next) = successor(TransferReason::Preferred, healthy())?;
        let is_preferred_ready = next.rank == Some(0)
            && is_sound(next.metrics)
            && follower.in_sync_for >= Some(MIN_STABLE_TIME);
        (is_preferred_ready && self.cooldown.allows_return(now))
            .then_some(TransferReason::Preferred)
    }
}

/// Whether a damaged leader should ask to be rebuilt: two other voters are healthy and in sync.
/// The deletion itself takes [`crate::confirms_discard`].
#[must_use]
pub fn may_discard_data(others: &[(Follower, Fitness)]) -> bool {
    candidates(others).filter(|(_, fitness)| fitness.health_issue.is_none()).count() >= 2
}

/// Chooses the target of a leadership transfer.
#[must_use]
pub fn transfer_target(
    reason: TransferReason,
    others: &[(Follower, Fitness)],
) -> Option<ReplicaId> {
    successor(reason, candidates(others)).map(|(follower, _)| follower.id)
}

/// Prefers desired replicas, then healthy ones, those that routers reach, those with a fast disk,
/// and finally the lowest rank.
fn successor<'a>(
    reason: TransferReason,
    candidates: impl Iterator<Item = &'a (Follower, Fitness)>,
) -> Option<&'a (Follower, Fitness)> {
    candidates.min_by_key(|(_, Fitness { health_issue, rank, metrics })| {
        let is_polled = metrics.is_polled == Some(true);
        let latency = metrics.fsync_latency.unwrap_or(Duration::MAX);
        let latency = (reason == TransferReason::SlowDisk).then_some(latency);
        (rank.is_none(), health_issue.is_some(), !is_polled, metrics.is_slow(), latency, *rank)
    })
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
            Self::SlowDisk => f.write_str("its disk is slow"),
            Self::Unreachable => f.write_str("no router reaches it"),
            Self::NotDesired => {
                f.write_str("its host should no longer have a replica of this shard")
            }
            Self::Preferred => f.write_str("the preferred replica is healthy again"),
        }
    }
}
