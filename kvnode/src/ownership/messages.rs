//! Pure. What the ownership actor is asked and told.

use handoff::{
    HandoffId, Refusal, SourceEffect, SourceEvent, SourceFacts, SourceState, TargetEffect,
    TargetEvent, TargetFacts, TargetState, Terms, TrimKind,
};
use ring::{RangeSet, RingDocument};
use shard_api::{NodeState, Request};
use store::BatchNo;
use tokio::sync::oneshot;

/// Why a request was not done.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ChangeError {
    /// The rules forbid it; nothing was changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// It could not be done.
    #[error("{0}")]
    Failed(String),
    /// The node is stopping, or its storage failed.
    #[error("the server is stopping; ask again when it is back")]
    Stopping,
}

/// What came of an event of a handoff; the state is durable and in force.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outcome<S, E: 'static> {
    pub(crate) state: S,
    pub(crate) effects: &'static [E],
    /// The newest batch that may hold a write made before the state came into force.
    pub(crate) batch: BatchNo,
}

pub(crate) type SourceOutcome = Outcome<SourceState, SourceEffect>;
pub(crate) type TargetOutcome = Outcome<TargetState, TargetEffect>;

pub(crate) type Reply<T> = oneshot::Sender<Result<T, ChangeError>>;

/// A message to the actor.
#[derive(Debug)]
pub(crate) enum Message {
    /// What a coordinator plans from.
    State(Reply<NodeState>),
    /// The ring document that is recorded.
    Ring(Reply<Option<RingDocument>>),
    /// A request of a coordinator.
    Change(Request, Reply<()>),
    /// Ranges that are to come hold no records any more, or why they still do.
    Prepared {
        ranges: RangeSet,
        emptied: Result<(), String>,
    },
    Source {
        id: HandoffId,
        event: SourceEvent,
        facts: SourceFacts,
        reply: Reply<SourceOutcome>,
    },
    Target {
        id: HandoffId,
        terms: Terms,
        event: TargetEvent,
        facts: TargetFacts,
        /// Else it is refused where a driver is to decide.
        is_driver: bool,
        reply: Reply<TargetOutcome>,
    },
    /// A live read of the committed ring document.
    RingRead(Result<RingDocument, String>),
    CaptureClosed(HandoffId),
    /// A deletion has ended: all of it is done in these ranges, or it is to be tried again.
    Trimmed {
        id: HandoffId,
        kind: TrimKind,
        done: Option<RangeSet>,
    },
    /// The end of the actor. Everything that was asked before is done.
    Stop(Reply<()>),
}
