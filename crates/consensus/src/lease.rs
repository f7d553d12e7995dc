//! Pure. The leader lease, during which a leader serves reads without contacting a quorum.

use std::collections::VecDeque;
use std::time::Duration;

use planted::Bug;

use crate::timing::LEASE_DURATION;

/// The leader's ReadIndex requests in one term, and the lease that they establish.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    n_requests: u64,
    /// The sequence number and send time of each unconfirmed request.
    pending: VecDeque<(u64, Duration)>,
    /// The send time of the latest request that a quorum has confirmed.
    confirmed: Option<Duration>,
    /// The commit index at that time.
    read_index: u64,
    /// Set once a leadership transfer has started, because the transfer may complete at any time.
    is_revoked: bool,
}

impl Lease {
    /// Registers a ReadIndex request and returns its sequence number.
    pub(crate) fn request(&mut self, now: Duration) -> u64 {
        self.n_requests += 1;
        self.pending.push_back((self.n_requests, now));
        self.n_requests
    }

    pub(crate) fn last_request_at(&self) -> Option<Duration> {
        self.pending.back().map(|(_, at)| *at).max(self.confirmed)
    }

    /// Records that a quorum has confirmed request `number`, whose read index is `committed`.
    pub(crate) fn confirm(&mut self, number: u64, committed: u64, now: Duration) {
        while let Some(&(pending, at)) = self.pending.front()
            && pending <= number
        {
            self.pending.pop_front();
            self.confirmed = Some(if planted::is(Bug::LeaseFromResponse) { now } else { at });
        }
        self.read_index = self.read_index.max(committed);
    }

    /// Revokes the lease for the rest of the term. Each read then waits for a ReadIndex request
    /// that was sent after the read arrived.
    pub(crate) fn revoke(&mut self) {
        self.is_revoked = !planted::is(Bug::LeaseDuringTransfer);
    }

    /// Whether a read that arrived at the given time may be served from the applied state.
    pub(crate) fn covers(&self, arrived: Duration, applied: u64, now: Duration) -> bool {
        self.confirmed(applied).is_some_and(|confirmed| arrived <= confirmed)
            || self.expiry(applied).is_some_and(|until| now < until)
    }

    /// The send time of the latest confirmed request, once `applied` has reached its read index.
    /// Reads that arrived by that time need no lease.
    pub(crate) fn confirmed(&self, applied: u64) -> Option<Duration> {
        self.confirmed.filter(|_| applied >= self.read_index)
    }

    /// When the lease expires; `None` if there is none or `applied` is behind its read index.
    pub(crate) fn expiry(&self, applied: u64) -> Option<Duration> {
        self.confirmed(applied)
            .filter(|_| !self.is_revoked)
            .map(|confirmed| confirmed + LEASE_DURATION)
    }
}
