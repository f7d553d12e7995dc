//! Pure. The membership that a replica receives and the state that it reports.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The body of `POST /copy`: the current and desired members of a replica group. The replicas
/// themselves elect the leader and decide when to promote or remove a voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// A replica ignores a membership with a lower version than its current one.
    pub version: u64,
    /// The Raft address (`host:port`) of each replica, by host name.
    pub addresses: BTreeMap<String, String>,
    /// The hosts whose replicas should be voters, with the preferred leader first. An empty list
    /// leaves the group unchanged.
    pub wanted: Vec<String>,
    /// The handoff address of each shard's leader, by shard name. With these, a range that is
    /// frozen during a failover does not have to wait for a coordinator.
    #[serde(default)]
    pub peers: BTreeMap<String, String>,
    /// The rate limit for snapshot transfers and handoffs, in bytes per second.
    pub max_bytes_per_second: Option<u64>,
}

/// The state of a replica, returned in response to a [`Roster`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyState {
    /// Changes whenever the state changes.
    pub generation: u64,
    /// The version of the membership in effect.
    pub roster: u64,
    /// The replica's ID. A replica that has lost its disk comes back with a new ID.
    pub copy: u64,
    /// The replica's current Raft term.
    pub term: u64,
    /// Whether it is serving as the leader. If two replicas claim to be, the higher term wins.
    pub leads: bool,
    /// When it lost its leader, in Unix milliseconds. `None` if it has a leader, or has not had one
    /// since it started.
    pub leaderless_since_ms: Option<u64>,
    /// Whether it has the shard's data, as opposed to waiting for its first snapshot.
    pub has_data: bool,
    /// The sorted IDs of the voters; empty during a configuration change.
    pub voters: Vec<u64>,
    /// The replica's current error, if any.
    pub trouble: Option<String>,
    /// On a leader, the state of each reachable follower, by host name.
    pub followers: BTreeMap<String, Standing>,
}

/// The replication state of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum Standing {
    /// In sync with the leader.
    Complete,
    /// Receiving a snapshot from the leader.
    Filling {
        /// The percentage of the snapshot's bytes received so far.
        percent: u8,
    },
    /// Reachable, but missing writes or not yet a voter.
    Behind,
    /// Has no data, and no leader to send it a snapshot.
    Empty,
    /// Its records differ from the leader's after applying the same writes.
    Different,
    /// Unreachable.
    Away,
}
