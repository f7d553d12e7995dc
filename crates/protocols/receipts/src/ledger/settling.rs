//! Pure. Tells a router what has become of its requests, and records what cannot be told.

use std::mem;

use bytes::{BufMut as _, Bytes, BytesMut};
use planted::Bug;

use super::{JOURNAL, ReceiptLedger, SUSPENDED, State};
use crate::format::{entries, put_receipts};
use crate::messages::Settle;

/// A settlement is one string in a reply.
const MAX_SETTLEMENT_BYTES: usize = resp::MAX_BULK_BYTES;

impl ReceiptLedger {
    /// Drops the pending receipts unless they are [irreplaceable](super::Effect::Irreplaceable).
    /// If their sessions are open, those record only irreplaceable ones from now on.
    pub fn suspend(&mut self) {
        if self.writers.contains(&JOURNAL) {
            self.close_journal();
        }
        for id in &self.writers {
            let Some(session) = self.sessions.get_mut(id) else { continue };
            let (pending, kept) = (mem::take(&mut session.pending), &mut session.irreplaceable);
            kept.sort_unstable();
            put_receipts(&mut session.pending, &pending, |it| kept.binary_search(&it).is_ok());
            if session.pending.len() == pending.len() {
                continue;
            }
            self.pending_bytes -= pending.len() - session.pending.len();
            // Nothing would resume a closed session.
            session.complete_from = match session.state {
                State::Open(_) => SUSPENDED,
                State::Closed { .. } => session.complete_from.max(session.pending_end),
            };
            self.has_changed_sessions = true;
        }
    }

    /// Closes a session, and returns its encoded [`Settlement`](crate::Settlement). That holds only
    /// once all batches so far are committed. `read_slot` returns the value that was last
    /// [sealed](Self::seal) for a slot, or `None` if that cannot be read.
    pub fn settle(
        &mut self,
        Settle { session: id, from }: Settle,
        read_slot: impl Fn(usize) -> Option<Bytes>,
    ) -> Bytes {
        let Some(session) = self.sessions.get_mut(&id) else {
            let is_planted = planted::is(Bug::ForgottenSessionHadNoEffect);
            return Bytes::copy_from_slice(&if is_planted { 0 } else { SUSPENDED }.to_be_bytes());
        };
        session.state = State::closed(self.next_rank);
        self.next_rank += 1;
        let mut complete_from = session.complete_from;
        let mut encoded = BytesMut::zeroed(size_of_val(&complete_from));
        let mut add = |receipts: Option<&[u8]>, end: u64| match receipts {
            Some(receipts) if encoded.len() + receipts.len() <= MAX_SETTLEMENT_BYTES => {
                put_receipts(&mut encoded, receipts, |number| number >= from);
            }
            _ => complete_from = complete_from.max(end),
        };
        // The newest go first, because the router is most likely to lack their replies.
        add(Some(&session.pending), session.pending_end);
        for stored in session.stored.iter().rev().filter(|stored| stored.end > from) {
            let value = read_slot(stored.slot).unwrap_or_default();
            let own = entries(&value).unwrap_or_default().into_iter().find(|it| it.0 == id.0);
            let receipts = own.map(|(_, receipts)| receipts);
            add(receipts.filter(|receipts| entries(receipts).is_some()), stored.end);
        }
        let mut start = &mut encoded[..];
        start.put_u64(complete_from);
        encoded.freeze()
    }
}
