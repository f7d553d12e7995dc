//! Pure. The leader lease, during which a leader serves reads without contacting a quorum.

use std::collections::VecDeque;
use std::time::Duration;

use planted::Bug;

use crate::timing::LEASE;

/// The leader's ReadIndex requests in one term, and the lease that they establish.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    n_asked: u64,
    /// The sequence number and send time of each unconfirmed request.
    asked: VecDeque<(u64, Duration)>,
    /// The send time of the latest request that a quorum has confirmed.
    confirmed: Option<Duration>,
    /// The commit index at that time.
    committed: u64,
    /// Set once a leadership transfer has started, because it may complete at any later time.
    is_given_up: bool,
}

impl Lease {
    /// Registers a ReadIndex request and returns its sequence number.
    pub(crate) fn ask(&mut self, now: Duration) -> u64 {
        self.n_asked += 1;
        self.asked.push_back((self.n_asked, now));
        self.n_asked
    }

    /// The send time of the latest request.
    pub(crate) fn asked_at(&self) -> Option<Duration> {
        self.asked.back().map(|(_, at)| *at).max(self.confirmed)
    }

    /// Records that a quorum has confirmed request `number`, whose read index is `committed`.
    pub(crate) fn confirm(&mut self, number: u64, committed: u64, now: Duration) {
        while let Some(&(asked, at)) = self.asked.front()
            && asked <= number
        {
            self.asked.pop_front();
            self.confirmed = Some(if planted::is(Bug::LeaseFromAnswer) { now } else { at });
        }
        self.committed = self.committed.max(committed);
    }

    /// Revokes the lease for the rest of the term. Each read then needs a later ReadIndex request.
    pub(crate) fn give_up(&mut self) {
        self.is_given_up = !planted::is(Bug::LeaseDuringHandover);
    }

    /// Whether a read that arrived at the given time may be served from the applied state.
    pub(crate) fn covers(&self, asked: Duration, applied: u64, now: Duration) -> bool {
        self.confirmed(applied).is_some_and(|confirmed| asked <= confirmed)
            || self.until(applied).is_some_and(|until| now < until)
    }

    /// Reads that arrived by the returned time may be served from the applied state indefinitely.
    pub(crate) fn confirmed(&self, applied: u64) -> Option<Duration> {
        self.confirmed.filter(|_| applied >= self.committed)
    }

    /// When the lease expires; `None` if there is none or `applied` is behind its read index.
    pub(crate) fn until(&self, applied: u64) -> Option<Duration> {
        self.confirmed(applied).filter(|_| !self.is_given_up).map(|confirmed| confirmed + LEASE)
    }
}
