//! Pure. Request bodies and status queries for the cluster's HTTP API. The response types are in
//! the `rebalance` crate.

use rebalance::{ClusterState, ShardRole, Status};
use router::{TransactionStatus, WritePause};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shard_api::health::Problem;

/// The body of `POST /add-shard` and `POST /remove-shard`. An empty body adds one shard, or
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
    pub(crate) shards: u16,
    /// Whether to scale in even if that leaves a volume almost full.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) force: bool,
}

/// The response to `POST /balance`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct BalanceResponse {
    /// The ID that the status shows as `balance.completed_request` once the tokens are chosen.
    pub(crate) request: String,
}

/// The body of `POST /replication-factor`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ReplicationRequest {
    pub(crate) replication_factor: u16,
}

/// The body of `POST /accept-lost-replicas`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AcceptLostReplicasRequest {
    /// The name of the shard.
    pub(crate) name: String,
    /// The host of the shard's surviving replica.
    pub(crate) host: String,
}

/// The fields that a router adds to the coordinator's status.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub(crate) struct RouterStatus {
    /// How long handoffs have delayed writes at this router.
    pub(crate) write_pause: WritePause,
    pub(crate) transactions: TransactionStatus,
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
    /// `None` from a coordinator.
    pub(crate) problems: Option<Vec<Problem>>,
    /// The load of the users that the caller may see.
    pub(crate) users: router::UserList,
}

impl TryFrom<Value> for StatusResponse {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<Self, Self::Error> {
        let status = Status::deserialize(&json)?;
        let router = json.get("router").map(RouterStatus::deserialize).transpose()?;
        let problems = json.get("problems").map(Vec::deserialize).transpose()?;
        let users = router::UserList::deserialize(&json)?;
        Ok(Self { json, status, router, problems, users })
    }
}

/// Whether the cluster has converged to its desired state.
pub(crate) fn is_converged(status: &Status) -> bool {
    status.state == ClusterState::Converged
        && status.rebalance.is_none()
        && status.shards.iter().all(|shard| shard.role == ShardRole::Member)
}

/// Serializes a document as indented JSON.
pub(crate) fn to_json(document: &impl Serialize) -> String {
    serde_json::to_string_pretty(document).unwrap_or_default()
}

/// The name of a state or role as it appears in JSON.
pub(crate) fn name_of(state: &impl Serialize) -> String {
    to_json(state).trim_matches('"').to_owned()
}
