//! Pure. The time for which a router may serve its copy of the stored users (ADR 27).

use tokio::time::Instant;

use crate::peers::LEASE;

/// Counts a router's leases from 1. A login ends with its lease, because the router may then have
/// missed that the user was deleted and created again, or that the connection was killed.
pub(crate) type LeaseNumber = u32;

#[derive(Debug, Default)]
pub(super) struct Lease {
    number: LeaseNumber,
    until: Option<Instant>,
}

impl Lease {
    /// The number of the lease, unless it has lapsed.
    pub(super) fn at(&self, now: Instant) -> Option<LeaseNumber> {
        self.until.is_some_and(|until| now < until).then_some(self.number)
    }

    /// Like [`Self::renew`], but never starts a new lease.
    pub(super) fn extend(&mut self, confirmed_at: Instant, now: Instant) {
        if self.at(now).is_some() {
            self.renew(confirmed_at, now);
        }
    }

    /// Records that the router had missed no change before `confirmed_at`.
    pub(super) fn renew(&mut self, confirmed_at: Instant, now: Instant) {
        if self.at(now).is_none() {
            self.number = self.number.wrapping_add(1);
        }
        self.until = self.until.max(Some(confirmed_at + LEASE));
    }
}

#[cfg(test)]
mod tests;
