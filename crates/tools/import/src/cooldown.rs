//! Pure. Limits how often a large key is copied again, because each copy reads all of it.

use std::collections::HashMap;
use std::time::Duration;

use bytes::Bytes;

/// Smaller keys are copied as soon as they change.
const MIN_BYTES: u64 = 64 << 10;
/// The traffic that one key may cause by changing all the time.
const MAX_BYTES_PER_SECOND: u64 = 512 << 10;

/// The monotonic times before which recently copied keys are not copied again.
#[derive(Debug, Default)]
pub(crate) struct Cooldowns(HashMap<Bytes, Duration>);

impl Cooldowns {
    /// Records that a copy of `n_bytes` has just ended.
    pub(crate) fn start(&mut self, key: Bytes, n_bytes: u64, now: Duration) {
        if n_bytes >= MIN_BYTES {
            let pause_ms = n_bytes.saturating_mul(1_000) / MAX_BYTES_PER_SECOND;
            self.0.insert(key, now.saturating_add(Duration::from_millis(pause_ms)));
        }
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.0.retain(|_, end| *end > now);
    }

    pub(crate) fn is_due(&self, key: &Bytes) -> bool {
        !self.0.contains_key(key)
    }

    pub(crate) fn n_keys(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_key_waits_in_proportion_to_its_size() {
        let mut cooldowns = Cooldowns::default();
        cooldowns.start("small".into(), MIN_BYTES - 1, Duration::ZERO);
        assert!(cooldowns.is_due(&"small".into()));
        cooldowns.start("large".into(), 5 * MAX_BYTES_PER_SECOND, Duration::from_secs(10));
        for (seconds, is_due) in [(14, false), (15, true)] {
            cooldowns.expire(Duration::from_secs(seconds));
            assert_eq!(cooldowns.is_due(&"large".into()), is_due);
        }
    }
}
