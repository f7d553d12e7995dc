//! Pure. The part of the spec that lets databases evict keys.
#![allow(unreachable_pub, reason = "KubeSchema copies each type into a function")]

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{rules, sizes};

/// Which databases evict keys, and at what size.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Eviction {
    /// The databases that evict. All others keep their keys.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(validation = rules::EVICTING_DATABASES_UNIQUE)]
    pub databases: Vec<EvictingDatabase>,
    /// The size of each shard's data, in all databases, that eviction keeps it below, such as
    /// `10Gi`. Defaults to about half of the space that the shard can use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "sizes::read_optional")]
    #[schemars(schema_with = "sizes::optional::<{ 1 << 20 }, { 1 << 50 }>")]
    pub max_bytes: Option<i64>,
}

/// A database and its eviction policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EvictingDatabase {
    /// The number of the database.
    #[schemars(range(min = 0, max = 15))]
    pub database: i32,
    /// Which keys are evicted first, as with `maxmemory-policy` in Redis.
    pub policy: EvictionPolicy,
}

/// An eviction policy of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EvictionPolicy {
    /// No key is evicted.
    Noeviction,
    /// The least recently used keys.
    AllkeysLru,
    /// The least frequently used keys.
    AllkeysLfu,
    /// Random keys.
    AllkeysRandom,
    /// The least recently used keys that have a TTL.
    VolatileLru,
    /// The least frequently used keys that have a TTL.
    VolatileLfu,
    /// Random keys that have a TTL.
    VolatileRandom,
    /// The keys that expire first.
    VolatileTtl,
}
