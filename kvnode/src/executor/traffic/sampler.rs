//! Pure. Selects about the same number of key accesses in every interval, at any load.
//!
//! The stride is random, because a fixed one would keep selecting the same position in a repeated
//! pipeline.

use shell::rng::SplitMix64;
use store::RecordKey;

/// Receives the accesses that a [`Sampler`] selects.
pub(super) trait Samples {
    fn add(&mut self, key: &RecordKey);

    /// Halves the weight of the interval's samples so far. It is called when the sampling rate is
    /// halved, so that the start of a burst weighs no more than its end.
    fn halve(&mut self);
}

#[derive(Debug)]
pub(super) struct Sampler {
    /// An interval with enough accesses has between this many samples and twice as many.
    target: usize,
    /// The number of accesses to skip before the next sample.
    countdown: usize,
    /// The mean number of accesses per sample.
    pub(super) stride: usize,
    random: SplitMix64,
    n_samples: usize,
}

impl Sampler {
    pub(super) const fn new(target: usize) -> Self {
        Self { target, countdown: 0, stride: 1, random: SplitMix64::new(0), n_samples: 0 }
    }

    /// The total weight of the current interval's samples.
    pub(super) const fn n_samples(&self) -> usize {
        self.n_samples
    }

    pub(super) fn start_interval(&mut self, expected_accesses: usize) {
        self.n_samples = 0;
        self.stride = (expected_accesses / self.target).max(1);
        self.restart_countdown();
    }

    /// Adds those of `keys` that are selected to `samples`.
    #[inline]
    pub(super) fn offer(&mut self, keys: &[RecordKey], samples: &mut impl Samples) {
        match self.countdown.checked_sub(keys.len()) {
            Some(countdown) => self.countdown = countdown,
            None => self.select(keys, samples),
        }
    }

    #[cold]
    fn select(&mut self, mut keys: &[RecordKey], samples: &mut impl Samples) {
        while let Some([key, rest @ ..]) = keys.get(self.countdown..) {
            samples.add(key);
            self.n_samples += 1;
            if self.n_samples == 2 * self.target {
                self.stride *= 2;
                self.n_samples /= 2;
                samples.halve();
            }
            self.restart_countdown();
            keys = rest;
        }
        self.countdown -= keys.len();
    }

    fn restart_countdown(&mut self) {
        self.countdown = self.random.below(2 * self.stride as u64 - 1) as usize;
    }
}
