//! Pure. What a plan consists of.

use handoff::{Epoch, HandoffId, Server, Terms};
use ring::{RangeSet, RingDocument};
use shard_api::{Change, HandoffStatus, Role};

use crate::status::{ClusterState, Lost};

/// What to do next.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// What to ask of nodes, in any order or all at once.
    pub actions: Vec<Action>,
    /// A ring document to commit next.
    pub commit: Option<RingDocument>,
    /// A ring document to commit once all keys that are on their way to the slots of their hash
    /// tags have been moved there.
    pub after_tags: Option<RingDocument>,
    /// Where the cluster stands.
    pub state: ClusterState,
    /// The highest term that a node has seen; above the coordinator's where that is superseded.
    pub seen_term: u64,
    /// What is waited for or cannot go on.
    pub reasons: Vec<String>,
    /// Volumes that are gone.
    pub lost: Vec<Lost>,
    /// What has to move and has no handoff yet.
    pub waiting: Waiting,
}

/// Moves that begin later.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Waiting {
    /// How many handoffs it will take.
    pub handoffs: usize,
    /// The share of the ring that they will move, in `0.0 ..= 1.0`.
    pub arc_share: f64,
}

/// A handoff, as the coordinator asks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handoff {
    /// Its name.
    pub id: HandoffId,
    /// Who gives.
    pub source: Server,
    /// Who receives.
    pub target: Server,
    /// What.
    pub ranges: RangeSet,
    /// At which epoch the target will own it.
    pub epoch: Epoch,
}

impl Handoff {
    /// The one that this server tells of.
    pub(crate) fn told_by(server: &Server, status: &HandoffStatus) -> Self {
        let (source, target) = match status.role {
            Role::Source => (server, &status.peer),
            Role::Target => (&status.peer, server),
        };
        let (source, target) = (source.clone(), target.clone());
        Self { id: status.id, source, target, ranges: status.ranges.clone(), epoch: status.epoch }
    }

    /// What is asked of its target.
    #[must_use]
    pub fn receive(&self) -> (Server, Change) {
        let terms = self.terms(&self.source);
        (self.target.clone(), Change::Receive { id: self.id, terms })
    }

    /// What is asked of its source, once its target has accepted it.
    #[must_use]
    pub fn give(&self) -> (Server, Change) {
        let terms = self.terms(&self.target);
        (self.source.clone(), Change::Give { id: self.id, terms })
    }

    fn terms(&self, peer: &Server) -> Terms {
        Terms { peer: peer.clone(), ranges: self.ranges.clone(), epoch: self.epoch }
    }
}

/// One thing to do. It is asked of volumes as they were seen: whatever else is at their addresses
/// by then refuses it.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// One request to one volume.
    Ask(Server, Change),
    /// Begin a handoff: RECEIVE at its target, and once that is accepted GIVE at its source.
    Start(Handoff),
    /// GIVE at the source of a handoff that its target has accepted.
    Give(Handoff),
}

impl Action {
    /// What is asked first, and of whom.
    #[must_use]
    pub fn request(&self) -> (Server, Change) {
        match self {
            Self::Ask(server, change) => (server.clone(), change.clone()),
            Self::Start(handoff) => handoff.receive(),
            Self::Give(handoff) => handoff.give(),
        }
    }
}
