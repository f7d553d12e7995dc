//! Pure. What a host of copies says of itself, and what it can be asked to do. On Kubernetes each
//! server pod is a host.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use handoff::{ClusterId, Incarnation};
use serde::{Deserialize, Serialize};

use super::copy::CopyState;

/// `GET /host`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostState {
    /// Differs after each change.
    pub generation: u64,
    /// The cluster whose volume it has.
    pub cluster: ClusterId,
    /// Its name, which is that of its own server.
    pub name: String,
    /// What its volume holds, by server.
    pub copies: BTreeMap<String, HostedCopy>,
}

/// One copy on a host.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostedCopy {
    /// That of its server, as the ring document lists it.
    pub incarnation: Incarnation,
    /// A later group of a server has a higher id. `None`: it is its server's only copy, and the
    /// only one on this host.
    pub group: Option<u64>,
    /// Where it listens. All are 0 until `ringkv local` has allocated them.
    pub ports: CopyPorts,
    /// What it was last asked for, since the start of its host.
    pub wish: CopyWish,
    /// What a member of a group says; `None` while it does not answer.
    pub state: Option<CopyState>,
}

/// The ports of a copy. Only a leader listens on `resp` and `peer`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPorts {
    /// For routers.
    pub resp: u16,
    /// For administration.
    pub http: u16,
    /// For handoffs.
    pub peer: u16,
    /// For the other copies; 0 without any.
    pub copy: u16,
}

/// `POST /replica-ports` of `ringkv local`: a host requests the ports for one of its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortRequest {
    /// The host that runs the replica.
    pub host: String,
    /// The shard that the replica belongs to.
    pub shard: String,
}

/// The address of each host's HTTP port, by host name.
pub type HostAddresses = BTreeMap<String, SocketAddr>;

/// The part of a [`crate::Roster`] that a host cannot find out by itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "as in the roster")]
pub struct CopyWish {
    pub version: u64,
    pub wanted: Vec<String>,
    pub max_bytes_per_second: Option<u64>,
}

/// `POST /host`: one thing to do with one copy. It is durable when it is answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostOrder {
    /// Who is meant: the addresses of pods are used again.
    pub host: String,
    /// Whose copy.
    pub server: String,
    /// The [`HostedCopy::identity`] of the copy that the host was seen to have. It refuses where it
    /// has another one by now.
    pub seen: Option<(Incarnation, Option<u64>)>,
    /// What to do.
    pub task: HostTask,
}

/// See [`HostOrder`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HostTask {
    /// Make it the only member of a new group with this id. Without a copy that is a new server.
    Found(u64),
    /// Start an empty copy of the server with this incarnation, in this group.
    Join(Incarnation, u64),
    /// Pass this on to it.
    Wish(CopyWish),
    /// End and delete it. An only copy that owns keys is set aside instead.
    Discard,
    /// Run the host's own server without a group.
    Dissolve,
}

impl CopyPorts {
    /// All four ports, in the order of the fields.
    #[must_use]
    pub const fn all(self) -> [u16; 4] {
        [self.resp, self.http, self.peer, self.copy]
    }
}

impl HostedCopy {
    /// What all copies with one common log share.
    #[must_use]
    pub const fn identity(&self) -> (Incarnation, Option<u64>) {
        (self.incarnation, self.group)
    }

    /// Its group and term: of two leaders, that with the greater ones is the later. `None` for an
    /// only copy, and for one that does not answer.
    #[must_use]
    pub fn reign(&self) -> Option<(u64, u64)> {
        Some((self.group?, self.state.as_ref()?.term))
    }

    /// Whether it says that it acts as its server.
    #[must_use]
    pub fn acts(&self) -> bool {
        self.group.is_none() || self.state.as_ref().is_some_and(|state| state.leads)
    }
}
