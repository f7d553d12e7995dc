//! Pure. The status of one shard, and the sum of the shards' counts.

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use shard_api::{EvictionUsage, Usage};

use super::{ReplicationStatus, ShardRole, Status};

/// The most uncompressed bytes that a shard scans for a status or a preview. That takes a
/// few seconds on a cloud disk.
const MAX_SCANNED_BYTES: u64 = 256 << 20;

/// Whether a shard is too large to be scanned for a status or a preview.
pub(crate) fn is_large(usage: Option<Usage>) -> bool {
    let storage = usage.and_then(|usage| usage.storage);
    storage.is_some_and(|it| it.scanned_bytes > MAX_SCANNED_BYTES)
}

/// The status of one shard.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ShardStatus {
    /// The shard's name.
    pub name: String,
    /// The incarnation of its volume, if known.
    pub incarnation: Option<String>,
    /// Its RESP address as `host:port`, if known.
    pub address: Option<String>,
    /// Whether it is reachable and serving its ranges.
    pub ready: bool,
    /// Its role in the ring.
    pub role: ShardRole,
    /// The keys that it owned at the last count. `None` if unknown.
    #[serde(flatten, serialize_with = "serialize_count", deserialize_with = "deserialize_count")]
    pub count: Option<KeyCount>,
    /// Its recent rate of client commands, if known. Filled in by the router.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands_per_second: Option<u64>,
    /// The fraction of the ring that it currently owns, in `0.0..=1.0`.
    #[serde(rename = "arc_share")]
    pub ring_share: f64,
    /// The disk and memory usage of its leader's host, if known.
    #[serde(default)]
    pub usage: Option<Usage>,
    /// The state of its eviction, if any database has a policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eviction: Option<EvictionUsage>,
    /// Its current error, if any.
    pub error: Option<String>,
    /// The status of its replicas, if it is replicated.
    #[serde(rename = "copies", default, skip_serializing_if = "Option::is_none")]
    pub replication: Option<ReplicationStatus>,
    /// Whether a backup or export is reading from it. Only the coordinator's process knows this.
    #[serde(skip)]
    pub has_open_snapshot: bool,
}

impl ShardStatus {
    /// Whether it is serving, with all desired replicas in sync.
    #[must_use]
    pub fn is_healthy(&self) -> bool {
        self.ready && self.replication.as_ref().is_none_or(|group| group.in_sync >= group.desired)
    }

    /// Whether it is too large to be scanned, so that its keys and bytes are estimates.
    #[must_use]
    pub fn is_large(&self) -> bool {
        is_large(self.usage)
    }

    /// Its share of the ring, unless it is down and has not said what it owns.
    #[must_use]
    pub fn known_ring_share(&self) -> Option<f64> {
        Some(self.ring_share).filter(|share| self.ready || *share > 0.0)
    }
}

/// A number of keys, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// The number of keys.
    pub keys: u64,
    /// The bytes of those keys and their values.
    pub bytes: u64,
}

/// The sum of the shards' counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Total {
    /// No shard has been counted.
    Unknown,
    /// Some shards are missing from the sum.
    AtLeast(KeyCount),
    /// Every shard has been counted.
    Complete(KeyCount),
}

impl Status {
    /// The keys and bytes of the cluster.
    #[must_use]
    pub fn total(&self) -> Total {
        let sum =
            self.shards.iter().filter_map(|shard| shard.count).reduce(|sum, count| KeyCount {
                keys: sum.keys.saturating_add(count.keys),
                bytes: sum.bytes.saturating_add(count.bytes),
            });
        let is_complete = self.shards.iter().all(|shard| shard.count.is_some());
        sum.map_or(Total::Unknown, if is_complete { Total::Complete } else { Total::AtLeast })
    }
}

/// A count in JSON. Release 0.5.0 cannot parse `null` here, so an unknown one is zero, with a mark.
#[derive(Serialize, Deserialize)]
struct CountFields {
    keys: u64,
    bytes: u64,
    /// Release 0.5.0 leaves it out.
    counted: Option<bool>,
}

#[allow(clippy::ref_option, reason = "serde passes a reference to the field")]
fn serialize_count<S: Serializer>(count: &Option<KeyCount>, to: S) -> Result<S::Ok, S::Error> {
    let KeyCount { keys, bytes } = count.unwrap_or_default();
    CountFields { keys, bytes, counted: Some(count.is_some()) }.serialize(to)
}

fn deserialize_count<'de, D: Deserializer<'de>>(from: D) -> Result<Option<KeyCount>, D::Error> {
    let CountFields { keys, bytes, counted } = CountFields::deserialize(from)?;
    Ok(counted.unwrap_or(true).then_some(KeyCount { keys, bytes }))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNT: KeyCount = KeyCount { keys: 2, bytes: 30 };

    #[test]
    fn an_unknown_count_is_marked_in_json_that_the_previous_release_can_parse() {
        for (count, keys) in [(None, 0), (Some(COUNT), 2)] {
            let shard = ShardStatus { count, ..ShardStatus::default() };
            let mut json = serde_json::to_value(&shard).unwrap();
            assert!(json["keys"] == keys && json["counted"] == count.is_some(), "{json}");
            assert_eq!(ShardStatus::deserialize(&json).unwrap(), shard);
            json.as_object_mut().unwrap().remove("counted");
            assert!(ShardStatus::deserialize(&json).unwrap().count.is_some());
        }
    }

    #[test]
    fn a_total_says_whether_it_covers_every_shard() {
        let total = |counts: &[Option<KeyCount>]| {
            let shards = counts.iter().map(|&count| ShardStatus { count, ..Default::default() });
            Status { shards: shards.collect(), ..Status::default() }.total()
        };
        assert_eq!([total(&[]), total(&[None])], [Total::Unknown; 2]);
        assert_eq!(total(&[Some(COUNT), None]), Total::AtLeast(COUNT));
        assert_eq!(total(&[Some(COUNT); 2]), Total::Complete(KeyCount { keys: 4, bytes: 60 }));
    }
}
