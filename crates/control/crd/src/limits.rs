//! Pure. The part of the spec that keeps one application from crowding out the others.
#![allow(unreachable_pub, reason = "KubeSchema copies each type into a function")]

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::sizes;

/// Limits for single applications.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, KubeSchema)]
#[serde(rename_all = "camelCase")]
pub struct Limits {
    /// Maximum number of connections to each router, for each user who is neither an admin nor
    /// listed in `users`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000_000))]
    pub max_user_clients: Option<i64>,
    /// The users who have a limit of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["user"]))]
    pub users: Vec<UserLimit>,
    /// The databases whose size is limited. At its limit, a database evicts keys if it has a policy
    /// in `eviction`, and otherwise refuses to grow.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[schemars(extend("x-kubernetes-list-type" = "map"))]
    #[schemars(extend("x-kubernetes-list-map-keys" = ["database"]))]
    #[x_kube(validation = sizes::databases_in_range(0..8))]
    #[x_kube(validation = sizes::databases_in_range(8..16))]
    pub databases: Vec<DatabaseLimit>,
}

/// The limit of one user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserLimit {
    /// The name of the user, which must not contain a comma.
    #[schemars(length(max = 128))]
    #[schemars(extend("pattern" = "^[^,: ]+$"))]
    pub user: String,
    /// Maximum number of the user's connections to each router, or 0 for no limit.
    #[schemars(range(min = 0, max = 1_000_000))]
    pub max_clients: i64,
}

/// The limit of one database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DatabaseLimit {
    /// The number of the database.
    #[schemars(range(min = 0, max = 15))]
    pub database: i32,
    /// Maximum size of its keys and values in the whole cluster, without replicas, such as `10Gi`.
    #[serde(deserialize_with = "sizes::read")]
    #[schemars(schema_with = "sizes::of_database")]
    pub max_bytes: i64,
}
