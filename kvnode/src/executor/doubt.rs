//! Shell. Times to live that were given while the wall clock showed a step that did not count yet.
//! They were counted from the time before the step; if it comes to count, they are set right before
//! anything is judged by the new time.

use commands::Keyspace as _;
use store::{HybridClock, RecordKey};

use super::Executor;
use super::check::check_point;

/// So many are remembered. What goes beyond expires off by the step.
const MAX_LIVES: usize = 16_384;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct InDoubt {
    /// The steps that counted when the first of them was given; see `HybridClock::stepped_ms`.
    stepped_ms: u64,
    /// Keys, and when they expire.
    lives: Vec<(RecordKey, u64)>,
}

impl InDoubt {
    /// The record has got this time to live.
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
    /// The time by which records expire.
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
        // Where a key is not served any more, or is being renamed, it is left alone.
        lives.retain(|(key, _)| step_ms != 0 && check_point(&self.segments, key.point()).is_ok());
        lives.retain(|(key, _)| !self.renames.is_locked(key));
        // By this time nothing has expired.
        let mut transaction = self.transaction(0);
        for (key, expiry_ms) in lives {
            match transaction.load(&key) {
                Ok(Some(entry)) if entry.expiry_ms == Some(expiry_ms) => {
                    transaction.set_expiry(&key, &entry, Some(expiry_ms.wrapping_add(step_ms)));
                }
                Ok(_) => {}
                Err(error) => {
                    let error = error.or_fatal();
                    tracing::error!(%error, "a time to live cannot be set right");
                }
            }
        }
    }
}
