//! Pure. How a shard's data and load are spread over its slots.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::statistics::KeyName;

/// Maximum number of slots that [`Weights`] lists.
pub const MAX_LISTED_SLOTS: usize = 1_024;
/// How long a shard may delay a fresh profile to catch up on counting.
pub const MAX_PROFILE_WAIT: Duration = Duration::from_secs(5);

/// The response to `GET /profile`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Profile {
    /// The fraction of the ring that the figures describe, in `0.0..=1.0`.
    pub ring_share: f64,
    /// The bytes of keys and values.
    pub bytes: Weights,
    /// The bytes that those take on disk: compressed, and with their headers and index entries.
    /// Older releases do not report them.
    pub stored: Option<Weights>,
    /// Whether every owned range has been counted since the shard acquired it.
    pub is_counted: bool,
    /// The commands per second during the last ten seconds.
    pub load: Weights,
    /// Whether the shard has owned the same ranges for all that time.
    pub is_sampled: bool,
    /// The commands per second just now, which shows whether that load continues.
    pub current_load: f64,
    /// One key from each of the slots that dominate the shard, by slot number.
    pub examples: BTreeMap<u32, KeyName>,
}

/// A total, and the slots that stand out from it. MD5 spreads the rest evenly.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Weights {
    /// The weight of all slots, listed or not.
    pub total: f64,
    /// The number and the weight of each slot that stands out, heaviest first.
    pub slots: Vec<(u32, f64)>,
}

impl Weights {
    /// Lists those of the `candidates` that are not negligible beside all unlisted slots together.
    #[must_use]
    pub fn new(total: f64, mut candidates: Vec<(u32, f64)>) -> Self {
        candidates.sort_by(|a, b| b.1.total_cmp(&a.1));
        candidates.truncate(MAX_LISTED_SLOTS);
        let mut weights = Self { total, slots: candidates };
        let mut rest = weights.rest();
        while let Some((_, weight)) =
            weights.slots.pop_if(|(_, weight)| *weight < rest / MAX_LISTED_SLOTS as f64)
        {
            rest += weight;
        }
        weights
    }

    /// The weight of the slots that are not listed.
    #[must_use]
    pub fn rest(&self) -> f64 {
        (self.total - self.slots.iter().map(|(_, weight)| weight).sum::<f64>()).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slots_that_stand_out_from_the_rest_are_listed() {
        let ordinary = (0..10_000).map(|slot| (slot, 1.0));
        let candidates = ordinary.chain([(20_000, 50.0), (20_001, 1e9)]).collect();
        let weights = Weights::new(1e9 + 10_050.0, candidates);
        assert_eq!(weights.slots, [(20_001, 1e9), (20_000, 50.0)]);
        assert_eq!(weights.rest(), 10_000.0);
    }

    #[test]
    fn the_list_is_bounded() {
        let candidates = (0..2_000).map(|slot| (slot, 1.0)).collect();
        assert_eq!(Weights::new(2_000.0, candidates).slots.len(), MAX_LISTED_SLOTS);
    }
}
