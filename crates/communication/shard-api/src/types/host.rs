//! Pure. The state that a host reports and the commands that it accepts. A host runs the replicas
//! on one volume; on Kubernetes, each storage pod is a host.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use capacity::Volume;
use handoff::{ClusterId, Incarnation};
use serde::{Deserialize, Serialize};

use super::replica::{ExitedLeader, ReplicaState};
use crate::delta::Polled;

/// The response to `GET /host`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostState {
    /// Changes whenever the state changes.
    pub generation: u64,
    /// The cluster that the host's volume belongs to.
    pub cluster: ClusterId,
    /// The host's name, which is also the name of its own shard.
    pub name: String,
    /// The replicas on its volume, by shard name.
    #[serde(rename = "copies")]
    pub replicas: BTreeMap<String, HostedReplica>,
    /// The space on its volume, in replicated mode. A change does not start a new generation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub volume: Option<Volume>,
}

impl Polled for HostState {
    const VOLATILE: &[&str] = &["volume"];
}

/// One replica on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedReplica {
    /// The shard's incarnation, as listed in the ring document.
    pub incarnation: Incarnation,
    /// The replica group's ID; a newer group of the same shard has a higher ID. `None` for an
    /// unreplicated shard, which is then the only shard on this host.
    pub group: Option<u64>,
    /// The ports it listens on. All are 0 until `ringkv local` has allocated them.
    pub ports: ReplicaPorts,
    /// The membership from the latest [`HostOperation::Configure`] since the host started.
    #[serde(rename = "wish")]
    pub desired: DesiredMembership,
    /// The replica's reported state; `None` if it is unreplicated or unreachable.
    pub state: Option<ReplicaState>,
    /// The latest of the replica's processes that has led a term and exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exited_leader: Option<ExitedLeader>,
}

/// The ports of a replica. Only a leader listens on `resp` and `peer`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaPorts {
    /// For RESP connections from routers.
    pub resp: u16,
    /// For the admin API.
    pub http: u16,
    /// For handoffs.
    pub peer: u16,
    /// For Raft traffic; 0 for an unreplicated shard.
    #[serde(rename = "copy")]
    pub raft: u16,
}

/// The body of `POST /replica-ports`, with which a host gets a replica's ports from `ringkv local`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRequest {
    /// The host that runs the replica.
    pub host: String,
    /// The shard that the replica belongs to.
    pub shard: String,
}

/// The address of each host's HTTP port, by host name.
pub type HostAddresses = BTreeMap<String, SocketAddr>;

/// The part of a [`crate::Membership`] that a host cannot discover by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are documented on the membership type")]
pub struct DesiredMembership {
    pub version: u64,
    #[serde(rename = "wanted")]
    pub voters: Vec<String>,
    pub max_bytes_per_second: Option<u64>,
}

/// The body of `POST /host`: a command for one replica. Its effect is durable before the response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCommand {
    /// The name of the intended host, which guards against reused pod addresses.
    pub host: String,
    /// The name of the shard that the replica belongs to.
    #[serde(rename = "server")]
    pub shard: String,
    /// The [`HostedReplica::identity`] that the sender observed on this host. The host rejects the
    /// command if the replica has changed since.
    #[serde(rename = "seen")]
    pub expected: Option<(Incarnation, Option<u64>)>,
    /// The operation to perform.
    #[serde(rename = "task")]
    pub operation: HostOperation,
}

/// The operation that a [`HostCommand`] requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostOperation {
    /// Make the replica the sole member of a new group with this ID. If the host has no replica,
    /// this creates a new shard.
    #[serde(rename = "found")]
    Bootstrap(u64),
    /// Start an empty replica of the shard with this incarnation, in the group with this ID.
    Join(Incarnation, u64),
    /// Pass this membership on to the replica.
    #[serde(rename = "wish")]
    Configure(DesiredMembership),
    /// Stop and delete the replica. An unreplicated shard that owns keys is set aside instead.
    Discard,
    /// Run the host's own shard unreplicated.
    Dissolve,
}

impl ReplicaPorts {
    /// All four ports, in the order of the fields.
    #[must_use]
    pub const fn all(self) -> [u16; 4] {
        [self.resp, self.http, self.peer, self.raft]
    }
}

impl HostedReplica {
    /// Returns the incarnation and group ID, which are equal for all replicas that share a log.
    #[must_use]
    pub const fn identity(&self) -> (Incarnation, Option<u64>) {
        (self.incarnation, self.group)
    }

    /// Returns the group ID and term, which order leaders from oldest to newest. Returns `None` if
    /// the replica is unreplicated or unreachable.
    #[must_use]
    pub fn group_and_term(&self) -> Option<(u64, u64)> {
        Some((self.group?, self.state.as_ref()?.term))
    }

    /// Whether the replica claims to lead its shard. Always true for an unreplicated shard.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.group.is_none() || self.state.as_ref().is_some_and(|state| state.is_leader)
    }
}
