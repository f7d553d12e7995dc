//! Pure. Request bodies and status queries for the cluster's HTTP API. The response types are in
//! the `rebalance` crate.

use rebalance::{ClusterState, ShardRole, Status};
use router::WritePause;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::humanize;

/// The body of `POST /add-server` and `POST /remove-server`. An empty body adds one shard, or
/// removes the newest.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ShardSelector {
    /// The name of the shard. Mutually exclusive with `count`.
    pub(crate) name: Option<String>,
    /// The number of shards to add or remove.
    pub(crate) count: Option<u16>,
}

/// The body of `POST /scale`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ScaleRequest {
    /// The desired number of shards. The newest shards are removed first.
    #[serde(rename = "servers")]
    pub(crate) shards: u16,
}

/// The body of `POST /copies`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplicationRequest {
    #[serde(rename = "copies")]
    pub(crate) replication_factor: u16,
}

/// The body of `POST /accept-lost-copies`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcceptLostReplicasRequest {
    /// The name of the shard.
    pub(crate) name: String,
    /// The host of the shard's surviving replica.
    pub(crate) host: String,
}

/// The fields that a router adds to the coordinator's status.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct RouterStatus {
    /// How long handoffs have delayed writes at this router.
    pub(crate) write_pause: WritePause,
}

/// The response to `GET /status`, from a coordinator or through a router.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StatusResponse {
    /// The unmodified response body.
    pub(crate) json: Value,
    /// The coordinator's status.
    pub(crate) status: Status,
    /// The router's additions, if the request went through a router.
    pub(crate) router: Option<RouterStatus>,
}

impl TryFrom<Value> for StatusResponse {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<Self, Self::Error> {
        let status = Status::deserialize(&json)?;
        let router = json.get("router").map(RouterStatus::deserialize).transpose()?;
        Ok(Self { json, status, router })
    }
}

/// Whether the cluster has converged to its desired state.
pub(crate) fn is_converged(status: &Status) -> bool {
    status.state == ClusterState::Converged && has_desired_shards(status)
}

/// Whether the cluster has its desired shards. A hash tag migration may still be in progress.
pub(crate) fn is_settled(status: &Status) -> bool {
    let is_migrating_hash_tags = status.hash_tags > 0.0 && status.hash_tags < 1.0;
    is_converged(status) || is_migrating_hash_tags && has_desired_shards(status)
}

fn has_desired_shards(status: &Status) -> bool {
    status.rebalance.is_none() && status.shards.iter().all(|shard| shard.role == ShardRole::Member)
}

/// Describes a change in shard count, as in `from 2 to 3 shards, add kv-2`. `names` pairs each verb
/// with the shards that it applies to.
pub(crate) fn change_text(from: usize, to: usize, names: [(&str, &Vec<String>); 2]) -> String {
    let mut text = format!("from {from} to {}", humanize::plural(to as u64, "shard"));
    for (verb, names) in names.into_iter().filter(|(_, names)| !names.is_empty()) {
        text.push_str(&format!(", {verb} {}", names.join(", ")));
    }
    text + "\n"
}

/// Serializes a document as indented JSON.
pub(crate) fn to_json(document: &impl Serialize) -> String {
    serde_json::to_string_pretty(document).unwrap_or_default()
}

/// The name of a state or role as it appears in JSON.
pub(crate) fn name_of(state: &impl Serialize) -> String {
    to_json(state).trim_matches('"').to_owned()
}
