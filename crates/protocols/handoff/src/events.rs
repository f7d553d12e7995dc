//! Pure. Applies handoff events to a shard's state. A state machine transition and the resulting
//! changes to ownership, epochs and trims (background deletions) are persisted in the same write.

use std::fmt::Debug;

use planted::Bug;
use ring::RangeSet;

use crate::decisions::Decisions;
use crate::error::OwnershipError;
use crate::header::check_epoch_limit;
use crate::record::{Given, Handoff, HandoffTerms, Moved, Side, Trim, TrimKind};
use crate::source::{self, SourceEffect, SourceEvent, SourceState};
use crate::target::{self, TargetEffect, TargetEvent, TargetState};
use crate::{HandoffId, Version};

/// The data that accompanies an event that ends a handoff at the source.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SourceEventData {
    /// The highest version that any of the source's records in the ranges can have.
    pub highest_version: Version,
    /// The amount of data that the target reports having received.
    pub moved: Moved,
}

/// The data that accompanies the stream's END frame at the target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TargetEventData {
    /// The source's version clock. No record in the stream has a higher version.
    pub version_clock: Version,
    /// The amount of data transferred.
    pub moved: Moved,
}

impl Decisions {
    /// Applies an event at the source of a handoff, and returns the new state and its effects. The
    /// caller must persist the state before performing the effects.
    ///
    /// # Errors
    /// Fails if this shard is not the handoff's source, or the event contradicts its state.
    pub fn source_event(
        &mut self,
        id: HandoffId,
        event: SourceEvent,
        data: &SourceEventData,
    ) -> Result<(SourceState, &'static [SourceEffect]), OwnershipError> {
        let handoff = self.handoffs.get(&id).ok_or(OwnershipError::UnknownHandoff { id })?;
        let Side::Source(before) = handoff.side else {
            return Err(OwnershipError::OtherHandoff { id });
        };
        // The coordinator cancels a handoff to a dead target only after the user has accepted the
        // loss of any writes that the target acknowledged.
        let is_released = event == SourceEvent::Cancel && before == SourceState::Frozen;
        let is_released = is_released && self.is_declared_dead(&handoff.peer);
        let event = if is_released { SourceEvent::Release } else { event };
        let step = source::step(before, event);
        let (state, effects) = step.ok_or_else(|| contradiction(id, before, event))?;
        if state == before {
            return Ok((state, effects));
        }
        let ranges = handoff.ranges.clone();
        let given = Given { epoch: handoff.epoch, target: handoff.peer.clone() };
        self.set_side(id, Side::Source(state), data.moved);
        match state {
            SourceState::Given => self.record_given(id, &ranges, given, data.highest_version),
            // A bug injected for testing; never taken in production builds.
            SourceState::Frozen if planted::is(Bug::DeleteSourceAtStreamEnd) => {
                self.add_trim(id, TrimKind::Records, &ranges, data.highest_version);
            }
            SourceState::Dropped | SourceState::DroppedSettled if before.is_open() => {
                self.add_trim(id, TrimKind::Tombstones, &ranges, Version::MAX);
                if is_released {
                    self.take_ownership(&ranges, given.epoch);
                }
            }
            SourceState::Copying
            | SourceState::Frozen
            | SourceState::Dropped
            | SourceState::GivenSettled
            | SourceState::DroppedSettled => {}
        }
        Ok((state, effects))
    }

    /// Applies an event at the target of a handoff, and returns the new state and its effects.
    /// `terms` come from the source's greeting. They let the target record its refusal of a handoff
    /// that it does not know.
    ///
    /// # Errors
    /// Fails if the handoff is recorded with different terms, the event contradicts the recorded
    /// state, or the epoch is out of range.
    pub fn target_event(
        &mut self,
        id: HandoffId,
        terms: &HandoffTerms,
        event: TargetEvent,
        data: &TargetEventData,
    ) -> Result<(TargetState, &'static [TargetEffect]), OwnershipError> {
        check_epoch_limit(terms.epoch)?;
        let before = match self.handoffs.get(&id) {
            None => TargetState::Unknown,
            Some(handoff) => match handoff.side {
                Side::Target(state) if handoff.has_terms(terms) => state,
                Side::Target(_) | Side::Source(_) => {
                    return Err(OwnershipError::OtherHandoff { id });
                }
            },
        };
        let step = target::step(before, event);
        let (state, effects) = step.ok_or_else(|| contradiction(id, before, event))?;
        if state == before {
            return Ok((state, effects));
        }
        if before == TargetState::Unknown {
            self.add_handoff(id, Side::Target(state), terms);
            return Ok((state, effects));
        }
        self.set_side(id, Side::Target(state), data.moved);
        match state {
            TargetState::Owned => {
                self.version_floor = self.version_floor.max(data.version_clock);
                self.take_ownership(&terms.ranges, terms.epoch);
            }
            TargetState::Refused => {
                self.add_trim(id, TrimKind::Records, &terms.ranges, Version::MAX);
            }
            TargetState::OwnedSettled => {
                self.add_trim(id, TrimKind::Tombstones, &terms.ranges, self.version_floor);
            }
            TargetState::Unknown | TargetState::Receiving => {}
        }
        Ok((state, effects))
    }

    /// Records that a trim has finished deleting the ranges in `done`.
    pub fn record_trimmed(&mut self, id: HandoffId, kind: TrimKind, done: &RangeSet) {
        self.shorten_trims(done, |trim| trim.id == id && trim.kind == kind);
    }

    /// The unfinished handoffs whose peer the recorded ring document declares dead.
    #[must_use]
    pub fn handoffs_with_dead_peer(&self) -> Vec<HandoffId> {
        let dead = |handoff: &Handoff| self.is_declared_dead(&handoff.peer);
        let waiting = self.handoffs.iter().filter(|(_, handoff)| !handoff.side.is_finished());
        waiting.filter(|(_, handoff)| dead(handoff)).map(|(id, _)| *id).collect()
    }

    fn set_side(&mut self, id: HandoffId, side: Side, moved: Moved) {
        if let Some(handoff) = self.handoffs.get_mut(&id) {
            handoff.side = side;
            if moved != Moved::default() {
                handoff.moved = moved;
            }
        }
        self.forget_finished();
        self.mark_changed();
    }

    fn record_given(&mut self, id: HandoffId, ranges: &RangeSet, given: Given, highest: Version) {
        self.owned.remove(ranges);
        self.given.insert(ranges.clone(), given);
        // The new trim subsumes any that earlier handoffs left in these ranges.
        self.shorten_trims(ranges, |_| true);
        self.add_trim(id, TrimKind::Records, ranges, highest);
    }

    fn add_trim(&mut self, id: HandoffId, kind: TrimKind, ranges: &RangeSet, max_version: Version) {
        self.trims.push(Trim { id, kind, ranges: ranges.clone(), max_version });
    }
}

fn contradiction(id: HandoffId, state: impl Debug, event: impl Debug) -> OwnershipError {
    OwnershipError::Contradiction {
        id,
        contradiction: format!("{event:?} is impossible in {state:?}"),
    }
}
