//! Pure. Decides whether long requests block a shard.

use std::time::Duration;

use router_protocol::workload::Culprit;

/// A shard is blocked once the time in long requests exceeds half of the elapsed time by this much.
/// A single request gets there after twice as long.
const BLOCKED_EXCESS: Duration = Duration::from_secs(2);
/// The excess stops growing here, so that the report ends within seconds of its cause.
const MAX_EXCESS: Duration = Duration::from_secs(4);
/// For this long, only a longer request replaces the culprit.
const CULPRIT_TIME: Duration = Duration::from_secs(10);

/// A leaky bucket of the time in long requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Blockage {
    excess: Duration,
    updated_at: Duration,
    /// The longest recent request, its duration, and when it ended.
    longest: Option<(Culprit, Duration, Duration)>,
}

impl Blockage {
    /// Records a long request that has run until `now`.
    pub(super) fn record(&mut self, culprit: Culprit, duration: Duration, now: Duration) {
        self.excess = (self.excess_at(now.saturating_sub(duration)) + duration / 2).min(MAX_EXCESS);
        self.updated_at = now;
        self.longest.take_if(|(_, longest, at)| *longest <= duration || *at + CULPRIT_TIME < now);
        self.longest.get_or_insert((culprit, duration, now));
    }

    /// What blocks the shard, if anything does.
    pub(super) fn culprit(self, now: Duration) -> Option<Culprit> {
        let is_blocked = self.excess_at(now) >= BLOCKED_EXCESS;
        self.longest.filter(|_| is_blocked).map(|(culprit, ..)| culprit)
    }

    fn excess_at(&self, now: Duration) -> Duration {
        self.excess.saturating_sub(now.saturating_sub(self.updated_at) / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs requests, each given as its user, its duration and the pause after it, in milliseconds.
    fn culprit_after(requests: &[(u32, u64, u64)]) -> Option<u32> {
        let mut blockage = Blockage::default();
        let mut now = Duration::from_secs(100);
        for &(user, duration, pause) in requests {
            let duration = Duration::from_millis(duration);
            now += duration;
            blockage.record(Culprit { user, request: String::new() }, duration, now);
            now += Duration::from_millis(pause);
        }
        blockage.culprit(now).map(|culprit| culprit.user)
    }

    #[test]
    fn a_shard_is_blocked_while_long_requests_take_most_of_its_time() {
        assert_eq!(culprit_after(&[(1, 3_900, 0)]), None);
        assert_eq!(culprit_after(&[(1, 4_000, 0)]), Some(1));
        assert_eq!(culprit_after(&[(1, 200, 10); 30]), Some(1));
        assert_eq!(culprit_after(&[(1, 250, 300); 1_000]), None);
        assert_eq!(culprit_after(&[(1, 60_000, 4_100)]), None);
    }

    #[test]
    fn the_culprit_is_the_longest_recent_request() {
        assert_eq!(culprit_after(&[(1, 5_000, 0), (2, 200, 0)]), Some(1));
        assert_eq!(culprit_after(&[&[(1, 5_000, 0)][..], &[(2, 200, 0); 60]].concat()), Some(2));
    }
}
