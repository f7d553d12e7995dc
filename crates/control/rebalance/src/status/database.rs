//! Pure. The status of one database.

use serde::{Deserialize, Serialize};

/// A database's settings, and its figures summed over all shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseStatus {
    /// The database number.
    pub database: u8,
    /// The number of keys at the last background count.
    pub keys: u64,
    /// The number of those that have a TTL.
    pub expiring_keys: u64,
    /// The uncompressed size of one copy of the keys and values, in bytes.
    pub bytes: u64,
    /// The recent rate of commands on its keys, from all routers.
    pub commands_per_second: u64,
    /// The keys evicted by the shards' current processes, and by earlier ones that the router saw.
    pub evicted_keys: u64,
    /// The recent rate of evictions.
    pub evictions_per_second: u64,
    /// The name of its policy, such as `allkeys-lru` or `noeviction`.
    pub eviction_policy: String,
    /// Whether all of its keys are on one shard.
    pub colocated: bool,
    /// That shard, unless it is unreachable.
    pub shard: Option<String>,
}

/// A colocated database and its location.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ColocatedDatabase {
    /// The database number.
    pub database: u8,
    /// The shard that holds all of its keys; `None` while that shard is unreachable.
    pub shard: Option<String>,
}

/// A database that evicts keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvictionPolicy {
    /// The database number.
    pub database: u8,
    /// The name of its policy, such as `allkeys-lru`.
    pub policy: String,
}
