//! Pure. The membership that a replica receives and the state that it reports.

use std::collections::BTreeMap;

use capacity::Volumes;
use serde::{Deserialize, Serialize};

use super::leader_change::LeaderChange;

/// The body of `POST /copy`: the current and desired members of a replica group. The replicas
/// themselves elect the leader and decide when to promote or remove a voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    /// A replica ignores a membership with a lower version than its current one.
    pub version: u64,
    /// The Raft address (`host:port`) of each replica, by host name.
    pub addresses: BTreeMap<String, String>,
    /// The hosts whose replicas should be voters, with the preferred leader first. An empty list
    /// leaves the group unchanged.
    #[serde(rename = "wanted")]
    pub desired_voters: Vec<String>,
    /// The handoff address of each known leader, by shard name. With these, a new leader can
    /// resolve a handoff that left a range frozen, without waiting for a coordinator.
    #[serde(default)]
    pub peers: BTreeMap<String, String>,
    /// The exit notices that the hosts of the group have published.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exited_leaders: Vec<ExitedLeader>,
    /// Whether routers are polling the replica's host.
    #[serde(default)]
    pub is_polled_by_routers: bool,
    /// The rate limit for snapshot transfers and handoffs, in bytes per second.
    pub max_bytes_per_second: Option<u64>,
    /// The volumes of the group's current and desired hosts.
    #[serde(default, skip_serializing_if = "Volumes::is_empty")]
    pub volumes: Volumes,
}

/// An exit notice: a host has seen the exit of the process that led a term. Followers of that
/// leader need not wait for its lease to expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitedLeader {
    /// The ID of the replica.
    pub replica_id: u64,
    /// The term that it led.
    pub term: u64,
}

/// The state of a replica, returned in response to a [`Membership`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct ReplicaState {
    /// Changes whenever the state changes.
    pub generation: u64,
    /// The version of the membership in effect.
    #[serde(rename = "roster")]
    pub membership_version: u64,
    /// The replica's ID. A replica that has lost its disk comes back with a new ID.
    #[serde(rename = "copy")]
    pub replica_id: u64,
    /// The ID of the replica's process. Earlier releases do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process_id: Option<u32>,
    /// The replica's current Raft term.
    pub term: u64,
    /// Whether it is serving as the leader. If two replicas claim to be, the higher term wins.
    #[serde(rename = "leads")]
    pub is_leader: bool,
    /// When it lost its leader, in Unix milliseconds. `None` if it has a leader, or has not had one
    /// since it started.
    pub leaderless_since_ms: Option<u64>,
    /// Whether it has the shard's data, as opposed to waiting for its first snapshot.
    pub has_data: bool,
    /// The sorted IDs of the voters; empty during a configuration change.
    pub voters: Vec<u64>,
    /// The replica's current error, if any.
    #[serde(rename = "trouble")]
    pub error: Option<String>,
    /// On a leader, the state of each reachable follower, by host name.
    pub followers: BTreeMap<String, SyncState>,
    /// Whether its fsyncs have been slow in the last minute. Unlike an error, this is no reason to
    /// replace the replica.
    #[serde(default)]
    pub has_slow_disk: bool,
    /// Whether it is the source of a handoff, and so needs the address of another shard's leader.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_handing_off: bool,
    /// On a leader, how it took over. `None` if it found no leader when it started.
    pub leader_change: Option<LeaderChange>,
}

/// The replication state of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum SyncState {
    /// In sync with the leader.
    #[serde(rename = "complete")]
    InSync,
    /// Receiving a snapshot from the leader.
    #[serde(rename = "filling")]
    CatchingUp {
        /// The percentage of the snapshot's bytes received so far.
        percent: u8,
    },
    /// Reachable, but missing writes or not yet a voter.
    #[serde(rename = "behind")]
    Lagging,
    /// Has no data, and no leader to send it a snapshot.
    Empty,
    /// Its records differ from the leader's after applying the same writes.
    #[serde(rename = "different")]
    Diverged,
    /// Not responding to requests.
    #[serde(rename = "away")]
    Unreachable,
}
