//! Pure. Measures how evenly the hash ring, and a sample of keys, is divided among the shards.

use serde::{Deserialize, Serialize};

use crate::{Point, Ring};

/// Each shard's share of the ring and of the keys, as printed by `ringkv ring`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Distribution {
    /// The shards, in the order in which they joined.
    pub servers: Vec<ServerShare>,
    /// The largest share of the ring divided by the mean share.
    pub max_over_mean: f64,
    /// The largest key count divided by the mean key count, or 0 if there are no keys.
    pub keys_max_over_mean: f64,
}

/// One shard's entry in a [`Distribution`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServerShare {
    /// The shard's name.
    pub name: String,
    /// The fraction of the ring that the shard owns, in `0.0 ..= 1.0`.
    pub arc_share: f64,
    /// The number of keys that the shard owns.
    pub keys: u64,
}

impl Distribution {
    /// Computes the distribution of `ring` for `keys` sample keys named `key-0`, `key-1` and so on.
    #[must_use]
    pub fn of(ring: &Ring, keys: u64) -> Self {
        let members = ring.members().iter().cloned().zip(ring.shares());
        let mut servers: Vec<ServerShare> =
            members.map(|(name, arc_share)| ServerShare { name, arc_share, keys: 0 }).collect();
        for number in 0..keys {
            servers[ring.owner_index(Point::of(format!("key-{number}").as_bytes()))].keys += 1;
        }
        Self::new(servers)
    }

    /// Computes the imbalance ratios from the given shares.
    #[must_use]
    pub fn new(servers: Vec<ServerShare>) -> Self {
        Self {
            max_over_mean: max_over_mean(servers.iter().map(|server| server.arc_share)),
            keys_max_over_mean: max_over_mean(servers.iter().map(|server| server.keys as f64)),
            servers,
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
