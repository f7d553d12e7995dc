//! Pure. The state machine of a handoff's source.
//!
//! Once frozen, the source never takes the ranges back on a timeout. Only the target's decision, or
//! the user's acceptance of data loss, ends the freeze.

use serde::{Deserialize, Serialize};

/// The durable state of a handoff at its source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SourceState {
    /// The source streams the ranges and still serves them.
    Copying,
    /// Commands on the ranges are held until the target decides.
    Frozen,
    /// The target owns the ranges, and has yet to acknowledge that the source recorded this.
    Given,
    /// The handoff was cancelled while copying, and the target has yet to acknowledge that.
    Dropped,
    /// The target owns the ranges, and no messages remain to be exchanged.
    GivenSettled,
    /// The handoff was aborted, and no messages remain to be exchanged.
    DroppedSettled,
}

impl SourceState {
    /// Whether the handoff blocks other handoffs of its ranges at the source.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Copying | Self::Frozen)
    }

    /// Whether the source has nothing left to send or wait for.
    #[must_use]
    pub const fn is_finished(self) -> bool {
        matches!(self, Self::GivenSettled | Self::DroppedSettled)
    }
}

/// An input to the source's state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SourceEvent {
    /// The handoff starts, or resumes after a restart or a lost connection.
    Resume,
    /// The scan is done, the backlog is small and the target has responded recently.
    CaughtUp,
    /// The coordinator, or a flush of the ranges, cancels the handoff.
    Cancel,
    /// The freeze has exceeded its time limit.
    PauseLimit,
    /// The target has taken ownership through this handoff.
    Yes,
    /// The target has durably refused the handoff.
    No,
    /// The target has not received everything yet.
    NotYet,
    /// The target has persisted the source's final state (`Given` or `Dropped`).
    Settled,
    /// The recorded ring document declares the target dead.
    TargetDead,
    /// The user has accepted the loss of any writes that the dead target acknowledged.
    Release,
}

impl SourceEvent {
    /// All events.
    pub const ALL: [Self; 10] = [
        Self::Resume,
        Self::CaughtUp,
        Self::Cancel,
        Self::PauseLimit,
        Self::Yes,
        Self::No,
        Self::NotYet,
        Self::Settled,
        Self::TargetDead,
        Self::Release,
    ];
}

/// An action for the caller to perform once the new state is durable. All other behaviour follows
/// from the state itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SourceEffect {
    /// Request an immediate decision from the target.
    RequestDecision,
    /// Stop capturing writes.
    CloseCapture,
    /// Send GIVEN to the target until it acknowledges.
    SendGiven,
    /// Send DROPPED to the target until it acknowledges.
    SendDropped,
}

/// The source's transition function. Returns `None` if the event is impossible in this state, which
/// means that a peer or a disk has lost durable state. The ranges must then not be served until the
/// cause has been investigated.
pub(crate) fn step(
    state: SourceState,
    event: SourceEvent,
) -> Option<(SourceState, &'static [SourceEffect])> {
    use SourceEffect as Do;
    use SourceEvent as On;
    use SourceState as In;
    let step: (SourceState, &[SourceEffect]) = match (state, event) {
        (In::Copying, On::CaughtUp) => (In::Frozen, &[]),
        (In::Copying, On::Cancel) => (In::Dropped, &[Do::CloseCapture, Do::SendDropped]),
        (In::Copying, On::No | On::TargetDead) => (In::DroppedSettled, &[Do::CloseCapture]),

        (In::Frozen, On::Cancel | On::PauseLimit) => (state, &[Do::RequestDecision]),
        (In::Frozen, On::Yes) => (In::Given, &[Do::CloseCapture, Do::SendGiven]),
        (In::Frozen, On::No | On::Release) => (In::DroppedSettled, &[Do::CloseCapture]),

        (In::Given, On::Resume | On::Yes) => (state, &[Do::SendGiven]),
        (In::Given, On::Settled | On::TargetDead) => (In::GivenSettled, &[]),

        (In::Dropped, On::Resume | On::NotYet) => (state, &[Do::SendDropped]),
        (In::Dropped, On::No | On::Settled | On::TargetDead) => (In::DroppedSettled, &[]),

        (In::Copying, On::Yes | On::Settled | On::Release)
        | (In::Frozen, On::Settled)
        | (In::Dropped | In::DroppedSettled, On::Yes | On::Release)
        | (In::Given | In::GivenSettled, On::Release) => return None,

        // The event is a late duplicate, is obsolete, or needs no action beyond the current state.
        _ => (state, &[]),
    };
    Some(step)
}
