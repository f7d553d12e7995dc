//! Pure. Key distributions: uniform, or Zipfian with a few hot keys.

use std::fmt;
use std::str::FromStr;

use shell::rng::SplitMix64;

/// How requests are distributed over the key space.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Distribution {
    /// Every key is equally likely.
    Uniform,
    /// The key of rank `r` (starting at 1) has a probability proportional to `1 / r^theta`.
    Zipf {
        /// The skew. YCSB uses 0.99.
        theta: f64,
    },
}

const DEFAULT_THETA: f64 = 0.99;
/// Anything lower is practically uniform.
const MIN_THETA: f64 = 0.01;
/// Anything higher sends nearly every request to one key.
const MAX_THETA: f64 = 5.0;

impl FromStr for Distribution {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let theta = match text.split_once('=') {
            None if text == "uniform" => return Ok(Self::Uniform),
            None if text == "zipf" => Some(DEFAULT_THETA),
            Some(("zipf", number)) => number.parse().ok(),
            _ => None,
        };
        let theta = theta.filter(|theta| (MIN_THETA..=MAX_THETA).contains(theta));
        theta.map(|theta| Self::Zipf { theta }).ok_or_else(|| {
            format!(
                "`{text}` is not a valid distribution: use `uniform`, `zipf`, or `zipf=THETA` with \
                 THETA between {MIN_THETA} and {MAX_THETA}"
            )
        })
    }
}

impl fmt::Display for Distribution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Uniform => f.write_str("uniform"),
            Self::Zipf { theta } => write!(f, "zipf={theta}"),
        }
    }
}

/// Samples key numbers from a [`Distribution`].
#[derive(Clone, Debug)]
pub(crate) enum Sampler {
    Uniform { keys: u64 },
    Zipf(Zipf),
}

impl Sampler {
    /// Samples from `0..keys`. A count of 0 is treated as 1.
    pub(crate) fn new(distribution: Distribution, keys: u64) -> Self {
        let keys = keys.max(1);
        match distribution {
            Distribution::Uniform => Self::Uniform { keys },
            Distribution::Zipf { theta } => Self::Zipf(Zipf::new(theta, keys)),
        }
    }

    /// Returns the next key number. Under Zipf, the lowest numbers are the hottest.
    #[inline]
    pub(crate) fn draw(&self, random: &mut SplitMix64) -> u64 {
        match self {
            Self::Uniform { keys } => random.below(*keys),
            Self::Zipf(zipf) => zipf.draw(random),
        }
    }
}

/// Rejection-inversion sampling (Hörmann and Derflinger, 1996). It is exact for any skew and needs
/// no lookup table.
#[derive(Clone, Debug)]
pub(crate) struct Zipf {
    theta: f64,
    ranks: f64,
    /// The hat function's integral at the left edge of the first bar and the right edge of the
    /// last.
    first: f64,
    last: f64,
    /// A sample at most this far below its rank is accepted without the exact test.
    squeeze: f64,
}

impl Zipf {
    fn new(theta: f64, keys: u64) -> Self {
        let ranks = keys as f64;
        let mut zipf = Self { theta, ranks, first: 0.0, last: 0.0, squeeze: 0.0 };
        zipf.first = zipf.integral(1.5) - 1.0;
        zipf.last = zipf.integral(ranks + 0.5);
        zipf.squeeze = 2.0 - zipf.inverse(zipf.integral(2.5) - zipf.density(2.0));
        zipf
    }

    fn draw(&self, random: &mut SplitMix64) -> u64 {
        loop {
            let area = self.last + random.unit() * (self.first - self.last);
            let point = self.inverse(area);
            let rank = (point + 0.5).floor().clamp(1.0, self.ranks);
            if rank - point <= self.squeeze
                || area >= self.integral(rank + 0.5) - self.density(rank)
            {
                return rank as u64 - 1;
            }
        }
    }

    fn density(&self, x: f64) -> f64 {
        (-self.theta * x.ln()).exp()
    }

    /// The integral of the density from 1 to x.
    fn integral(&self, x: f64) -> f64 {
        let log = x.ln();
        relative_expm1((1.0 - self.theta) * log) * log
    }

    fn inverse(&self, area: f64) -> f64 {
        // Only rounding errors can push this below -1.
        let t = (area * (1.0 - self.theta)).max(-1.0);
        (relative_ln_1p(t) * area).exp()
    }
}

/// Computes `(e^x - 1) / x` accurately, even near 0.
fn relative_expm1(x: f64) -> f64 {
    if x.abs() > 1e-8 { x.exp_m1() / x } else { 1.0 + x / 2.0 }
}

/// Computes `ln(1 + x) / x` accurately, even near 0.
fn relative_ln_1p(x: f64) -> f64 {
    if x.abs() > 1e-8 { x.ln_1p() / x } else { 1.0 - x / 2.0 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{Distribution, Sampler};
    use crate::random::generator;

    #[test]
    fn distributions_round_trip() {
        for text in ["uniform", "zipf=0.99", "zipf=0.01", "zipf=1", "zipf=5"] {
            assert_eq!(text.parse::<Distribution>().expect(text).to_string(), text);
        }
        assert_eq!("zipf".parse(), Ok(Distribution::Zipf { theta: 0.99 }));
        for bad in ["", "zipf=", "zipf=0.009", "zipf=5.01", "zipf=NaN", "uniform=1", "normal"] {
            assert!(bad.parse::<Distribution>().is_err(), "{bad}");
        }
    }

    #[test]
    fn zipf_frequencies_match_theory() {
        const KEYS: u32 = 50;
        const DRAWS: u32 = 200_000;
        for theta in [0.5, 0.99, 1.0, 1.2, 2.5] {
            let sampler = Sampler::new(Distribution::Zipf { theta }, u64::from(KEYS));
            let mut random = generator(7, 0);
            let mut counts = [0_u32; KEYS as usize];
            for _ in 0..DRAWS {
                counts[sampler.draw(&mut random) as usize] += 1;
            }
            let weight = |rank: u32| f64::from(rank).powf(-theta);
            let sum: f64 = (1..=KEYS).map(weight).sum();
            let chi_square: f64 = (1..=KEYS)
                .zip(counts)
                .map(|(rank, count)| {
                    let expected = f64::from(DRAWS) * weight(rank) / sum;
                    (f64::from(count) - expected).powi(2) / expected
                })
                .sum();
            // With 49 degrees of freedom, about one random sequence in a thousand exceeds 85.
            assert!(chi_square < 85.0, "theta {theta}: {chi_square}");
        }
    }

    proptest! {
        #[test]
        fn samples_are_within_the_key_space(theta in 0.01..5.0, keys in 1_u64..1 << 32, seed: u64) {
            let mut random = generator(seed, 0);
            for distribution in [Distribution::Uniform, Distribution::Zipf { theta }] {
                let sampler = Sampler::new(distribution, keys);
                for _ in 0..20 {
                    prop_assert!(sampler.draw(&mut random) < keys);
                }
            }
        }
    }
}
