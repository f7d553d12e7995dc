//! Pure. The budget of bytes that the background readers of one store share.

use std::time::Duration;

use parking_lot::Mutex;

/// What a random read counts for. The budget allows 512 a second, a sixth of a small cloud disk.
pub const RANDOM_READ_BYTES: u64 = 16 << 10;
const BYTES_PER_SECOND: u32 = 8 << 20;
/// How much unused budget is saved up, so that key counts catch up quickly after a bulk load.
const BURST: Duration = Duration::from_secs(32);

/// A token bucket, stored as the time at which it is full again.
#[derive(Debug, Default)]
pub(crate) struct ReadBudget(Mutex<Duration>);

impl ReadBudget {
    /// Records a read, and returns how long its reader must pause. Later reads by others do not
    /// prolong that pause, so no reader starves. `now` is from a monotonic clock.
    pub(crate) fn charge(&self, n_bytes: u64, now: Duration) -> Duration {
        let mut full_at = self.0.lock();
        let owed = full_at.saturating_sub(now) + Duration::from_secs(n_bytes) / BYTES_PER_SECOND;
        *full_at = now + owed;
        owed.saturating_sub(BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_pause_in_turn_once_the_burst_is_used_up() {
        let budget = ReadBudget::default();
        for now in [Duration::ZERO, 10 * BURST] {
            let charge = |n_seconds| budget.charge(n_seconds * u64::from(BYTES_PER_SECOND), now);
            assert_eq!([BURST.as_secs(), 1, 2].map(charge), [0, 1, 3].map(Duration::from_secs));
        }
    }
}
