//! Pure. Rebuilds the ledger from the slots on disk.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{FORMAT, JOURNAL, Journal, MAX_BYTES, ReceiptLedger, SessionRecord, State, Stored};
use crate::format::entries;
use crate::messages::SessionId;
use crate::slots::Slots;

impl ReceiptLedger {
    /// Loads the values of the slots, in order. All sessions are closed. If a value is malformed,
    /// they are forgotten, because it may have held the receipts of any of them.
    pub fn load(values: impl IntoIterator<Item = Bytes>) -> Self {
        let mut ledger = Self {
            sessions: BTreeMap::new(),
            journal: Journal::default(),
            slots: Slots::default(),
            writers: Vec::new(),
            pending_bytes: 0,
            long_reply_bytes: 0,
            max_bytes: MAX_BYTES,
            n_batches: 0,
            next_rank: 0,
            has_changed_sessions: false,
            needs_commit: false,
            is_sweep_due: false,
            sweep_at: Duration::ZERO,
        };
        let mut values = values.into_iter();
        let Some(list) = values.next() else { return ledger };
        let mut is_damaged = ledger.load_sessions(&list).is_none();
        // The values may be large, so each is dropped before the next is read.
        for value in values {
            is_damaged |= ledger.load_slot(value).is_none();
        }
        // The oldest receipts are dropped first.
        for session in ledger.sessions.values_mut() {
            session.stored.make_contiguous().sort_unstable_by_key(|stored| stored.end);
        }
        if is_damaged {
            Vec::from_iter(ledger.sessions.keys().copied())
                .into_iter()
                .for_each(|id| ledger.forget(id));
            ledger.note_loss();
        }
        ledger.load_journal();
        ledger
    }

    /// Loads slot 0. Returns `None` if it is malformed.
    fn load_sessions(&mut self, list: &[u8]) -> Option<()> {
        for (id, complete_from) in entries(list.strip_prefix(&[FORMAT])?)? {
            let complete_from = u64::from_be_bytes(complete_from.try_into().ok()?);
            let session = SessionRecord::new(State::closed(self.next_rank), complete_from);
            self.sessions.insert(SessionId(id), session);
            self.next_rank += 1;
        }
        Some(())
    }

    /// Appends the next slot. If it is malformed, it is free, and this returns `None`.
    fn load_slot(&mut self, value: Bytes) -> Option<()> {
        let (slot, mut n_sessions, mut messages) = (self.slots.len() + 1, 0, Bytes::new());
        let batch = decode(&value);
        for &(id, receipts, end) in batch.iter().flatten() {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            // The format does not tell which receipts are replaceable.
            let is_irreplaceable = id != JOURNAL;
            session.stored.push_back(Stored { slot, end, batch: 0, is_irreplaceable });
            n_sessions += 1;
            if id == JOURNAL {
                messages = Bytes::copy_from_slice(receipts);
            }
        }
        let loaded = batch.map(drop);
        self.slots.load(if n_sessions > 0 { messages } else { value }, n_sessions);
        loaded
    }
}

/// Returns the sessions of a slot, each with its receipts and the number after their highest.
fn decode(value: &[u8]) -> Option<Vec<(SessionId, &[u8], u64)>> {
    let sessions = entries(value)?.into_iter().map(|(id, receipts)| {
        let end = entries(receipts)?.iter().map(|(number, _)| *number).max()?.checked_add(1)?;
        Some((SessionId(id), receipts, end))
    });
    sessions.collect()
}
