//! Pure. Selects about the same number of key accesses in every interval, at any load.

use store::RecordKey;

use crate::stride::RandomStride;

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
    pub(super) stride: RandomStride,
    n_samples: usize,
}

impl Sampler {
    pub(super) const fn new(target: usize) -> Self {
        Self { target, stride: RandomStride::new(), n_samples: 0 }
    }

    /// The total weight of the current interval's samples.
    pub(super) const fn n_samples(&self) -> usize {
        self.n_samples
    }

    pub(super) fn start_interval(&mut self, expected_accesses: usize) {
        self.n_samples = 0;
        self.stride.mean = (expected_accesses / self.target).max(1);
        self.stride.restart();
    }

    /// Adds those of `keys` that are selected to `samples`.
    #[inline]
    pub(super) fn offer(&mut self, keys: &[RecordKey], samples: &mut impl Samples) {
        if self.stride.advance(keys.len()).is_some() {
            self.select(keys, samples);
        }
    }

    #[cold]
    fn select(&mut self, mut keys: &[RecordKey], samples: &mut impl Samples) {
        while let Some(due) = self.stride.advance(keys.len())
            && let Some([key, rest @ ..]) = keys.get(due..)
        {
            samples.add(key);
            self.n_samples += 1;
            if self.n_samples == 2 * self.target {
                self.stride.mean *= 2;
                self.n_samples /= 2;
                samples.halve();
            }
            self.stride.restart();
            keys = rest;
        }
    }
}
