//! Pure. Measures how evenly the hash ring, and a sample of keys, is divided among the shards.

use serde::{Deserialize, Serialize};

use crate::{Point, Ring};

/// Each shard's share of the ring and of the keys, as printed by `ringkv ring`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Distribution {
    /// The shards, in the order in which they joined.
    #[serde(rename = "servers")]
    pub shards: Vec<ShardShare>,
    /// The largest share of the ring divided by the mean share.
    pub max_over_mean: f64,
    /// The largest key count divided by the mean key count, or 0 if there are no keys.
    pub keys_max_over_mean: f64,
}

/// One shard's entry in a [`Distribution`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ShardShare {
    /// The shard's name.
    pub name: String,
    /// The fraction of the ring that the shard owns, in `0.0 ..= 1.0`.
    #[serde(rename = "arc_share")]
    pub ring_share: f64,
    /// The number of keys that the shard owns.
    pub keys: u64,
}

impl Distribution {
    /// Computes the distribution of `ring` for `keys` sample keys named `key-0`, `key-1` and so on.
    #[must_use]
    pub fn of(ring: &Ring, keys: u64) -> Self {
        let members = ring.members().iter().cloned().zip(ring.shares());
        let mut shards: Vec<ShardShare> =
            members.map(|(name, ring_share)| ShardShare { name, ring_share, keys: 0 }).collect();
        for number in 0..keys {
            shards[ring.owner_index(Point::of(format!("key-{number}").as_bytes()))].keys += 1;
        }
        Self::new(shards)
    }

    /// Computes the imbalance ratios from the given shares.
    #[must_use]
    pub fn new(shards: Vec<ShardShare>) -> Self {
        Self {
            max_over_mean: max_over_mean(shards.iter().map(|shard| shard.ring_share)),
            keys_max_over_mean: max_over_mean(shards.iter().map(|shard| shard.keys as f64)),
            shards,
        }
    }
}

fn max_over_mean(values: impl ExactSizeIterator<Item = f64> + Clone) -> f64 {
    let count = values.len();
    let sum: f64 = values.clone().sum();
    if sum == 0.0 { 0.0 } else { values.fold(0.0, f64::max) * count as f64 / sum }
}

#[cfg(test)]
mod tests;
