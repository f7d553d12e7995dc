//! Pure. The planner's output: a plan and its actions.

use handoff::{Epoch, HandoffId, HandoffTerms, Shard};
use ring::{RangeSet, RingDocument};
use shard_api::{Change, HandoffStatus, Role};

use crate::status::{ClusterState, LostVolume};

/// The result of one planning round.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// Requests to send to shards. They are independent and may run concurrently.
    pub actions: Vec<Action>,
    /// A ring document to commit next.
    pub commit: Option<RingDocument>,
    /// A ring document to commit once the tagged keys in the current part of the ring have moved.
    pub commit_after_migration: Option<RingDocument>,
    /// The overall state of the cluster.
    pub state: ClusterState,
    /// The highest term recorded by any shard. Exceeds the coordinator's own if it is superseded.
    pub highest_term: u64,
    /// Messages for users about what is pending or blocked.
    pub reasons: Vec<String>,
    /// Volumes that have been lost.
    pub lost: Vec<LostVolume>,
    /// Required moves for which no handoff has started yet.
    pub pending_moves: PendingMoves,
}

/// A summary of the moves that have not started yet.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct PendingMoves {
    /// The number of handoffs they require.
    pub handoffs: usize,
    /// The fraction of the ring that they will move, in `0.0..=1.0`.
    pub ring_share: f64,
}

/// A handoff as the coordinator requests it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handoff {
    /// The handoff's unique ID.
    pub id: HandoffId,
    /// The shard that currently owns the ranges.
    pub source: Shard,
    /// The shard that receives the ranges.
    pub target: Shard,
    /// The ranges to move.
    pub ranges: RangeSet,
    /// The epoch at which the target will own the ranges.
    pub epoch: Epoch,
}

impl Handoff {
    /// Reconstructs a handoff from the status that one of its two shards reports.
    pub(crate) fn reported_by(shard: &Shard, status: &HandoffStatus) -> Self {
        let (source, target) = match status.role {
            Role::Source => (shard, &status.peer),
            Role::Target => (&status.peer, shard),
        };
        let (source, target) = (source.clone(), target.clone());
        Self { id: status.id, source, target, ranges: status.ranges.clone(), epoch: status.epoch }
    }

    /// Returns the target and the RECEIVE request for it.
    #[must_use]
    pub fn receive(&self) -> (Shard, Change) {
        let terms = self.terms(&self.source);
        (self.target.clone(), Change::Receive { id: self.id, terms })
    }

    /// Returns the source and the GIVE request for it, to be sent after the target has accepted.
    #[must_use]
    pub fn give(&self) -> (Shard, Change) {
        let terms = self.terms(&self.target);
        (self.source.clone(), Change::Give { id: self.id, terms })
    }

    fn terms(&self, peer: &Shard) -> HandoffTerms {
        HandoffTerms { peer: peer.clone(), ranges: self.ranges.clone(), epoch: self.epoch }
    }
}

/// One step of a plan. It addresses volumes by the incarnation that was observed, so a different
/// volume that has since taken over the address rejects it.
#[derive(Clone, Debug, PartialEq)]
pub enum Action {
    /// Sends one request to one shard.
    Send(Shard, Change),
    /// Starts a handoff: sends RECEIVE to the target and, if that is accepted, GIVE to the source.
    Start(Handoff),
    /// Sends GIVE to the source of a handoff that the target has already accepted.
    Give(Handoff),
}

impl Action {
    /// Returns the action's first request and its recipient.
    #[must_use]
    pub fn request(&self) -> (Shard, Change) {
        match self {
            Self::Send(shard, change) => (shard.clone(), change.clone()),
            Self::Start(handoff) => handoff.receive(),
            Self::Give(handoff) => handoff.give(),
        }
    }
}
