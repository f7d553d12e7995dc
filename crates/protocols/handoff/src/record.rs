//! Pure. The durable records of a shard's handoffs and of the deletions that follow them.

use ring::RangeSet;
use serde::{Deserialize, Serialize};

use crate::source::SourceState;
use crate::target::TargetState;
use crate::{Epoch, HandoffId, Shard, Version};

/// The destination of a range that was handed off.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Given {
    /// The epoch at which the target owns the range.
    pub epoch: Epoch,
    /// The new owner.
    pub target: Shard,
}

/// A shard's role in a handoff, and its state in that role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// The shard is handing the ranges off.
    Source(SourceState),
    /// The shard is receiving the ranges.
    Target(TargetState),
}

impl Side {
    /// Whether the handoff blocks other handoffs of its ranges on this shard.
    #[must_use]
    pub const fn is_open(self) -> bool {
        match self {
            Self::Source(state) => state.is_open(),
            Self::Target(state) => state.is_open(),
        }
    }

    /// Whether the handoff needs no further action and may be forgotten.
    #[must_use]
    pub const fn is_finished(self) -> bool {
        match self {
            Self::Source(state) => state.is_finished(),
            Self::Target(state) => state.is_finished(),
        }
    }
}

/// A shard's durable record of one handoff.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handoff {
    /// This shard's role and state.
    pub side: Side,
    /// The other shard.
    pub peer: Shard,
    /// The ranges being handed off.
    #[serde(rename = "arcs")]
    pub ranges: RangeSet,
    /// The epoch at which the target will own the ranges.
    pub epoch: Epoch,
    /// A local sequence number. The oldest finished handoffs are dropped first.
    pub order: u64,
    /// The amount of data transferred; zero until the handoff is decided.
    #[serde(default)]
    pub moved: Moved,
}

/// The amount of data that a handoff transferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moved {
    /// The number of live keys. A key that was sent several times counts once.
    pub keys: u64,
    /// The total size of those keys and their values.
    pub bytes: u64,
}

/// The kind of records that a trim deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TrimKind {
    /// All records, because another shard owns the ranges.
    Records,
    /// The tombstones that a completed or cancelled handoff left in owned ranges.
    Tombstones,
}

/// A background deletion, persisted until it completes.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Trim {
    /// The handoff that left the records behind.
    pub id: HandoffId,
    /// The kind of records to delete.
    pub kind: TrimKind,
    /// The remaining ranges. Ranges that return to this shard are removed from the set.
    #[serde(rename = "arcs")]
    pub ranges: RangeSet,
    /// Records with a higher version are kept.
    pub max_version: Version,
}

/// The parameters of a handoff that both sides agree on. The source repeats them in its greeting,
/// so that a target can permanently refuse a handoff that it has no record of.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct HandoffTerms {
    /// The other shard.
    pub peer: Shard,
    /// The ranges being handed off.
    #[serde(rename = "arcs")]
    pub ranges: RangeSet,
    /// The epoch at which the target will own the ranges.
    pub epoch: Epoch,
}

impl Handoff {
    /// The parameters agreed with the peer.
    #[must_use]
    pub fn terms(&self) -> HandoffTerms {
        HandoffTerms { peer: self.peer.clone(), ranges: self.ranges.clone(), epoch: self.epoch }
    }

    pub(crate) fn has_terms(&self, terms: &HandoffTerms) -> bool {
        self.peer == terms.peer && self.ranges == terms.ranges && self.epoch == terms.epoch
    }

    /// The state, if this shard is the source.
    #[must_use]
    pub const fn source_state(&self) -> Option<SourceState> {
        match self.side {
            Side::Source(state) => Some(state),
            Side::Target(_) => None,
        }
    }

    /// The state, if this shard is the target.
    #[must_use]
    pub const fn target_state(&self) -> Option<TargetState> {
        match self.side {
            Side::Target(state) => Some(state),
            Side::Source(_) => None,
        }
    }
}
