//! Pure. Extends Raft's timeouts while disks are slow. A vote takes two fsyncs, so with fixed
//! timeouts a candidate could give up before every reply. Longer timeouts are always safe.

use std::time::Duration;

use crate::timing::{MAX_TIMEOUT_MARGIN, VOTE_HOLDOFF};

/// Shorter delays fit into the ordinary timeouts.
const MIN_DELAY: Duration = Duration::from_millis(250);
/// The margin falls by one second in this many seconds, so it outlasts the pause between two writes
/// of an idle shard.
const DECAY_RATIO: u32 = 4;

/// The time that a replica adds to its timeouts.
#[derive(Debug, Default)]
pub(crate) struct TimeoutMargin(Duration);

impl TimeoutMargin {
    pub(crate) const fn get(&self) -> Duration {
        self.0
    }

    /// Allows for twice the time that a write, or the response of a quorum, has just taken.
    pub(crate) fn on_delay(&mut self, delay: Duration) {
        if delay >= MIN_DELAY {
            self.0 = delay.saturating_mul(2).clamp(self.0, MAX_TIMEOUT_MARGIN);
        }
    }

    /// Backs off after a candidacy has timed out, since only the voters' disks may be slow.
    pub(crate) fn on_failed_election(&mut self) {
        self.on_delay(VOTE_HOLDOFF + self.0);
    }

    pub(crate) fn decay(&mut self, elapsed: Duration) {
        self.0 = self.0.saturating_sub(elapsed / DECAY_RATIO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_margin_grows_up_to_its_limit_and_decays() {
        let mut margin = TimeoutMargin::default();
        margin.on_delay(MIN_DELAY / 2);
        assert_eq!(margin.get(), Duration::ZERO);
        for seconds in [2, 6, 8, 8] {
            margin.on_failed_election();
            margin.on_delay(MIN_DELAY);
            assert_eq!(margin.get(), Duration::from_secs(seconds));
        }
        margin.decay(MAX_TIMEOUT_MARGIN * DECAY_RATIO);
        assert_eq!(margin.get(), Duration::ZERO);
    }
}
