//! Pure. The operation mix: the share of requests that each command gets.

use std::fmt;
use std::str::FromStr;

use shell::rng::SplitMix64;

/// A benchmarked command. Each one has its own latency histogram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Get,
    Set,
    /// `INCR`, on a separate set of keys.
    Incr,
    Del,
    Exists,
}

pub(crate) const KINDS: usize = 5;

impl Kind {
    /// All variants, in discriminant order.
    pub(crate) const ALL: [Self; KINDS] =
        [Self::Get, Self::Set, Self::Incr, Self::Del, Self::Exists];

    /// The name used in `--mix` and in CSV columns.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Set => "set",
            Self::Incr => "incr",
            Self::Del => "del",
            Self::Exists => "exists",
        }
    }

    /// The position in [`Kind::ALL`].
    pub(crate) const fn index(self) -> usize {
        self as usize
    }
}

const MAX_WEIGHT: u32 = 1_000_000;

const NAMED: [(&str, [u32; KINDS]); 5] = [
    ("read-only", [100, 0, 0, 0, 0]),
    ("read-mainly", [95, 5, 0, 0, 0]),
    ("mixed", [50, 50, 0, 0, 0]),
    ("write-mainly", [5, 95, 0, 0, 0]),
    ("write-only", [0, 100, 0, 0, 0]),
];

/// The relative weight of each command in a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix {
    weights: [u32; KINDS],
    total: u64,
}

impl Mix {
    fn weight(&self, kind: Kind) -> u32 {
        self.weights[kind.index()]
    }

    #[inline]
    pub(crate) fn draw(&self, random: &mut SplitMix64) -> Kind {
        let mut place = random.below(self.total);
        for kind in Kind::ALL {
            let weight = u64::from(self.weight(kind));
            if place < weight {
                return kind;
            }
            place -= weight;
        }
        Kind::Exists
    }

    fn new(weights: [u32; KINDS]) -> Option<Self> {
        let total = weights.iter().map(|weight| u64::from(*weight)).sum();
        (total > 0).then_some(Self { weights, total })
    }
}

impl FromStr for Mix {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let empty = || "a mix needs an operation with a weight above 0".to_owned();
        if let Some((_, weights)) = NAMED.iter().find(|(name, _)| *name == text) {
            return Self::new(*weights).ok_or_else(empty);
        }
        let mut weights = [None; KINDS];
        for part in text.split(',') {
            let (name, weight) = part.split_once('=').ok_or_else(|| {
                format!(
                    "`{text}` is not a valid mix: use read-only, read-mainly, mixed, write-mainly, \
                     write-only, or weights such as get=70,set=25,incr=5"
                )
            })?;
            let kind = Kind::ALL.into_iter().find(|kind| kind.name() == name.trim());
            let kind = kind.ok_or_else(|| {
                format!("unknown operation `{name}` in the mix: use get, set, incr, del or exists")
            })?;
            let weight = weight.trim().parse().ok().filter(|weight| *weight <= MAX_WEIGHT);
            let weight: u32 = weight
                .ok_or_else(|| format!("the weight of `{name}` is not in 0..={MAX_WEIGHT}"))?;
            if weights[kind.index()].replace(weight).is_some() {
                return Err(format!("`{name}` appears twice in the mix"));
            }
        }
        Self::new(weights.map(Option::unwrap_or_default)).ok_or_else(empty)
    }
}

/// Prints the name of a predefined mix, or else the weights.
impl fmt::Display for Mix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some((name, _)) = NAMED.iter().find(|(_, weights)| *weights == self.weights) {
            return f.write_str(name);
        }
        let mut separator = "";
        for kind in Kind::ALL.into_iter().filter(|kind| self.weight(*kind) > 0) {
            write!(f, "{separator}{}={}", kind.name(), self.weight(kind))?;
            separator = ",";
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{KINDS, Kind, MAX_WEIGHT, Mix, NAMED};
    use crate::random::generator;

    #[test]
    fn mixes_have_names_or_weights() {
        for (name, weights) in NAMED {
            let mix: Mix = name.parse().expect(name);
            assert_eq!((mix.weights, mix.to_string()), (weights, name.to_owned()));
        }
        let mix: Mix = "get=70, set=25,incr=5".parse().expect("weights");
        assert_eq!(mix.to_string(), "get=70,set=25,incr=5");
        assert_eq!("get=50,set=50".parse::<Mix>(), "mixed".parse());
    }

    #[test]
    fn invalid_mixes_are_explained() {
        let too_large = format!("get={}", u64::from(MAX_WEIGHT) + 1);
        for (text, expected) in [
            ("", "`` is not a valid mix: use read-only"),
            ("get", "`get` is not a valid mix"),
            ("fetch=1", "unknown operation `fetch`"),
            ("get=-1", "the weight of `get`"),
            (too_large.as_str(), "the weight of `get`"),
            ("get=1,get=1", "`get` appears twice in the mix"),
            ("get=0,set=0", "a weight above 0"),
        ] {
            let error = text.parse::<Mix>().expect_err(text);
            assert!(error.contains(expected), "{text}: {error}");
        }
        assert!(format!("del={MAX_WEIGHT}").parse::<Mix>().is_ok());
    }

    #[test]
    fn frequencies_match_the_weights() {
        let mix: Mix = "get=70,set=25,incr=5".parse().expect("weights");
        let mut random = generator(1, 0);
        let mut counts = [0_i32; KINDS];
        for _ in 0..100_000 {
            counts[mix.draw(&mut random).index()] += 1;
        }
        for kind in Kind::ALL {
            let expected = mix.weight(kind) as i32 * 1_000;
            let count = counts[kind.index()];
            assert!((count - expected).abs() < 1_000, "{}: {count}", kind.name());
        }
    }

    proptest! {
        #[test]
        fn mixes_round_trip(weights in prop::array::uniform5(0..=MAX_WEIGHT)) {
            if let Some(mix) = Mix::new(weights) {
                prop_assert_eq!(mix.to_string().parse(), Ok(mix));
            }
        }
    }
}
