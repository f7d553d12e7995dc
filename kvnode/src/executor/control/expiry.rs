//! Shell. Removes the expired records and hash fields that the sweeper has found.

use commands::ExpiredFields;
use invariant::invariant;
use planted::Bug;
use ring::Point;
use store::{BatchNo, Kind, RecordKey, StoreError};

use crate::executor::RecordRead;
use crate::executor::context::TaskContext;
use crate::executor::transaction::{OnCold, Transaction};

/// Maximum number of fields that are removed between two commands.
const MAX_BATCH_FIELDS: usize = 512;
/// How many of them may belong to one hash, so that a large one does not hold up the others.
pub(crate) const MAX_FIELDS_PER_HASH: usize = 128;

/// The outcome of a request to remove expired keys.
#[derive(Debug, Default)]
pub(crate) struct Expired {
    /// Whether fields had to be left for later.
    pub(crate) has_more: bool,
    /// The keys that were left because they need the disk, and what they need next.
    pub(crate) cold_keys: Vec<RecordKey>,
    pub(crate) cold_reads: Vec<RecordRead>,
    /// The batch by which the removals are committed.
    pub(crate) batch: BatchNo,
}

/// Removes what has expired at those of the `keys` that are not locked, and that this shard serves.
pub(super) fn expire(
    context: &mut TaskContext<'_>,
    keys: Vec<RecordKey>,
    now_ms: u64,
    may_wait: bool,
) -> Expired {
    let on_cold = if may_wait { OnCold::Wait } else { OnCold::Abandon };
    let mut room = if context.holds_writes() { 0 } else { MAX_BATCH_FIELDS };
    let mut expired = Expired::default();
    for key in keys {
        if !may_expire(context, key.point()) || context.locks.locks_database_of(&key, false) {
            continue;
        }
        // A rename that copies a hash in parts relies on their ranks.
        let max_fields =
            (!context.renames.is_locked(&key)).then_some(room.min(MAX_FIELDS_PER_HASH));
        let mut transaction = context.transaction_with(now_ms, on_cold);
        let outcome = expire_key(&mut transaction, &key, max_fields);
        if !transaction.cold_reads().is_empty() {
            expired.cold_reads.extend(transaction.abandon());
            expired.cold_keys.push(key);
            continue;
        }
        match outcome.map_err(StoreError::or_fatal) {
            Ok(None) => {}
            Ok(Some(n_removed)) => {
                invariant!(Some(n_removed) <= max_fields, "expiry keeps to its limit on fields");
                room -= n_removed;
                expired.has_more |= Some(n_removed) == max_fields;
            }
            Err(error) => tracing::debug!(%error, "cannot read a record to check its expiry"),
        }
    }
    Expired { batch: context.data.writer.last_batch(), ..expired }
}

fn may_expire(context: &TaskContext<'_>, point: Point) -> bool {
    // Shared locks may overlap forever. The removal revokes them.
    let is_locked = context.locks.is_locked(point)
        && !context.locks.allows_reads(point)
        && !planted::is(Bug::ExpiryIgnoresLocks);
    !context.is_throttled(point) && !is_locked && context.serves(point)
}

/// Removes a record if it has expired, or else up to `max_fields` of its fields. If a hash with
/// field TTLs remains, returns the number of removed fields.
fn expire_key(
    transaction: &mut Transaction<'_>,
    key: &RecordKey,
    max_fields: Option<usize>,
) -> Result<Option<usize>, StoreError> {
    // Loading an expired record removes it.
    let kind = transaction.load_header(key)?.map(|header| header.kind);
    let (Some(Kind::ExpiringHash), Some(max_fields)) = (kind, max_fields) else { return Ok(None) };
    let Some(entry) = transaction.load(key)? else { return Ok(None) };
    Ok(match transaction.expire_fields(key, &entry, max_fields)? {
        ExpiredFields::None => Some(0),
        ExpiredFields::Some(n_removed) => Some(n_removed),
        ExpiredFields::All => None,
    })
}
