//! Pure. The receipts of requests that another router has run for their origin (ADR 62).
//!
//! They are stored as a closed session, which exists from its first receipt on, and expires like
//! any other. The origin *fences* it by adding an empty session with a related ID. It trusts the
//! absence of a receipt only for less than the retention.

use bytes::{BufMut as _, Bytes};
use planted::Bug;

use super::{ReceiptLedger, SUSPENDED, SessionRecord, State};
use crate::messages::{SessionId, Settle};

/// Exists for as long as a session that was forgotten early would have been kept.
const LOSS: SessionId = SessionId(u64::MAX - 1);

const fn fence_of(SessionId(id): SessionId) -> SessionId {
    SessionId(id ^ 1)
}

impl ReceiptLedger {
    /// Whether requests that are forwarded under this session may commit.
    pub fn admits_forwarded(&self, id: SessionId) -> bool {
        !self.knows(fence_of(id)) && !self.knows(LOSS) || planted::is(Bug::FencedRunCommits)
    }

    /// Adds the receipt of forwarded requests to the next batch, and drops those below `floor`.
    pub fn record_forwarded(&mut self, id: SessionId, number: u64, floor: u64, value: &[u8]) {
        self.retain(id);
        self.acknowledge(id, floor);
        self.put_irreplaceable(id, number, value.len(), |out| out.put_slice(value));
    }

    /// Stops admitting a session. That [needs a commit](Self::needs_commit).
    pub fn fence(&mut self, id: SessionId) {
        self.needs_commit |= !self.knows(fence_of(id));
        self.retain(fence_of(id));
    }

    /// Like [`Self::settle`], for a session that is [fenced](Self::fence).
    pub fn settle_forwarded(
        &mut self,
        settle: Settle,
        read_slot: impl Fn(usize) -> Option<Bytes>,
    ) -> Bytes {
        if self.knows(LOSS) {
            return Bytes::copy_from_slice(&SUSPENDED.to_be_bytes());
        }
        self.retain(settle.session);
        self.settle(settle, read_slot)
    }

    /// Records that sessions were forgotten early, and with them perhaps receipts or a fence.
    pub(super) fn note_loss(&mut self) {
        self.retain(LOSS);
    }

    /// Restarts the retention of a closed session, and adds it if it is unknown.
    fn retain(&mut self, id: SessionId) {
        let state = State::closed(self.next_rank);
        self.next_rank += 1;
        self.has_changed_sessions |= !self.knows(id);
        self.sessions.entry(id).or_insert_with(|| SessionRecord::new(state, 0)).state = state;
    }
}
