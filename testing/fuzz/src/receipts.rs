//! Pure. Fuzzes the stored receipts of a shard, and the answer that a router gets from them.

use bytes::Bytes;
use receipts::{ReceiptLedger, SessionId, Settle, Settlement};

/// Decodes the input as a settlement, and as a shard's slots. The first byte is the length of the
/// first slot. Whatever is loaded must yield a valid settlement, and be freed with its sessions.
pub(crate) fn slots(bytes: &[u8]) {
    let _ = Settlement::decode(&Bytes::copy_from_slice(bytes));
    let Some((len, rest)) = bytes.split_first() else { return };
    let Some((sessions, batch)) = rest.split_at_checked(usize::from(*len)) else { return };
    let mut ledger = ReceiptLedger::load([sessions, batch].map(Bytes::copy_from_slice));
    let settled = ledger
        .settle(Settle { session: SessionId(7), from: 0 }, |_| Some(Bytes::copy_from_slice(batch)));
    assert!(Settlement::decode(&settled).is_some());
    for days in 0..2 {
        ledger.expire(std::time::Duration::from_secs(days * 86_400));
    }
    assert_eq!(ledger.n_bytes(), 0);
}
