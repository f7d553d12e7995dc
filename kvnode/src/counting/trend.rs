//! Pure. Infers what has happened to the slices that await a count from those counted last.
//!
//! Hashing spreads keys evenly, so any few slices reveal the current density of the whole ring.
//! Writes reveal much less: they may be overwrites, and may all go to one key.

use std::sync::Arc;

use store::Slice;

use super::tally::Tally;

/// If a round yields fewer samples, those of earlier rounds make up the difference.
pub(super) const MIN_SAMPLES: usize = 24;
/// If the samples have changed by this fraction, the change in density is applied in full. Smaller
/// changes are damped, because they are comparable to the sampling error of the density.
const SIGNIFICANT_CHANGE: f64 = 0.05;

/// Two successive counts of a slice.
#[derive(Debug)]
pub(super) struct Sample {
    pub(super) slice: Slice,
    /// The fraction of the ring that was counted.
    pub(super) share: f64,
    pub(super) before: Tally,
    pub(super) after: Tally,
}

#[derive(Debug, Default)]
pub(super) struct Trend {
    /// Newest first.
    samples: Vec<Sample>,
    /// What the whole ring would hold if it were like the samples.
    pub(super) density: Arc<Tally>,
    /// For each figure, from 0 if it is the same in the samples as before, to 1.
    significance: Tally,
}

impl Trend {
    /// Takes the samples of a round.
    pub(super) fn observe(&mut self, mut samples: Vec<Sample>) {
        if samples.is_empty() {
            return;
        }
        for earlier in self.samples.drain(..) {
            if samples.len() < MIN_SAMPLES && samples.iter().all(|it| it.slice != earlier.slice) {
                samples.push(earlier);
            }
        }
        // Leave out the extremes, because one hash tag can put most of the keys into one slice.
        let density = |sample: &Sample| sample.after.n_keys() / sample.share;
        let mut sorted: Vec<&Sample> = samples.iter().collect();
        sorted.sort_by(|a, b| density(a).total_cmp(&density(b)));
        let typical = match &sorted[..] {
            [_, inner @ .., _] if !inner.is_empty() => inner,
            all => all,
        };
        let (mut before, mut after, mut share) = (Tally::default(), Tally::default(), 0.0);
        for sample in typical {
            before.add_scaled(&sample.before, 1.0);
            after.add_scaled(&sample.after, 1.0);
            share += sample.share;
        }
        self.significance = before.zip_with(&after, |before, after| {
            ((after - before).abs() / after.max(1.0) / SIGNIFICANT_CHANGE).min(1.0)
        });
        after.scale(1.0 / share);
        self.density = Arc::new(after);
        samples.truncate(MIN_SAMPLES);
        self.samples = samples;
    }

    /// Forgets the changes seen so far. Call it when all of them have been counted.
    pub(super) fn reset(&mut self) {
        (self.samples, self.significance) = Default::default();
    }

    /// Estimates how the density has changed since it was `earlier`.
    pub(super) fn change_since(&self, earlier: &Tally) -> Tally {
        let change = self.density.zip_with(earlier, |now, earlier| now - earlier);
        change.zip_with(&self.significance, |change, significance| change * significance)
    }
}
