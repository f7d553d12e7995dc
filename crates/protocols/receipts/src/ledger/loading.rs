//! Pure. Rebuilds the ledger from the slots on disk.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{FORMAT, Journal, MAX_BYTES, ReceiptLedger, SessionRecord, State, Stored};
use crate::format::entries;
use crate::messages::SessionId;
use crate::slots::Slots;

impl ReceiptLedger {
    /// Loads the values of the slots, in order. All sessions are closed. If a value is malformed,
    /// they are forgotten, because it may have held the receipts of any of them.
    pub fn load(values: &[Bytes]) -> Self {
        let mut ledger = Self {
            sessions: BTreeMap::new(),
            journal: Journal::default(),
            slots: Slots::default(),
            writers: Vec::new(),
            pending_bytes: 0,
            max_bytes: MAX_BYTES,
            n_batches: 0,
            next_rank: 0,
            has_changed_sessions: false,
            needs_commit: false,
            is_sweep_due: false,
            sweep_at: Duration::ZERO,
        };
        let Some((list, batches)) = values.split_first() else { return ledger };
        let decoded = decode(list, batches);
        let is_damaged = decoded.is_none();
        let (sessions, n_users) = decoded.unwrap_or_default();
        ledger.next_rank = sessions.len();
        ledger.sessions = sessions;
        for (index, value) in batches.iter().enumerate() {
            ledger.slots.load(value.clone(), n_users.get(index).copied().unwrap_or(0));
        }
        ledger.load_journal();
        if is_damaged {
            ledger.note_loss();
        }
        ledger
    }
}

/// Returns the stored sessions, and how many of them use each slot after the first.
fn decode(
    list: &[u8],
    batches: &[Bytes],
) -> Option<(BTreeMap<SessionId, SessionRecord>, Vec<usize>)> {
    let mut sessions = BTreeMap::new();
    for (id, complete_from) in entries(list.strip_prefix(&[FORMAT])?)? {
        let complete_from = u64::from_be_bytes(complete_from.try_into().ok()?);
        let session = SessionRecord::new(State::closed(sessions.len()), complete_from);
        sessions.insert(SessionId(id), session);
    }
    let mut n_users = Vec::with_capacity(batches.len());
    for (slot, batch) in (1..).zip(batches) {
        let mut n_sessions = 0;
        for (id, receipts) in entries(batch)? {
            let end = entries(receipts)?.iter().map(|(number, _)| *number).max()?.checked_add(1)?;
            if let Some(session) = sessions.get_mut(&SessionId(id)) {
                session.stored.push_back(Stored { slot, end, batch: 0 });
                n_sessions += 1;
            }
        }
        n_users.push(n_sessions);
    }
    // The oldest receipts are dropped first.
    for session in sessions.values_mut() {
        session.stored.make_contiguous().sort_unstable_by_key(|stored| stored.end);
    }
    Some((sessions, n_users))
}
