//! Pure. The claims on one key, and which of them make a request wait.

use std::time::Duration;

use planted::Bug;

use crate::message::{LockMode, Priority, TransactionId};

/// A total order of attempts, oldest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rank {
    pub(super) priority: Priority,
    pub(super) id: TransactionId,
}

/// Somebody's interest in a key. An intent or a vote has a *stored* claim, which nothing wounds.
#[derive(Debug)]
pub(super) enum Claim<W> {
    Held { rank: Rank, mode: LockMode, fetched_at_ms: Option<u64> },
    Awaited { rank: Rank, mode: LockMode },
    Stored { id: TransactionId, mode: LockMode },
    Refused { waiter: W, reserved_until: Option<Duration> },
}

impl<W> Claim<W> {
    pub(super) const fn blocks_reads(&self) -> bool {
        let (Self::Stored { mode, .. } | Self::Held { mode, .. }) = self else { return false };
        matches!(mode, LockMode::Exclusive)
    }

    pub(super) const fn blocks_writes(&self) -> bool {
        let (Self::Stored { mode, .. } | Self::Held { mode, .. }) = self else { return false };
        !matches!(mode, LockMode::Soft)
    }

    /// The attempt that holds the key in at least this mode, if any does.
    pub(super) fn holder(&self, min_mode: LockMode) -> Option<Rank> {
        match self {
            Self::Held { rank, mode, .. } if *mode >= min_mode => Some(*rank),
            _ => None,
        }
    }

    pub(super) fn is_held_by(&self, id: TransactionId, min_mode: LockMode) -> bool {
        self.holder(min_mode).is_some_and(|rank| rank.id == id)
    }

    /// Whether a transaction holds or awaits the key in order to write it.
    pub(super) const fn is_writer(&self) -> bool {
        self.blocks_reads() || matches!(self, Self::Awaited { mode: LockMode::Exclusive, .. })
    }
}

/// Whether the attempt `own` must wait for a key with these claims.
pub(super) fn must_wait<W>(claims: &[Claim<W>], own: Rank, wanted: LockMode) -> bool {
    let weakest_rival = match wanted {
        LockMode::Soft => return claims.iter().any(Claim::blocks_reads),
        LockMode::Shared => LockMode::Exclusive,
        LockMode::Exclusive => LockMode::Shared,
    };
    let holders = || claims.iter().filter_map(|claim| claim.holder(LockMode::Shared));
    claims.iter().any(|claim| match claim {
        Claim::Held { mode, .. } | Claim::Awaited { mode, .. } if *mode < weakest_rival => false,
        Claim::Held { rank, .. } => *rank < own || *rank > own && planted::is(Bug::NoWounding),
        Claim::Awaited { rank, .. } => *rank < own,
        Claim::Stored { mode, .. } => *mode >= weakest_rival,
        // The command waits for all holders, and an attempt may wait only for older ones.
        Claim::Refused { .. } => holders().all(|holder| holder < own),
    })
}
