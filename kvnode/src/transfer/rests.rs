//! Shell. Pauses handoff scans to leave CPU time for clients.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A pause deadline shared by all shards in a process. Without a rate limit, each scan waits for
/// the pauses of all of them, so that many concurrent scans cost clients no more than one.
#[derive(Clone, Debug, Default)]
pub struct Rests(Arc<Mutex<Option<Instant>>>);

impl Rests {
    /// Appends a pause to those already scheduled.
    pub(super) fn add(&self, rest: Duration, now: Instant) {
        let mut until = self.0.lock();
        *until = Some(until.map_or(now, |until| until.max(now)) + rest);
    }

    /// Returns the time until all pauses have elapsed.
    pub(super) fn left(&self, now: Instant) -> Duration {
        self.0.lock().map_or(Duration::ZERO, |until| until.saturating_duration_since(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_of_all_shards_add_up() {
        let (rests, now, second) = (Rests::default(), Instant::now(), Duration::from_secs(1));
        let of_another_server = rests.clone();
        assert_eq!(rests.left(now), Duration::ZERO);
        rests.add(second, now);
        of_another_server.add(second, now);
        assert_eq!(rests.left(now), 2 * second);
        let later = now + 3 * second;
        assert_eq!(rests.left(later), Duration::ZERO);
        rests.add(second, later);
        assert_eq!(of_another_server.left(later), second, "a new pause starts now");
    }
}
