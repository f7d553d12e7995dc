//! Pure. A router's side of a session, which decides when to acknowledge replies.

use crate::messages::{Acknowledgement, SessionId};

/// The session of one connection. It is open from its first acknowledgement on.
#[derive(Clone, Copy, Debug)]
pub struct RouterSession {
    id: SessionId,
    is_open: bool,
    /// The number after that of the last acknowledgement, if that has covered all earlier requests.
    idle_at: Option<u64>,
}

impl RouterSession {
    /// Creates a session that is not open yet. `id` must be random.
    pub const fn new(id: SessionId) -> Self {
        Self { id, is_open: false, idle_at: None }
    }

    /// The session's ID, if the shard may know it.
    pub fn id(self) -> Option<SessionId> {
        self.is_open.then_some(self.id)
    }

    /// Returns what to send as request number `next`, unless there is nothing new to acknowledge.
    /// `unanswered` is the lowest number that has no reply, which may be `next`.
    pub fn acknowledge(&mut self, unanswered: u64, next: u64) -> Option<Acknowledgement> {
        if self.idle_at == Some(next) {
            return None;
        }
        self.is_open = true;
        self.idle_at = (unanswered == next).then_some(next + 1);
        Some(Acknowledgement { session: self.id, number: next, unanswered, awaits_commit: false })
    }
}
