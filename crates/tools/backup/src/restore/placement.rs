//! Pure. Tells keys that a shard has lost from those that clients have deleted.
//!
//! Keys are placed by their hashes, so the deletions of clients are spread over all shards.

use std::collections::BTreeMap;

use ring::{DatabaseSet, HashTags, KeyHash, RangeSet};
use shard_api::ClusterSnapshot;
use store::RecordKey;

/// A shard with at most two thirds of the keys gets this many deletions in a row with a probability
/// of less than 10^-11.
const MIN_LOST_KEYS: u64 = 64;

/// How many of a backup's keys a database or a shard should have, and how many of those it has.
#[derive(Clone, Copy, Default)]
pub(super) struct Presence {
    pub(super) expected: u64,
    pub(super) found: u64,
}

/// The shards of the target cluster. The default knows none.
#[derive(Default)]
pub(super) struct Placement {
    shards: Vec<(String, RangeSet)>,
    colocated: DatabaseSet,
}

impl Placement {
    pub(super) fn of(snapshot: &ClusterSnapshot) -> Self {
        let Some(colocated) = snapshot.colocated_databases else { return Self::default() };
        let shards = snapshot.shards.iter();
        let shards = shards.map(|it| (it.name.clone(), it.ranges.iter().copied().collect()));
        Self { shards: shards.collect(), colocated }
    }

    /// The shard of a key, unless a hash tag or colocation may have placed it together with others.
    pub(super) fn shard_of(&self, database: u8, name: &[u8]) -> Option<&str> {
        let colocated = self.colocated;
        if self.shards.is_empty() || colocated.contains(database) || name.contains(&b'{') {
            return None;
        }
        let key = RecordKey::of(KeyHash { hash_tags: HashTags::Off, colocated, database }, name);
        let (shard, _) = self.shards.iter().find(|(_, ranges)| ranges.contains(key.point()))?;
        Some(shard.as_str())
    }
}

/// The shard that alone lacks keys, if they are too many for chance.
pub(super) fn losing_shard(shards: &BTreeMap<String, Presence>) -> Option<&str> {
    let total: u64 = shards.values().map(|it| it.expected).sum();
    let mut lacking = shards.iter().filter(|(_, it)| it.found < it.expected);
    let (shard, Presence { expected, found }) = lacking.next()?;
    let is_significant = expected - found >= MIN_LOST_KEYS && *expected <= total / 3 * 2;
    (is_significant && lacking.next().is_none()).then_some(shard.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_missing_keys_on_one_of_several_shards_are_a_loss() {
        for (counts, expected) in [
            ([(500, 436), (500, 500)], Some("a")),
            ([(500, 437), (500, 500)], None),
            ([(500, 400), (500, 499)], None),
            ([(900, 800), (100, 100)], None),
            ([(500, 500), (500, 500)], None),
        ] {
            let presences = counts.map(|(expected, found)| Presence { expected, found });
            let shards =
                BTreeMap::from_iter(["a", "b"].map(String::from).into_iter().zip(presences));
            assert_eq!(losing_shard(&shards), expected, "{counts:?}");
        }
    }
}
