//! Pure. Decides when the coordinator measures the shards, and when it balances them by itself.

use std::time::Duration;

/// The pause between measurements, which is also the time over which shards sample their load.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The number of measurements in a row that must exceed the threshold, so that a burst does not.
const CHECKS_BEFORE_BALANCE: u32 = 3;
/// The number of such measurements after which an imbalance is lasting.
const CHECKS_PER_REVIEW: u32 = 6;

/// The settings of automatic balancing.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct AutoBalance {
    /// The factor by which a shard must exceed the mean size or load.
    pub threshold: f64,
    /// The minimum time since the last rebalance, and since the coordinator started.
    pub cooldown: Duration,
}

impl AutoBalance {
    /// The default settings.
    pub const DEFAULT: Self = Self { threshold: 1.25, cooldown: Duration::from_secs(600) };
}

/// What a measurement calls for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Nothing,
    /// Finding out whether a balance would help, in order to advise one.
    Review,
    Balance,
}

/// All times are from the coordinator's monotonic clock.
#[derive(Debug)]
pub(crate) struct Schedule {
    settled_at: Duration,
    checked_at: Duration,
    n_exceeded: u32,
    /// The result of the last [`Due::Review`], while the imbalance lasts.
    pub(crate) is_balance_advised: bool,
}

impl Schedule {
    /// Starts the cool-down.
    pub(crate) const fn starting_at(now: Duration) -> Self {
        Self { settled_at: now, checked_at: now, n_exceeded: 0, is_balance_advised: false }
    }

    pub(crate) fn is_check_due(&self, now: Duration) -> bool {
        now.saturating_sub(self.checked_at) >= CHECK_INTERVAL
    }

    /// Records the measured imbalance, if the check has found one.
    pub(crate) fn record_check(
        &mut self,
        now: Duration,
        imbalance: Option<f64>,
        auto: Option<AutoBalance>,
    ) -> Due {
        self.checked_at = now;
        if imbalance <= Some(auto.unwrap_or(AutoBalance::DEFAULT).threshold) {
            self.n_exceeded = 0;
            self.is_balance_advised = false;
            return Due::Nothing;
        }
        self.n_exceeded += 1;
        match auto {
            Some(auto)
                if self.n_exceeded >= CHECKS_BEFORE_BALANCE
                    && now.saturating_sub(self.settled_at) >= auto.cooldown =>
            {
                Due::Balance
            }
            None if self.n_exceeded.is_multiple_of(CHECKS_PER_REVIEW) => Due::Review,
            _ => Due::Nothing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the numbers of the checks, from 1, that start a balance or a review.
    fn balances(imbalances: &[f64], cooldown_seconds: Option<u64>) -> Vec<u32> {
        let auto = cooldown_seconds
            .map(|it| AutoBalance { cooldown: Duration::from_secs(it), ..AutoBalance::DEFAULT });
        let mut schedule = Schedule::starting_at(Duration::ZERO);
        let checks = (1..).zip(imbalances).filter(|(number, imbalance)| {
            let now = CHECK_INTERVAL * *number;
            assert!(schedule.is_check_due(now) && !schedule.is_check_due(now - CHECK_INTERVAL / 2));
            schedule.record_check(now, Some(**imbalance), auto) != Due::Nothing
        });
        checks.map(|(number, _)| number).collect()
    }

    #[test]
    fn only_a_lasting_imbalance_after_the_cooldown_starts_a_balance() {
        assert_eq!(balances(&[2.0, 2.0, 1.2, 2.0, 2.0, 2.0], Some(10)), [6]);
        assert_eq!(balances(&[2.0; 5], Some(50)), [5]);
        assert_eq!(balances(&[2.0; 13], None), [6, 12]);
    }
}
