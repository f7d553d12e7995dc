//! Shell. Removes the expired records and hash fields that the sweeper has found.

use commands::ExpiredFields;
use invariant::invariant;
use planted::Bug;
use store::{Kind, RecordKey, StoreError};

use crate::executor::context::TaskContext;

/// Maximum number of fields that are removed between two commands.
const MAX_BATCH_FIELDS: usize = 512;
/// How many of them may belong to one hash, so that a large one does not hold up the others.
pub(crate) const MAX_FIELDS_PER_HASH: usize = 128;

/// Removes what has expired at `keys`. Returns whether fields had to be left for later.
pub(super) fn expire(context: &mut TaskContext<'_>, keys: &[RecordKey], now_ms: u64) -> bool {
    let mut room = if context.holds_writes() { 0 } else { MAX_BATCH_FIELDS };
    let mut has_more = false;
    for key in keys {
        let max_fields = room.min(MAX_FIELDS_PER_HASH);
        match expire_key(context, key, now_ms, max_fields).map_err(StoreError::or_fatal) {
            Ok(None) => {}
            Ok(Some(n_removed)) => {
                invariant!(n_removed <= max_fields, "expiry keeps to its limit on fields");
                room -= n_removed;
                has_more |= n_removed == max_fields;
            }
            Err(error) => tracing::debug!(%error, "cannot read a record to check its expiry"),
        }
    }
    has_more
}

/// Removes a record or some of its fields if they have expired, the key is not locked, and this
/// shard serves it. If a hash with field TTLs remains, returns the number of removed fields.
fn expire_key(
    context: &mut TaskContext<'_>,
    key: &RecordKey,
    now_ms: u64,
    max_fields: usize,
) -> Result<Option<usize>, StoreError> {
    let point = key.point();
    // Shared locks may overlap forever. The removal revokes them.
    let is_locked = context.locks.is_locked(point)
        && !context.locks.allows_reads(point)
        && !planted::is(Bug::ExpiryIgnoresLocks);
    if context.is_throttled(point) || is_locked || !context.serves(point) {
        return Ok(None);
    }
    // A rename that copies a hash in parts relies on their ranks.
    let is_being_renamed = context.renames.is_locked(key);
    let mut transaction = context.transaction(now_ms);
    // Loading an expired record removes it.
    let kind = transaction.load_header(key)?.map(|header| header.kind);
    if kind != Some(Kind::ExpiringHash) || is_being_renamed {
        return Ok(None);
    }
    let Some(entry) = transaction.load(key)? else { return Ok(None) };
    Ok(match transaction.expire_fields(key, &entry, max_fields)? {
        ExpiredFields::None => Some(0),
        ExpiredFields::Some(n_removed) => Some(n_removed),
        ExpiredFields::All => None,
    })
}
