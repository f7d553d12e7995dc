//! Shell. Removes the expired records and hash fields that the sweeper has found.

use commands::ExpiredFields;
use planted::Bug;
use store::{Kind, RecordKey, StoreError};

use crate::executor::Executor;
use crate::executor::check::check_point;
use crate::executor::keys::check_captures;

/// Maximum number of fields that are removed between two commands.
const MAX_BATCH_FIELDS: usize = 512;
/// How many of them may belong to one hash, so that a large one does not hold up the others.
pub(crate) const MAX_FIELDS_PER_HASH: usize = 128;

impl Executor {
    /// Removes what has expired at `keys`. Returns whether fields had to be left for later.
    pub(super) fn expire(&mut self, keys: &[RecordKey]) -> bool {
        let now_ms = self.now_ms();
        let mut room = if self.check_backlog().is_ok() { MAX_BATCH_FIELDS } else { 0 };
        let mut has_more = false;
        for key in keys {
            let max_fields = room.min(MAX_FIELDS_PER_HASH);
            match self.expire_key(key, now_ms, max_fields).map_err(StoreError::or_fatal) {
                Ok(None) => {}
                Ok(Some(n_removed)) => {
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
        &mut self,
        key: &RecordKey,
        now_ms: u64,
        max_fields: usize,
    ) -> Result<Option<usize>, StoreError> {
        let point = key.point();
        let is_held = check_captures(&self.captures, |ranges| ranges.range_of(point)).is_err();
        let is_locked = self.locks.is_locked(point) && !planted::is(Bug::ExpiryIgnoresLocks);
        if is_held || is_locked || check_point(&self.range_table, point).is_err() {
            return Ok(None);
        }
        // A rename that copies a hash in parts relies on their ranks.
        let is_being_renamed = self.renames.is_locked(key);
        let mut transaction = self.transaction(now_ms);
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
}
