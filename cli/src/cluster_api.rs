//! Pure. What is sent to a cluster over HTTP; what it answers is in the `rebalance` crate.

use rebalance::{ClusterState, ServerRole, Status};
use router::WritePause;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::figures;

/// `POST /add-server` and `POST /remove-server`; an empty body means one server, the newest where
/// one is removed.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WhichServers {
    /// What it is called; not together with a count.
    pub(crate) name: Option<String>,
    /// How many.
    pub(crate) count: Option<u16>,
}

/// `POST /scale`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scale {
    /// How many servers the ring shall have. The newest leave.
    pub(crate) servers: u16,
}

/// `POST /copies`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct CopiesOfEach {
    /// How many copies each server shall have.
    pub(crate) copies: u16,
}

/// `POST /accept-lost-copies`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GoOnWith {
    /// The server.
    pub(crate) name: String,
    /// That of its last copy.
    pub(crate) host: String,
}

/// What a router adds to its coordinator's status.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
pub(crate) struct RouterStatus {
    /// How long writes waited there for their range to change its server.
    pub(crate) write_pause: WritePause,
}

/// `GET /status`, of a coordinator or through a router.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WholeStatus {
    /// As it came.
    pub(crate) json: Value,
    /// What the coordinator says.
    pub(crate) status: Status,
    /// What the router adds.
    pub(crate) router: Option<RouterStatus>,
}

impl TryFrom<Value> for WholeStatus {
    type Error = serde_json::Error;

    fn try_from(json: Value) -> Result<Self, Self::Error> {
        let status = Status::deserialize(&json)?;
        let router = json.get("router").map(RouterStatus::deserialize).transpose()?;
        Ok(Self { json, status, router })
    }
}

/// Whether everything is as it was last asked to be.
pub(crate) fn is_at_rest(status: &Status) -> bool {
    status.state == ClusterState::Converged && has_its_servers(status)
}

/// Whether its servers are as they were last asked to be. Keys may still move to their hash tags.
pub(crate) fn is_settled(status: &Status) -> bool {
    let gets_hash_tags = status.hash_tags > 0.0 && status.hash_tags < 1.0;
    is_at_rest(status) || gets_hash_tags && has_its_servers(status)
}

fn has_its_servers(status: &Status) -> bool {
    status.rebalance.is_none()
        && status.servers.iter().all(|server| server.role == ServerRole::Member)
}

/// From how many servers to how many, and which ones, each group after its verb.
pub(crate) fn change_text(from: usize, to: usize, names: [(&str, &Vec<String>); 2]) -> String {
    let mut text = format!("from {from} to {}", figures::of(to as u64, "server"));
    for (verb, names) in names.into_iter().filter(|(_, names)| !names.is_empty()) {
        text.push_str(&format!(", {verb} {}", names.join(", ")));
    }
    text + "\n"
}

/// A document as indented JSON.
pub(crate) fn to_json(document: &impl Serialize) -> String {
    serde_json::to_string_pretty(document).unwrap_or_default()
}

/// What a state or role is called in JSON.
pub(crate) fn name_of(state: &impl Serialize) -> String {
    to_json(state).trim_matches('"').to_owned()
}
