//! Pure. Who waits for entries that a leader has proposed.

use std::collections::VecDeque;

use planted::Bug;
use raft::eraftpb::Entry;

use crate::Proposed;

/// Those who wait, in the order of their entries. A server has executed each write on top of all
/// before it. So after an entry that was refused, or lost its place, nobody is released any more.
#[derive(Debug)]
pub struct Proposals<T>(VecDeque<(Option<Proposed>, T)>);

impl<T> Default for Proposals<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> Proposals<T> {
    /// Somebody waits for an entry; `None` where it was refused.
    pub fn push(&mut self, proposed: Option<Proposed>, waiter: T) {
        self.0.push_back((proposed, waiter));
    }

    /// Who has waited for this entry, which is committed and applied.
    pub fn release(&mut self, entry: &Entry) -> Option<T> {
        let first = self.0.front()?.0?;
        let is_own = first.term == entry.term || planted::is(Bug::DeposedLeaderFinishes);
        if first.index == entry.index && is_own { Some(self.0.pop_front()?.1) } else { None }
    }
}
