//! Pure. The messages, replies and errors of the ownership actor.

use handoff::{
    HandoffId, HandoffTerms, OwnershipError, SourceEffect, SourceEvent, SourceEventData,
    SourceState, TargetEffect, TargetEvent, TargetEventData, TargetState, TrimKind,
};
use ring::{RangeSet, RingDocument};
use shard_api::{Request, ShardState};
use store::BatchNo;
use tokio::sync::oneshot;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeError {
    /// The ownership rules forbid the request. Nothing was changed.
    #[error(transparent)]
    Refused(#[from] OwnershipError),
    #[error("{0}")]
    Failed(String),
    /// The shard is shutting down, or its storage failed.
    #[error("the shard is shutting down; retry after it restarts")]
    Stopping,
}

/// The result of a handoff event. The new state is durable and in effect.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EventOutcome<S, E: 'static> {
    pub(crate) state: S,
    pub(crate) effects: &'static [E],
    /// The newest batch that may hold a write made before the state took effect.
    pub(crate) batch: BatchNo,
}

pub(crate) type SourceOutcome = EventOutcome<SourceState, SourceEffect>;
pub(crate) type TargetOutcome = EventOutcome<TargetState, TargetEffect>;

pub(crate) type Reply<T> = oneshot::Sender<Result<T, ChangeError>>;

#[derive(Debug)]
pub(crate) enum Message {
    /// Requests the state from which the coordinator plans.
    State(Reply<ShardState>),
    /// Requests the recorded ring document.
    Ring(Reply<Option<RingDocument>>),
    /// A change requested by the coordinator.
    Change(Request, Reply<()>),
    /// The deletion of stale records in incoming ranges has finished or failed.
    Prepared {
        ranges: RangeSet,
        emptied: Result<(), String>,
    },
    Source {
        id: HandoffId,
        event: SourceEvent,
        data: SourceEventData,
        reply: Reply<SourceOutcome>,
    },
    Target {
        id: HandoffId,
        terms: HandoffTerms,
        event: TargetEvent,
        data: TargetEventData,
        /// Whether the handoff's driver sent the event. Until the handoff is decided, events from
        /// other senders are rejected.
        is_driver: bool,
        reply: Reply<TargetOutcome>,
    },
    /// The result of reading the committed ring document.
    RingRead(Result<RingDocument, String>),
    CaptureClosed(HandoffId),
    /// A trim job has ended. `done` holds the trimmed ranges, or `None` if it must be retried.
    Trimmed {
        id: HandoffId,
        kind: TrimKind,
        done: Option<RangeSet>,
    },
    /// Stops the actor after all earlier messages have been handled.
    Stop(Reply<()>),
}
