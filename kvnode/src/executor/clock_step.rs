//! Shell. Corrects TTLs that were set during an unconfirmed step of the wall clock. Such TTLs are
//! computed as if the clock had not stepped. Once the step is confirmed, their expiry times are
//! shifted by its size, before any key is checked against the new time.

use commands::Keyspace as _;
use store::{HybridClock, RecordKey};

use super::Executor;
use super::check::check_point;

/// Maximum number of tracked TTLs. Untracked keys expire early or late, by the size of the step.
const MAX_PROVISIONAL_TTLS: usize = 16_384;

/// The TTLs that were set during an unconfirmed clock step.
#[derive(Debug, Default)]
pub(super) struct ProvisionalTtls {
    /// The sum of confirmed steps when the first TTL was recorded; see `HybridClock::stepped_ms`.
    stepped_ms: u64,
    /// Keys with their expiry times, in Unix milliseconds.
    ttls: Vec<(RecordKey, u64)>,
}

impl ProvisionalTtls {
    /// Records a new TTL if a clock step is currently unconfirmed.
    pub(super) fn record(&mut self, key: &RecordKey, expiry_ms: u64, clock: &HybridClock) {
        if !clock.has_pending_step() || self.ttls.len() >= MAX_PROVISIONAL_TTLS {
            return;
        }
        if self.ttls.is_empty() {
            self.stepped_ms = clock.stepped_ms();
        }
        self.ttls.push((key.clone(), expiry_ms));
    }
}

impl Executor {
    /// Returns the current time for expiry, after correcting TTLs for a confirmed clock step.
    pub(super) fn now_ms(&mut self) -> u64 {
        let now_ms = self.data.clock.expiry_now();
        if !self.data.provisional_ttls.ttls.is_empty() {
            self.correct_ttls();
        }
        now_ms
    }

    fn correct_ttls(&mut self) {
        let step_ms =
            self.data.clock.stepped_ms().wrapping_sub(self.data.provisional_ttls.stepped_ms);
        if step_ms == 0 && self.data.clock.has_pending_step() {
            return;
        }
        let mut ttls = std::mem::take(&mut self.data.provisional_ttls.ttls);
        // Skip keys that are no longer served or are locked.
        ttls.retain(|(key, _)| step_ms != 0 && check_point(&self.range_table, key.point()).is_ok());
        ttls.retain(|(key, _)| !self.renames.is_locked(key) && !self.locks.is_locked(key.point()));
        // At time 0, no record counts as expired.
        let mut transaction = self.transaction(0);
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
}
