//! Shell. Limits the bytes per second that a shard sends across all handoffs and snapshots.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Burst size after an idle period, expressed as time at the current rate.
const BURST: Duration = Duration::from_millis(50);

/// A token bucket shared by its clones. A sender waits until earlier charges are paid off, then
/// charges what it sends. Each call takes the current rate in bytes per second.
#[derive(Clone, Debug, Default)]
pub(crate) struct RateLimit(Arc<Mutex<Debt>>);

#[derive(Debug, Default)]
struct Debt {
    /// Negative after an idle period.
    bytes: f64,
    updated: Option<Instant>,
}

impl Debt {
    fn repay(&mut self, rate: u64, now: Instant) {
        let updated = self.updated.unwrap_or(now);
        let repaid = now.saturating_duration_since(updated).as_secs_f64() * rate as f64;
        self.bytes = (self.bytes - repaid).max(-BURST.as_secs_f64() * rate as f64);
        self.updated = Some(updated.max(now));
    }
}

impl RateLimit {
    /// Charges bytes that are being sent.
    pub(crate) fn charge(&self, n_bytes: u64, rate: u64, now: Instant) {
        let mut debt = self.0.lock();
        debt.repay(rate, now);
        debt.bytes += n_bytes as f64;
    }

    /// Returns the time until more may be sent.
    pub(crate) fn owed(&self, rate: u64, now: Instant) -> Duration {
        let mut debt = self.0.lock();
        debt.repay(rate, now);
        let seconds = debt.bytes.max(0.0) / rate.max(1) as f64;
        Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_senders_share_one_rate() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let handoff = RateLimit::default();
        let snapshot = handoff.clone();
        handoff.charge(1_000, 1_000, start);
        snapshot.charge(2_000, 1_000, start);
        assert_eq!(handoff.owed(1_000, start), 3 * second);
        assert_eq!(snapshot.owed(1_000, start + second), 2 * second);
        assert_eq!(snapshot.owed(2_000, start + second), second, "a new rate applies at once");
        let later = start + 100 * second;
        handoff.charge(1_050, 1_000, later);
        assert_eq!(snapshot.owed(1_000, later), second, "idle time earns at most one burst");
    }
}
