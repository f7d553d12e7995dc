//! Shell. Corrects TTLs that were set during an unconfirmed step of the wall clock. They are
//! computed from the time before the step. If the step is confirmed, they are shifted by it before
//! any expiry is checked against the new time.

use commands::Keyspace as _;
use store::{HybridClock, RecordKey};

use super::Executor;
use super::check::check_point;

/// Maximum number of tracked TTLs. Keys beyond it expire early or late by the size of the step.
const MAX_LIVES: usize = 16_384;

/// The TTLs that were set during an unconfirmed clock step.
#[derive(Debug, Default)]
pub(super) struct InDoubt {
    /// The sum of confirmed steps when the first TTL was recorded; see `HybridClock::stepped_ms`.
    stepped_ms: u64,
    /// Keys with their expiry times, in Unix milliseconds.
    lives: Vec<(RecordKey, u64)>,
}

impl InDoubt {
    /// Records a new TTL if a clock step is currently unconfirmed.
    pub(super) fn note(&mut self, key: &RecordKey, expiry_ms: u64, clock: &HybridClock) {
        if !clock.is_in_doubt() || self.lives.len() >= MAX_LIVES {
            return;
        }
        if self.lives.is_empty() {
            self.stepped_ms = clock.stepped_ms();
        }
        self.lives.push((key.clone(), expiry_ms));
    }
}

impl Executor {
    /// Returns the current time for expiry, after correcting TTLs for a confirmed clock step.
    pub(super) fn now_ms(&mut self) -> u64 {
        let now_ms = self.data.clock.expiry_now();
        if !self.data.in_doubt.lives.is_empty() {
            self.set_lives_right();
        }
        now_ms
    }

    fn set_lives_right(&mut self) {
        let step_ms = self.data.clock.stepped_ms().wrapping_sub(self.data.in_doubt.stepped_ms);
        if step_ms == 0 && self.data.clock.is_in_doubt() {
            return;
        }
        let mut lives = std::mem::take(&mut self.data.in_doubt.lives);
        // Skip keys that are no longer served or are being renamed.
        lives.retain(|(key, _)| step_ms != 0 && check_point(&self.segments, key.point()).is_ok());
        lives.retain(|(key, _)| !self.renames.is_locked(key));
        // At time 0, no record counts as expired.
        let mut transaction = self.transaction(0);
        for (key, expiry_ms) in lives {
            match transaction.load(&key) {
                Ok(Some(entry)) if entry.expiry_ms == Some(expiry_ms) => {
                    transaction.set_expiry(&key, &entry, Some(expiry_ms.wrapping_add(step_ms)));
                }
                Ok(_) => {}
                Err(error) => {
                    let error = error.or_fatal();
                    tracing::error!(%error, "cannot correct a TTL after a clock step");
                }
            }
        }
    }
}
