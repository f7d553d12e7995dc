//! Pure. Samples a stream of events, at the cost of a countdown for most of them.

use shell::rng::SplitMix64;

/// The distance between two samples. It is random, because a fixed one would keep selecting the
/// same position in a repeated pipeline.
#[derive(Debug)]
pub(crate) struct RandomStride {
    /// The mean number of events per sample, at least 1. A change applies from the next restart.
    pub(crate) mean: usize,
    /// The number of events to skip before the next sample.
    countdown: usize,
    random: SplitMix64,
}

impl RandomStride {
    /// Creates a stride that samples every event.
    pub(crate) const fn new() -> Self {
        Self { mean: 1, countdown: 0, random: SplitMix64::new(0) }
    }

    /// Skips `n_events`, unless one of them is due. It then returns the index of that one, and the
    /// caller must [restart](Self::restart) the countdown.
    #[inline]
    pub(crate) const fn advance(&mut self, n_events: usize) -> Option<usize> {
        if self.countdown < n_events {
            return Some(self.countdown);
        }
        self.countdown -= n_events;
        None
    }

    /// Draws the distance to the next sample.
    pub(crate) fn restart(&mut self) {
        self.countdown = self.random.below(2 * self.mean as u64 - 1) as usize;
    }

    /// Doubles the sampling rate, with immediate effect.
    pub(crate) const fn halve(&mut self) {
        self.mean = self.mean.div_ceil(2);
        self.countdown /= 2;
    }
}
