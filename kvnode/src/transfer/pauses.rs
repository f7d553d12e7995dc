//! Shell. Pauses handoff scans to leave CPU time for clients.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A pause deadline shared by all shards in a process. Without a rate limit, each scan waits for
/// the pauses of all scans, so that many concurrent scans cost clients no more than one.
#[derive(Clone, Debug, Default)]
pub struct ScanPauses(Arc<Mutex<Option<Instant>>>);

impl ScanPauses {
    /// Appends a pause to those already scheduled.
    pub(super) fn add(&self, pause: Duration, now: Instant) {
        let mut until = self.0.lock();
        *until = Some(until.map_or(now, |until| until.max(now)) + pause);
    }

    /// Returns the time until all pauses have elapsed.
    pub(super) fn remaining(&self, now: Instant) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_of_all_shards_add_up() {
        let (scan_pauses, now, second) =
            (ScanPauses::default(), Instant::now(), Duration::from_secs(1));
        let other_shard = scan_pauses.clone();
        assert_eq!(scan_pauses.remaining(now), Duration::ZERO);
        scan_pauses.add(second, now);
        other_shard.add(second, now);
        assert_eq!(scan_pauses.remaining(now), 2 * second);
        let later = now + 3 * second;
        assert_eq!(scan_pauses.remaining(later), Duration::ZERO);
        scan_pauses.add(second, later);
        assert_eq!(other_shard.remaining(later), second, "a new pause starts now");
    }
}
