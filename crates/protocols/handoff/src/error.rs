//! Pure. The errors with which a shard refuses ownership requests and handoff events.

use ring::{ClusterVersion, MAX_EPOCH, RingRange};

use crate::{Epoch, HandoffId, Incarnation, MAX_TERM, Shard};

/// The maximum number of open handoffs on one shard.
pub const MAX_OPEN_HANDOFFS: usize = 256;

/// The reason that a shard refused a request or an event. A refusal leaves ownership unchanged.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each variant is documented by its error message")]
pub enum OwnershipError {
    #[error("stale term: a coordinator with term {seen} has taken over")]
    StaleTerm { seen: u64 },
    #[error("the request is for incarnation {requested} of this shard; this volume is {own}")]
    OtherIncarnation { requested: Incarnation, own: Incarnation },
    #[error("term {requested} exceeds the maximum of {MAX_TERM}")]
    TermTooHigh { requested: u64 },
    #[error("epoch {requested} exceeds the maximum of {MAX_EPOCH}")]
    EpochTooHigh { requested: Epoch },
    #[error("the request is for cluster {requested}; this volume belongs to {own}")]
    OtherCluster { requested: String, own: String },
    #[error("the ring document is invalid: {reason}")]
    InvalidRing { reason: String },
    #[error("ring epoch {requested} is older than the recorded epoch {recorded}")]
    StaleRing { requested: Epoch, recorded: Epoch },
    #[error("a different ring document is already recorded for epoch {epoch}")]
    OtherRing { epoch: Epoch },
    #[error(
        "cluster version {recorded} is already recorded and cannot be lowered; run the release \
         that finalized the upgrade or, if the ring document is an old copy, remove it so that it \
         is rebuilt"
    )]
    VersionLowered { recorded: ClusterVersion },
    #[error("the ring document omits dead incarnation {incarnation}, which must stay listed")]
    DeadForgotten { incarnation: String },
    #[error("ring epoch {requested} must be recorded first; the recorded epoch is {recorded}")]
    RingNotRecorded { requested: Epoch, recorded: Epoch },
    #[error("ring epoch {epoch} still lists this shard")]
    StillListed { epoch: Epoch },
    #[error("the recorded ring document does not list this shard's incarnation {incarnation}")]
    NotListed { incarnation: Incarnation },
    #[error("the request contains no ranges")]
    NoRanges,
    #[error("this shard already owns {} to {}", .range.start(), .range.last())]
    AlreadyOwned { range: RingRange },
    #[error("this shard does not own {} to {}", .range.start(), .range.last())]
    NotOwned { range: RingRange },
    #[error("the ranges overlap open handoff {id}")]
    OpenHandoff { id: HandoffId },
    #[error("handoff {id} is already recorded with different ranges, peer, epoch or role")]
    OtherHandoff { id: HandoffId },
    #[error("unknown handoff {id}")]
    UnknownHandoff { id: HandoffId },
    #[error("handoff {id} is already decided; moving the ranges back requires a new handoff")]
    Decided { id: HandoffId },
    #[error("epoch {requested} must exceed {highest}, the highest recorded for these ranges")]
    EpochTooLow { requested: Epoch, highest: Epoch },
    #[error("the ranges are fenced at epoch {fence}, above the requested epoch {requested}")]
    Fenced { requested: Epoch, fence: Epoch },
    #[error("all of the ranges must be fenced at epoch {requested} before they are granted")]
    NotFenced { requested: Epoch },
    #[error("this shard has already accepted its bootstrap grant")]
    AlreadyGranted,
    #[error("this shard retired at ring epoch {epoch}; no newer committed ring lists it")]
    Retired { epoch: Epoch },
    #[error("handoff {id} is not finished on both sides")]
    UnfinishedHandoff { id: HandoffId },
    #[error("other shards may still ask about this shard's recent transactions; retry")]
    UnfinishedUnits,
    #[error("old records in the ranges are still being deleted; retry")]
    Preparing,
    #[error("{MAX_OPEN_HANDOFFS} handoffs are already open; retry when some have finished")]
    TooManyHandoffs,
    #[error("{} is dead in the recorded ring document", .shard.name)]
    PeerDead { shard: Shard },
    #[error("a shard cannot hand off ranges to itself")]
    PeerIsSelf,
    #[error("the peer contradicts the recorded state of handoff {id}: {contradiction}")]
    Contradiction { id: HandoffId, contradiction: String },
}
