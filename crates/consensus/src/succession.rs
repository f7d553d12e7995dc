//! Pure. When a leader resigns although the others would keep it, and who follows it.

use std::fmt;

use planted::Bug;
use serde::{Deserialize, Serialize};

use crate::timing::CALM;
use crate::{CopyId, Follower};

/// What makes a copy a poor leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Trouble {
    /// Its process was asked to end.
    Stopping,
    /// A read has waited for the disk for a second.
    DiskHangs,
    /// Only the reserve is left.
    DiskFull,
    /// A read has failed.
    Unreadable,
}

/// Why a leader resigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resignation {
    /// Another copy is better off.
    Trouble(Trouble),
    /// Its host is to have no copy of this server.
    Unwanted,
    /// The preferred copy has been well for a while. So each host has its share of the work.
    Preferred,
}

/// How well a copy is suited to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fitness {
    /// As it says itself.
    pub trouble: Option<Trouble>,
    /// Its place among the copies that are wanted; the first one is preferred.
    pub rank: Option<usize>,
}

/// Why a leader resigns now, given the copies that it reaches.
#[must_use]
pub fn resignation(own: Fitness, others: &[(Follower, Fitness)]) -> Option<Resignation> {
    // One that is not wanted would hand the leadership straight back.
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

/// Whether the leader's copy may be emptied: two others are well, and a majority without it.
#[must_use]
pub fn is_spare(others: &[(Follower, Fitness)]) -> bool {
    candidates(others).filter(|(_, fitness)| fitness.trouble.is_none()).count() >= 2
}

/// Who is to lead next.
#[must_use]
pub fn successor(others: &[(Follower, Fitness)]) -> Option<CopyId> {
    let order = |it: &Fitness| (it.rank.is_none(), it.trouble.is_some(), it.rank);
    candidates(others).min_by_key(|(_, fitness)| order(fitness)).map(|(follower, _)| follower.id)
}

/// Nobody is served while a successor catches up, so one that lags is none.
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
            Self::Unwanted => f.write_str("its host is to have no copy of this server"),
            Self::Preferred => f.write_str("the server's own host is well again"),
        }
    }
}
