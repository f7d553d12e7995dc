//! Shell. Corrects TTLs that were set during an unconfirmed step of the wall clock. Such TTLs are
//! computed as if the clock had not stepped. Once the step is confirmed, their expiry times are
//! shifted by its size, before any key is checked against the new time.

use commands::Keyspace as _;

use super::context::TaskContext;

/// Shifts the provisional TTLs if their clock step has been confirmed.
#[cold]
pub(super) fn correct_ttls(context: &mut TaskContext<'_>) {
    let Some((mut ttls, step_ms)) = context.data.provisional_ttls.settle(&context.data.clock)
    else {
        return;
    };
    // Skip keys that are no longer served or are locked.
    ttls.retain(|(key, _)| context.serves(key.point()));
    ttls.retain(|(key, _)| {
        !context.renames.is_locked(key)
            && !context.locks.is_locked(key.point())
            && !context.locks.locks_database_of(key, false)
    });
    // At time 0, no record counts as expired.
    let mut transaction = context.transaction(0);
    for (key, expiry_ms) in ttls {
        let corrected = transaction.load_header(&key).and_then(|header| match header {
            Some(header) if header.expiry_ms == Some(expiry_ms) => {
                transaction.set_expiry(&key, header, Some(expiry_ms.wrapping_add(step_ms)))
            }
            _ => Ok(()),
        });
        if let Err(error) = corrected {
            let error = error.or_fatal();
            tracing::error!(%error, "cannot correct a TTL after a clock step");
        }
    }
}
