//! Pure. The response of `GET /status`, declared independently of the product's own types.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The status of a cluster.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// The ring's members, and leaving shards that still own ranges.
    #[serde(rename = "servers")]
    pub shards: Vec<ShardStatus>,
    /// The rebalance in progress.
    pub rebalance: Option<Rebalance>,
    /// The most recently finished rebalance.
    pub last_rebalance: Option<Rebalance>,
    /// Why the cluster is not in its desired state.
    #[serde(default)]
    pub reasons: Vec<String>,
    /// Volumes that were lost with their data.
    pub lost: Vec<LostVolume>,
    /// The fraction of the ring on which hash tags are enabled.
    pub hash_tags: f64,
    /// The colocated databases. Older releases omit the field.
    #[serde(default)]
    pub colocated_databases: Vec<ColocatedDatabase>,
    /// Why databases are not placed as requested.
    #[serde(default)]
    pub colocation_refusals: Vec<String>,
    /// The cluster version. Older releases omit the field.
    #[serde(default)]
    pub version: serde_json::Value,
    /// Statistics of the router that served the request.
    pub router: Router,
}

/// A colocated database.
#[derive(Clone, Debug, Deserialize)]
pub struct ColocatedDatabase {
    /// The database number.
    pub database: u8,
    /// The shard that holds its keys, if that is reachable.
    pub shard: Option<String>,
}

/// A lost volume.
#[derive(Clone, Debug, Deserialize)]
pub struct LostVolume {
    /// The shard and incarnation that were lost.
    #[serde(rename = "server")]
    pub shard: Volume,
    /// The fraction of the ring that the shard owned.
    pub share: f64,
}

/// One incarnation of a shard.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Volume {
    /// The shard's name.
    pub name: String,
    /// Distinguishes volumes that have had the same shard name.
    pub incarnation: String,
}

/// A router's statistics.
#[derive(Clone, Debug, Deserialize)]
pub struct Router {
    /// How long writes waited while their range was handed off.
    pub write_pause: WritePause,
}

/// Write pauses since the router started, in milliseconds.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct WritePause {
    /// How many writes waited.
    pub count: u64,
    /// The median.
    pub p50_ms: f64,
    /// The 99th percentile.
    pub p99_ms: f64,
    /// The maximum.
    pub max_ms: f64,
}

/// The status of a shard.
#[derive(Clone, Debug, Deserialize)]
pub struct ShardStatus {
    /// The shard's name.
    pub name: String,
    /// The RESP address, as `host:port`.
    pub address: Option<String>,
    /// `member`, `joining`, `leaving` or `retired`.
    pub role: String,
    /// Whether the shard is serving requests.
    pub ready: bool,
    /// The replication status, or `None` for an unreplicated shard.
    #[serde(rename = "copies", default)]
    pub replication: Option<ReplicationStatus>,
}

/// The status of a shard's replica group.
#[derive(Clone, Debug, Deserialize)]
pub struct ReplicationStatus {
    /// The number of replicas that are in sync.
    #[serde(rename = "complete")]
    pub in_sync: u16,
    /// The leader's host.
    pub leader: Option<String>,
    /// The state of each replica, by host.
    pub hosts: BTreeMap<String, serde_json::Value>,
    /// Whether the group is in its desired state.
    pub settled: bool,
}

/// A rebalance that is in progress or finished.
#[derive(Clone, Debug, Deserialize)]
pub struct Rebalance {
    /// The handoffs of the rebalance.
    pub handoffs: Vec<Handoff>,
}

/// A transfer of ranges from one shard to another.
#[derive(Clone, Debug, Deserialize)]
pub struct Handoff {
    /// The handoff's ID.
    pub id: String,
    /// The shard that sends the ranges.
    pub source: String,
    /// The shard that receives the ranges.
    pub target: String,
    /// The handoff's phase.
    pub state: String,
    /// The number of keys that have arrived.
    pub keys_moved: u64,
    /// The total number of keys to move.
    pub keys_total: u64,
}

impl Status {
    /// Whether there is no rebalance and exactly `count` shards, all ready with settled replicas.
    #[must_use]
    pub fn is_settled(&self, count: usize) -> bool {
        self.rebalance.is_none()
            && self.shards.len() == count
            && self
                .shards
                .iter()
                .all(|shard| shard.ready && shard.replication.as_ref().is_none_or(|it| it.settled))
    }

    /// The sorted names of the shards.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.shards.iter().map(|one| one.name.clone()).collect();
        names.sort();
        names
    }

    /// Returns a handoff that has moved some of its keys, but less than 90%.
    #[must_use]
    pub fn handoff_in_progress(&self) -> Option<&Handoff> {
        self.rebalance.as_ref()?.handoffs.iter().find(|handoff| {
            handoff.keys_moved > 0 && handoff.keys_moved * 10 < handoff.keys_total * 9
        })
    }
}
