//! Pure. Exponential backoff. It only computes delays: the caller sleeps, or sets a deadline.

use std::time::Duration;

use crate::rng::Rng;

/// A sequence of delays that doubles from a minimum up to a maximum.
///
/// Declare the policy as a constant. A retry loop starts with `let mut backoff = BACKOFF`, and code
/// that already counts its retries calls [`Backoff::delay`] on the constant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backoff {
    min: Duration,
    max: Duration,
    retries: u32,
}

impl Backoff {
    /// A sequence that starts at `min` and never exceeds `max`.
    #[must_use]
    pub const fn new(min: Duration, max: Duration) -> Self {
        Self { min, max, retries: 0 }
    }

    /// The first delay.
    #[must_use]
    pub const fn min(&self) -> Duration {
        self.min
    }

    /// The longest delay.
    #[must_use]
    pub const fn max(&self) -> Duration {
        self.max
    }

    /// The delay that follows `retries` earlier retries, so `delay(0)` is the minimum. It does not
    /// depend on the current position in the sequence.
    #[must_use]
    pub fn delay(&self, retries: u32) -> Duration {
        self.min.saturating_mul(2_u32.saturating_pow(retries)).min(self.max)
    }

    /// Returns the next delay, and advances the sequence.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay(self.retries);
        self.retries = self.retries.saturating_add(1);
        delay
    }

    /// Like [`Backoff::next_delay`], but shortened at random by up to half, so that clients that
    /// lost the same server do not all reconnect at once.
    pub fn next_jittered(&mut self, rng: &impl Rng) -> Duration {
        let delay = self.next_delay();
        let jitter = u128::from(rng.next_u64()) % (delay.as_nanos() / 2 + 1);
        delay.saturating_sub(Duration::from_nanos_u128(jitter))
    }

    /// Starts again from the minimum.
    pub fn reset(&mut self) {
        self.retries = 0;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::rng::OsRng;

    const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_millis(300));

    #[test]
    fn delays_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = BACKOFF;
        assert_eq!([(); 5].map(|()| backoff.next_delay().as_millis()), [50, 100, 200, 300, 300]);
        assert_eq!(backoff.delay(u32::MAX), BACKOFF.max());
        backoff.reset();
        assert_eq!(backoff.next_delay(), BACKOFF.min());
    }

    #[test]
    fn jitter_shortens_a_delay_by_at_most_half() {
        let mut backoff = BACKOFF;
        let mut distinct = BTreeSet::new();
        for retries in 0..100 {
            let full = BACKOFF.delay(retries);
            let jittered = backoff.next_jittered(&OsRng);
            assert!((full / 2..=full).contains(&jittered), "{jittered:?} of {full:?}");
            distinct.insert(jittered);
        }
        assert!(distinct.len() > 50);
    }
}
