//! Pure. Decides when a leader transfers leadership voluntarily, and to which replica.

use std::fmt;

use planted::Bug;
use serde::{Deserialize, Serialize};

use crate::timing::CALM;
use crate::{CopyId, Follower};

/// A health problem that makes a replica unsuitable as leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trouble {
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
pub enum Resignation {
    /// The leader is unhealthy.
    Trouble(Trouble),
    /// The leader is not among the shard's desired replicas.
    Unwanted,
    /// The preferred replica is stable again. Returning leadership to it balances load across
    /// hosts.
    Preferred,
}

/// How suitable a replica is as leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fitness {
    /// The health problem that the replica reports, if any.
    pub trouble: Option<Trouble>,
    /// The position among the desired replicas, where 0 is the preferred leader; `None` if absent.
    pub rank: Option<usize>,
}

/// Returns why the leader should transfer leadership now, if it should, given its reachable peers.
#[must_use]
pub fn resignation(own: Fitness, others: &[(Follower, Fitness)]) -> Option<Resignation> {
    // A replica that is about to be removed would transfer leadership straight back.
    let wanted = || candidates(others).filter(|(_, fitness)| fitness.rank.is_some());
    let well = || wanted().filter(|(_, fitness)| fitness.trouble.is_none());
    if let Some(trouble) = own.trouble
        && (trouble == Trouble::Stopping || well().next().is_some())
        && !(trouble == Trouble::DiskHangs && planted::is(Bug::HangingLeaderStays))
    {
        return Some(Resignation::Trouble(trouble));
    }
    if own.rank.is_none() && wanted().next().is_some() {
        return Some(Resignation::Unwanted);
    }
    let is_back =
        well().any(|(it, fitness)| fitness.rank == Some(0) && it.complete_for >= Some(CALM));
    is_back.then_some(Resignation::Preferred)
}

/// Whether the leader's data may be discarded: two other voters are healthy and in sync.
#[must_use]
pub fn is_spare(others: &[(Follower, Fitness)]) -> bool {
    candidates(others).filter(|(_, fitness)| fitness.trouble.is_none()).count() >= 2
}

/// Chooses the target of a leadership transfer.
#[must_use]
pub fn successor(others: &[(Follower, Fitness)]) -> Option<CopyId> {
    let order = |it: &Fitness| (it.rank.is_none(), it.trouble.is_some(), it.rank);
    candidates(others).min_by_key(|(_, fitness)| order(fitness)).map(|(follower, _)| follower.id)
}

/// Excludes lagging replicas, because the shard is unavailable while a transfer target catches up.
fn candidates(others: &[(Follower, Fitness)]) -> impl Iterator<Item = &(Follower, Fitness)> {
    others.iter().filter(|(follower, fitness)| {
        let keeps_up = follower.complete_for.is_some() || planted::is(Bug::LaggingSuccessor);
        follower.votes && keeps_up && fitness.trouble != Some(Trouble::Stopping)
    })
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopping => "it is stopping",
            Self::DiskHangs => "its disk hangs",
            Self::DiskFull => "its disk is full",
            Self::Unreadable => "some of its data cannot be read",
        })
    }
}

impl fmt::Display for Resignation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Trouble(trouble) => trouble.fmt(f),
            Self::Unwanted => f.write_str("its host should no longer have a replica of this shard"),
            Self::Preferred => f.write_str("the preferred replica is healthy again"),
        }
    }
}
