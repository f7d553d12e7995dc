//! Pure. The leader lease, during which a leader serves reads without contacting a quorum.
//!
//! The context of a ReadIndex request is its sequence number (8 bytes, big-endian), optionally
//! followed by the length of the lease in milliseconds (2). Followers of every release echo it.

use std::collections::VecDeque;
use std::time::Duration;

use planted::Bug;
use raft::eraftpb::{Message, MessageType};

use crate::timing::LeaseDuration;

/// The lease that a message from the leader announces.
pub(crate) fn announced_in(message: &Message) -> Option<LeaseDuration> {
    let millis = message.context.get(size_of::<u64>()..)?.first_chunk()?;
    LeaseDuration::from_millis(u16::from_be_bytes(*millis).into())
        .filter(|_| message.msg_type == MessageType::MsgHeartbeat)
}

/// The leader's ReadIndex requests in one term, and the lease that they establish.
#[derive(Debug, Default)]
pub(crate) struct Lease {
    n_requests: u64,
    duration: Duration,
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
    /// Registers a ReadIndex request and returns its context. `announced` must not change within a
    /// term.
    pub(crate) fn request(&mut self, announced: Option<LeaseDuration>, now: Duration) -> Vec<u8> {
        let used = announced.filter(|_| !planted::is(Bug::LeaseLongerThanAnnounced));
        self.duration = used.unwrap_or(LeaseDuration::MAX).get();
        self.n_requests += 1;
        self.pending.push_back((self.n_requests, now));
        let announcement = announced.into_iter().flat_map(|it| it.millis().to_be_bytes());
        self.n_requests.to_be_bytes().into_iter().chain(announcement).collect()
    }

    pub(crate) const fn is_requested(&self) -> bool {
        self.n_requests > 0
    }

    /// The send time of the latest confirmed request, whether or not reads may rely on it yet.
    pub(crate) const fn renewed_at(&self) -> Option<Duration> {
        self.confirmed
    }

    /// Records that a quorum has confirmed a request, whose read index is `committed`.
    pub(crate) fn confirm(&mut self, context: &[u8], committed: u64, now: Duration) {
        let number = context.first_chunk().map_or(0, |number| u64::from_be_bytes(*number));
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
            .map(|confirmed| confirmed + self.duration)
    }
}
