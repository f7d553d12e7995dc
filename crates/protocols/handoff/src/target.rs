//! Pure. The state machine of a handoff's target. Persisting `Owned` is the commit point.
//!
//! The caller must serialize decisions with the application of records: no record from the handoff
//! may be applied after `Owned` or `Refused`.

use serde::{Deserialize, Serialize};

/// The durable state of a handoff at its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TargetState {
    /// The target has no record of the handoff.
    Unknown,
    /// The target applies incoming records.
    Receiving,
    /// The target owns the ranges, and the source has yet to confirm that it recorded this.
    Owned,
    /// The handoff can never succeed. It may be forgotten, because the epoch floor also refuses it.
    Refused,
    /// The target took ownership, and the source has recorded this or is dead.
    OwnedSettled,
}

impl TargetState {
    /// Whether the handoff blocks other handoffs of its ranges at the target.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Receiving | Self::Owned)
    }

    /// Whether the handoff needs no further action and may be forgotten.
    #[must_use]
    pub const fn is_finished(self) -> bool {
        matches!(self, Self::Unknown | Self::Refused | Self::OwnedSettled)
    }
}

/// An input to the target's state machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TargetEvent {
    /// The source connects while it is copying.
    Hello,
    /// The stream has reached its END cursor. The data becomes durable along with the new state.
    Reached,
    /// The frozen source queries the target's state.
    Decide,
    /// The frozen source requests an immediate decision, before the stream has reached END.
    DecideNow,
    /// The source has durably recorded that the target owns the ranges.
    Given,
    /// The source has durably dropped the handoff.
    Dropped,
    /// The coordinator cancels the handoff.
    Cancel,
    /// The recorded ring document declares the source dead.
    SourceDead,
}

impl TargetEvent {
    /// All events.
    pub const ALL: [Self; 8] = [
        Self::Hello,
        Self::Reached,
        Self::Decide,
        Self::DecideNow,
        Self::Given,
        Self::Dropped,
        Self::Cancel,
        Self::SourceDead,
    ];
}

/// The reply to send to the source once the new state is durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TargetEffect {
    /// Reply YES: the target has taken ownership.
    ReplyYes,
    /// Reply NO: the target has refused the handoff.
    ReplyNo,
    /// Reply NOT_YET, with the durable cursor.
    ReplyNotYet,
    /// Reply SETTLED: the target has recorded the source's final state.
    ReplySettled,
}

/// The target's transition function. Returns `None` if the event is impossible in this state, which
/// means that a peer or a disk has lost durable state.
pub(crate) fn step(
    state: TargetState,
    event: TargetEvent,
) -> Option<(TargetState, &'static [TargetEffect])> {
    use TargetEffect as Do;
    use TargetEvent as On;
    use TargetState as In;
    let step: (TargetState, &[TargetEffect]) = match (state, event) {
        (In::Unknown, On::Hello | On::Decide | On::DecideNow) => (In::Refused, &[Do::ReplyNo]),
        (In::Unknown, On::Dropped) => (In::Refused, &[Do::ReplySettled]),
        // Only finished handoffs are forgotten, so this one has already been settled.
        (In::Unknown, On::Given) => (state, &[Do::ReplySettled]),

        (In::Receiving, On::Hello | On::Decide) => (state, &[Do::ReplyNotYet]),
        (In::Receiving, On::Reached) => (In::Owned, &[Do::ReplyYes]),
        (In::Receiving, On::DecideNow | On::Cancel | On::SourceDead) => {
            (In::Refused, &[Do::ReplyNo])
        }
        (In::Receiving, On::Dropped) => (In::Refused, &[Do::ReplySettled]),

        (In::Owned | In::OwnedSettled, On::Hello | On::Reached | On::Decide | On::DecideNow) => {
            (state, &[Do::ReplyYes])
        }
        (In::Owned | In::OwnedSettled, On::Given) => (In::OwnedSettled, &[Do::ReplySettled]),
        (In::Owned, On::SourceDead) => (In::OwnedSettled, &[]),

        (In::Refused, On::Hello | On::Reached | On::Decide | On::DecideNow) => {
            (state, &[Do::ReplyNo])
        }
        (In::Refused, On::Dropped) => (state, &[Do::ReplySettled]),

        (In::Owned | In::OwnedSettled | In::Refused, On::Cancel)
        | (In::OwnedSettled | In::Refused, On::SourceDead) => (state, &[]),

        (In::Unknown, On::Reached | On::Cancel | On::SourceDead)
        | (In::Receiving | In::Refused, On::Given)
        | (In::Owned | In::OwnedSettled, On::Dropped) => return None,
    };
    Some(step)
}
