//! Pure. Completes the transactions that had committed, but not finished, at a barrier.

use std::collections::BTreeMap;

use store::{Record, Snapshot, StoreError, TransactionRecord};
use transactions::{Stored, Write};

/// Makes a snapshot show the writes of those `intents` that it has. Blocks on disk reads.
///
/// # Errors
/// An intent, or a record whose expiry it changes, cannot be read.
pub fn apply_intents(
    snapshot: &Snapshot,
    intents: impl IntoIterator<Item = TransactionRecord>,
) -> Result<(), StoreError> {
    let mut records = BTreeMap::new();
    for intent in intents {
        let Some(stored) = snapshot.get(&intent.key())?.and_then(|it| it.value) else { continue };
        let Some(Stored::Intent { writes, .. }) = Stored::decode(&stored) else {
            return Err(StoreError::Corrupt("the intent of a transaction is malformed".into()));
        };
        for (key, write) in writes {
            let record = match write {
                Write::Put { value, expiry_ms, .. } => {
                    let kind = value.kind;
                    Some(Record { version: u64::MAX, expiry_ms, kind, value: Some(value.bytes) })
                }
                Write::SetExpiry(expiry_ms) => {
                    snapshot.get(&key)?.map(|record| Record { expiry_ms, ..record })
                }
                Write::Remove => None,
            };
            records.insert(key, record);
        }
    }
    snapshot.set_overlay(records);
    Ok(())
}
