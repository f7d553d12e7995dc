//! Pure. Matches committed entries to the callers that are waiting for them.

use std::collections::VecDeque;

use planted::Bug;
use raft::eraftpb::Entry;

use crate::Proposal;

/// The waiters for a leader's proposals, in log order. Each write is executed on top of all earlier
/// ones, so once a proposal is rejected or overwritten, no later write may be acknowledged. Those
/// waiters stay queued until the process restarts as a follower, which closes their connections.
#[derive(Debug)]
pub struct Proposals<T>(VecDeque<(Option<Proposal>, T)>);

impl<T> Default for Proposals<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Proposals<T> {
    /// Queues a waiter for a proposal. `proposed` is `None` if the proposal was rejected.
    pub fn push(&mut self, proposed: Option<Proposal>, waiter: T) {
        self.0.push_back((proposed, waiter));
    }

    /// Returns the waiter for `entry`, if any. The entry must be committed and applied.
    pub fn release(&mut self, entry: &Entry) -> Option<T> {
        // A rejected proposal (`None`) at the front blocks all later ones.
        let first = self.0.front()?.0?;
        // Planted bugs exist only in test builds; otherwise `planted::is` is a constant `false`.
        let is_same_term = first.term == entry.term || planted::is(Bug::DeposedLeaderFinishes);
        if first.index == entry.index && is_same_term { Some(self.0.pop_front()?.1) } else { None }
    }
}
