//! Pure. What `GET /status` answers, read as a stranger would read it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The state of a cluster.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// The servers of the ring, and leavers that still own something.
    pub servers: Vec<Server>,
    /// The change that is going on.
    pub rebalance: Option<Rebalance>,
    /// The latest change that is over.
    pub last_rebalance: Option<Rebalance>,
    /// What keeps the cluster from being as it was asked to be.
    #[serde(default)]
    pub reasons: Vec<String>,
    /// Volumes that are gone with what they owned.
    pub lost: Vec<Lost>,
    /// The share of the ring in which hash tags count.
    pub hash_tags: f64,
    /// What the router that answers says of itself.
    pub router: Router,
}

/// A volume that is gone.
#[derive(Clone, Debug, Deserialize)]
pub struct Lost {
    /// Whose it was.
    pub server: Volume,
    /// The share of the ring that it owned.
    pub share: f64,
}

/// A server on one volume.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Volume {
    /// The server's name.
    pub name: String,
    /// Which volume under that name.
    pub incarnation: String,
}

/// A router.
#[derive(Clone, Debug, Deserialize)]
pub struct Router {
    /// How long writes waited because their range changed its server.
    pub write_pause: WritePause,
}

/// Figures of a router's life, in milliseconds.
#[derive(Clone, Copy, Debug, Deserialize)]
pub struct WritePause {
    /// How many writes waited.
    pub count: u64,
    /// The median.
    pub p50_ms: f64,
    /// 99 of 100 were shorter.
    pub p99_ms: f64,
    /// The longest.
    pub max_ms: f64,
}

/// One server.
#[derive(Clone, Debug, Deserialize)]
pub struct Server {
    /// Its name.
    pub name: String,
    /// Where it speaks RESP, `host:port`.
    pub address: Option<String>,
    /// `member`, `joining`, `leaving` or `retired`.
    pub role: String,
    /// Whether it serves.
    pub ready: bool,
    /// Where it has several.
    #[serde(default)]
    pub copies: Option<Copies>,
}

/// The copies of a server.
#[derive(Clone, Debug, Deserialize)]
pub struct Copies {
    /// How many have everything.
    pub complete: u16,
    /// The host of the one that acts as the server.
    pub leader: Option<String>,
    /// How each stands, by its host.
    pub hosts: BTreeMap<String, serde_json::Value>,
    /// Whether they are as they shall be.
    pub settled: bool,
}

/// A change of the ring that is going on.
#[derive(Clone, Debug, Deserialize)]
pub struct Rebalance {
    /// What moves.
    pub handoffs: Vec<Handoff>,
}

/// One server gives ranges to another.
#[derive(Clone, Debug, Deserialize)]
pub struct Handoff {
    /// Its name.
    pub id: String,
    /// Who gives.
    pub source: String,
    /// Who receives.
    pub target: String,
    /// How far it is.
    pub state: String,
    /// Keys that have arrived.
    pub keys_moved: u64,
    /// Keys that there are to move.
    pub keys_total: u64,
}

impl Status {
    /// Whether nothing moves and every server of `count` serves, with all its copies.
    #[must_use]
    pub fn is_settled(&self, count: usize) -> bool {
        self.rebalance.is_none()
            && self.servers.len() == count
            && self
                .servers
                .iter()
                .all(|server| server.ready && server.copies.as_ref().is_none_or(|it| it.settled))
    }

    /// The names of the servers, in order.
    #[must_use]
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.servers.iter().map(|one| one.name.clone()).collect();
        names.sort();
        names
    }

    /// A handoff whose data is on the way: some of it has arrived, and much is still to come.
    #[must_use]
    pub fn handoff_half_way(&self) -> Option<&Handoff> {
        self.rebalance.as_ref()?.handoffs.iter().find(|handoff| {
            handoff.keys_moved > 0 && handoff.keys_moved * 10 < handoff.keys_total * 9
        })
    }
}
