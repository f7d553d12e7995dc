//! Shell. Remembers the TTLs that were set during an unconfirmed step of the wall clock.

use store::{HybridClock, RecordKey};

/// Maximum number of tracked TTLs. Untracked keys expire early or late, by the size of the step.
const MAX_PROVISIONAL_TTLS: usize = 16_384;

/// The TTLs that were set during an unconfirmed clock step.
#[derive(Debug, Default)]
pub(crate) struct ProvisionalTtls {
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

    pub(crate) const fn is_empty(&self) -> bool {
        self.ttls.is_empty()
    }

    /// Forgets the TTLs once their step has been confirmed or has proved transient. In the first
    /// case, returns them and the size of the step, in milliseconds modulo 2^64.
    pub(crate) fn settle(&mut self, clock: &HybridClock) -> Option<(Vec<(RecordKey, u64)>, u64)> {
        let step_ms = clock.stepped_ms().wrapping_sub(self.stepped_ms);
        if step_ms == 0 && clock.has_pending_step() {
            return None;
        }
        let ttls = std::mem::take(&mut self.ttls);
        (step_ms != 0).then_some((ttls, step_ms))
    }
}
