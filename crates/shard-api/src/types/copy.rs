//! Pure. What one of several copies of a server is told, and what it says of itself.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// `POST /copy`: which copies a server has, and which it shall have. Who leads, and when a copy
/// begins or ceases to vote, the copies decide among themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// A copy takes no roster with a lower one than it has.
    pub version: u64,
    /// Where each copy listens for the others, `host:port`, by the name of its host.
    pub addresses: BTreeMap<String, String>,
    /// The hosts whose copies shall vote; the first one is preferred as the leader. Without any the
    /// group stays as it is.
    pub wanted: Vec<String>,
    /// Where the leaders of all servers take handoffs, by server. So a range that is frozen at a
    /// failover does not wait for a coordinator.
    #[serde(default)]
    pub peers: BTreeMap<String, String>,
    /// The most bytes a second with which a copy is filled, or a range is moved.
    pub max_bytes_per_second: Option<u64>,
}

/// The answer to a [`Roster`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyState {
    /// Differs after each change.
    pub generation: u64,
    /// The version of the roster that it goes by.
    pub roster: u64,
    /// Its id. One that lost its disk is another copy.
    pub copy: u64,
    /// Grows with each election that it knows of.
    pub term: u64,
    /// Whether it acts as the server. Of two that say so, the one with the higher term does.
    pub leads: bool,
    /// Since when it has known no leader, in milliseconds since 1970, if it has known one since its
    /// start.
    pub leaderless_since_ms: Option<u64>,
    /// Whether it has been filled.
    pub has_data: bool,
    /// The ids of the copies that vote, in order; none while that changes.
    pub voters: Vec<u64>,
    /// What is wrong with it.
    pub trouble: Option<String>,
    /// Where it leads, the other copies that it reaches, by their hosts.
    pub followers: BTreeMap<String, Standing>,
}

/// How far a copy is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "lowercase")]
pub enum Standing {
    /// It keeps up with the leader.
    Complete,
    /// It gets the leader's files.
    Filling {
        /// Of their bytes, those that have arrived.
        percent: u8,
    },
    /// It answers, and lacks writes or does not vote yet.
    Behind,
    /// It has no data, and no leader that would fill it.
    Empty,
    /// It has other records than the leader after the same writes.
    Different,
    /// It does not answer.
    Away,
}
