//! Shell. Pauses the scans of handoffs and snapshots to leave CPU time for clients.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The pause deadlines shared by all shards in a process. Handoffs and snapshots have one each, so
/// that neither can starve the other.
#[derive(Clone, Debug, Default)]
pub struct ScanPauses {
    pub(crate) handoffs: PauseDeadline,
    pub(crate) snapshots: PauseDeadline,
}

/// The end of the pauses of several scans. Each scan waits for the pauses of all, so that many
/// concurrent scans cost clients no more than one.
#[derive(Clone, Debug, Default)]
pub(crate) struct PauseDeadline(Arc<Mutex<Option<Instant>>>);

impl PauseDeadline {
    /// Appends a pause to those already scheduled.
    pub(crate) fn add(&self, pause: Duration, now: Instant) {
        let mut until = self.0.lock();
        *until = Some(until.map_or(now, |until| until.max(now)) + pause);
    }

    /// Returns the time until all pauses have elapsed.
    pub(crate) fn remaining(&self, now: Instant) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_of_all_shards_add_up() {
        let (scan_pauses, now, second) =
            (PauseDeadline::default(), Instant::now(), Duration::from_secs(1));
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
