//! Pure. Repeats a measurement on several sides and summarizes the samples.

use std::fmt;
use std::num::NonZeroU32;

use crate::table::number;

/// Samples indexed by round, then by side. Side 0 is ringkv.
#[derive(Clone, Debug)]
pub(crate) struct Rounds<T>(Vec<Vec<T>>);

impl<T> Rounds<T> {
    /// Measures every side in each round. The order alternates so that no side always runs on a
    /// machine that another has just warmed up.
    pub(crate) fn measure<S>(
        rounds: NonZeroU32,
        sides: &[S],
        mut one: impl FnMut(&S) -> anyhow::Result<T>,
    ) -> anyhow::Result<Self> {
        let mut measured = Vec::new();
        for round in 0..rounds.get() {
            let mut samples: Vec<T>;
            if round % 2 == 0 {
                samples = sides.iter().map(&mut one).collect::<anyhow::Result<_>>()?;
            } else {
                samples = sides.iter().rev().map(&mut one).collect::<anyhow::Result<_>>()?;
                samples.reverse();
            }
            measured.push(samples);
        }
        Ok(Self(measured))
    }

    /// Reduces each sample to one metric.
    pub(crate) fn map(&self, figure: impl Fn(&T) -> f64) -> Rounds<f64> {
        Rounds(self.0.iter().map(|round| round.iter().map(&figure).collect()).collect())
    }

    /// Iterates over all samples.
    pub(crate) fn all(&self) -> impl Iterator<Item = &T> {
        self.0.iter().flatten()
    }

    /// Iterates over the samples of one side.
    pub(crate) fn of_side(&self, side: usize) -> impl Iterator<Item = &T> {
        self.0.iter().filter_map(move |round| round.get(side))
    }

    /// Returns the median of a metric for one side.
    pub(crate) fn median(&self, side: usize, figure: impl Fn(&T) -> f64) -> f64 {
        Spread::of(self.of_side(side).map(figure)).median
    }

    /// Summarizes the per-round ratios of ringkv's metric to that of `side`.
    pub(crate) fn ratio(&self, side: usize, figure: impl Fn(&T) -> f64) -> Spread {
        Spread::of(self.ratios(side, figure))
    }

    /// Summarizes the per-round ratios of the metric of `side` to that of `baseline`.
    pub(crate) fn ratio_between(
        &self,
        side: usize,
        baseline: usize,
        figure: impl Fn(&T) -> f64,
    ) -> Spread {
        let pairs = self.of_side(side).zip(self.of_side(baseline));
        Spread::of(pairs.map(|(one, other)| figure(one) / figure(other)))
    }

    /// Iterates over the per-round ratios of ringkv's metric to that of `side`.
    pub(crate) fn ratios(
        &self,
        side: usize,
        figure: impl Fn(&T) -> f64,
    ) -> impl Iterator<Item = f64> {
        let pairs = self.of_side(0).zip(self.of_side(side));
        pairs.map(move |(ours, theirs)| figure(ours) / figure(theirs))
    }
}

/// Returns a 95 % confidence interval for the median of independent values, whatever their
/// distribution. Both bounds are NaN for fewer than six values.
pub(crate) fn median_interval(values: &[f64]) -> [f64; 2] {
    let mut values = values.to_vec();
    values.sort_by(f64::total_cmp);
    // The number of values below the true median is binomial. Move the bounds inwards while the
    // probability that the median lies beyond each of them is at most 2.5 %.
    let count = values.len() as f64;
    let (mut interval, mut tail, mut ln_probability) = ([f64::NAN; 2], 0.0, count * 0.5_f64.ln());
    for (below, (low, high)) in (0_u32..).map(f64::from).zip(values.iter().zip(values.iter().rev()))
    {
        tail += ln_probability.exp();
        if tail > 0.025 {
            break;
        }
        interval = [*low, *high];
        ln_probability += ((count - below) / (below + 1.0)).ln();
    }
    interval
}

/// The minimum, median and maximum of a set of values. All are NaN if the set is empty.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Spread {
    pub(crate) min: f64,
    /// For an even count, the mean of the two middle values.
    pub(crate) median: f64,
    pub(crate) max: f64,
}

impl Spread {
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let mut values: Vec<f64> = values.into_iter().collect();
        values.sort_by(f64::total_cmp);
        let at = |index: usize| values.get(index).copied().unwrap_or(f64::NAN);
        let last = values.len().saturating_sub(1);
        let median = f64::midpoint(at(last / 2), at(values.len() / 2));
        Self { min: at(0), median, max: at(last) }
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({}, {})", number(self.median), number(self.min), number(self.max))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spread_reports_median_min_and_max() {
        for (values, expected) in [
            (vec![], "- (-, -)"),
            (vec![2.0], "2.00 (2.00, 2.00)"),
            (vec![3.0, 1.0], "2.00 (1.00, 3.00)"),
            (vec![5.0, 1.0, 2.0, 9.0, 3.0], "3.00 (1.00, 9.00)"),
        ] {
            assert_eq!(Spread::of(values.clone()).to_string(), expected, "{values:?}");
        }
    }

    #[test]
    fn the_interval_of_the_median_has_the_ranks_of_the_sign_test() {
        let interval =
            |count: u32| median_interval(&(1..=count).rev().map(f64::from).collect::<Vec<_>>());
        assert!(interval(5).iter().all(|bound| bound.is_nan()));
        assert_eq!([6, 20, 100].map(interval), [[1.0, 6.0], [6.0, 15.0], [40.0, 61.0]]);
    }

    #[test]
    fn sides_alternate_and_ratios_are_computed_per_round() {
        let mut order = Vec::new();
        let rounds = Rounds::measure(NonZeroU32::new(3).unwrap(), &[10.0, 5.0], |side| {
            order.push(*side);
            Ok(side * order.len() as f64)
        });
        let rounds = rounds.unwrap();
        assert_eq!(order, [10.0, 5.0, 5.0, 10.0, 10.0, 5.0]);
        assert_eq!(rounds.0, [[10.0, 10.0], [40.0, 15.0], [50.0, 30.0]]);
        assert_eq!(rounds.median(1, |rate| *rate), 15.0);
        let ratio = Spread { min: 1.0, median: 5.0 / 3.0, max: 8.0 / 3.0 };
        assert_eq!(rounds.ratio(1, |rate| *rate), ratio);
        assert_eq!(rounds.ratio_between(1, 0, |rate| *rate).median, 0.6);
    }
}
