//! Pure. Estimates the quantiles of the ranks of all keys, so that a scan can judge each key as it
//! passes. The keys nearby would be no fair sample, since a hash tag keeps related keys together.

use shell::rng::SplitMix64;

const SAMPLES: usize = 512;

/// Uniform samples of the ranks that the scan has seen, by reservoir sampling.
#[derive(Debug, Default)]
pub(super) struct Ranks {
    /// From the previous lap, in ascending order.
    previous: Vec<f64>,
    /// From this lap, in ascending order.
    current: Vec<f64>,
    n_seen: u64,
}

impl Ranks {
    pub(super) fn observe(&mut self, rank: f64, random: &mut SplitMix64) {
        self.n_seen += 1;
        if self.current.len() == SAMPLES {
            let replaced = random.below(self.n_seen);
            if replaced >= SAMPLES as u64 {
                return;
            }
            self.current.remove(replaced as usize);
        }
        self.current.insert(self.current.partition_point(|other| *other < rank), rank);
    }

    /// Whether `rank` is among the lowest `share` of the ranks.
    pub(super) fn is_among_lowest(&self, rank: f64, share: f64) -> bool {
        // The previous lap covers the whole ring, but the shard may have been nearly empty then.
        let is_too_small = 2 * self.previous.len() < self.current.len();
        let samples = if is_too_small { &self.current } else { &self.previous };
        let quantile = samples.get((samples.len() as f64 * share) as usize);
        share > 0.0 && quantile.is_some_and(|quantile| rank <= *quantile)
    }

    pub(super) fn end_lap(&mut self) {
        *self = Self { previous: std::mem::take(&mut self.current), ..Self::default() };
    }
}
