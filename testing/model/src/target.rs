//! Pure. The target's end of a handoff stream.

use handoff::invariants::Stored;
use handoff::{Cursor, Handoff, HandoffId, SourceState, TargetEvent, TargetFacts, TargetState};
use planted::Bug;
use ring::Point;

use crate::network::{Frame, TargetEnd};
use crate::node::name;
use crate::shell::{Outcome, Shell};

/// The event for a greeting from a source in `state`.
const fn event_of(state: SourceState) -> TargetEvent {
    match state {
        SourceState::Copying => TargetEvent::Hello,
        SourceState::Frozen => TargetEvent::Decide,
        SourceState::Given | SourceState::GivenSettled => TargetEvent::Given,
        SourceState::Dropped | SourceState::DroppedSettled => TargetEvent::Dropped,
    }
}

impl Shell<'_> {
    /// Handles the next frame on a connection.
    pub(crate) fn take(&mut self, index: usize) -> Outcome {
        let link = &mut self.links.0[index];
        let (id, mut facts) = (link.id, TargetFacts::default());
        let event = match link.frames.remove(0) {
            Frame::Hello(state) => self.greet(index, event_of(state)),
            Frame::Piece(records, claim) => {
                self.apply(id, &records, claim);
                None
            }
            // The connection preserves order, so everything that the cursor covers has arrived.
            Frame::End(cursor, version_clock) => {
                if self.is_receiving(id) {
                    self.node.store.notes.insert(id, cursor);
                }
                self.node.clock = self.node.clock.max(version_clock);
                facts.version_clock = version_clock;
                Some(TargetEvent::Reached)
            }
            Frame::DecideNow => Some(TargetEvent::DecideNow),
            Frame::Given => Some(TargetEvent::Given),
            Frame::Dropped => Some(TargetEvent::Dropped),
        };
        if let Some(event) = event {
            let terms = self.links.0[index].terms.clone();
            let answer = self.target(id, &terms, event, &facts)?;
            let link = &mut self.links.0[index];
            link.answers.extend(answer.filter(|_| link.at_source));
        }
        self.end_target(id);
        Ok(())
    }

    /// Handles a greeting. The new connection supersedes any older one, whose remaining frames are
    /// dropped. Records received so far are synced before the target reports its cursor.
    fn greet(&mut self, index: usize, event: TargetEvent) -> Option<TargetEvent> {
        let link = &mut self.links.0[index];
        let (id, is_for_this) = (link.id, link.target == *self.node.decisions.server());
        let known = self.node.decisions.handoffs().get(&id).and_then(Handoff::target);
        if !is_for_this || !known.is_some_and(TargetState::is_open) {
            link.close_target();
            return is_for_this.then_some(event);
        }
        if let Some(older) = self.links.of_target(self.node.decisions.server(), id) {
            older.close_target();
        }
        self.links.0[index].at_target = TargetEnd::Current;
        self.node.sync();
        Some(event)
    }

    fn is_receiving(&self, id: HandoffId) -> bool {
        let known = self.node.decisions.handoffs().get(&id);
        known.and_then(Handoff::target) == Some(TargetState::Receiving)
    }

    /// Applies records and updates the cursor in one commit.
    fn apply(&mut self, id: HandoffId, records: &[(Point, Stored)], claim: Option<Cursor>) {
        if !self.is_receiving(id) && !planted::is(Bug::ApplyAfterDecision) {
            return;
        }
        for (point, stored) in records {
            let known = self.node.store.records.get(&name(*point));
            let is_newer = known.is_none_or(|known| known.version < stored.version);
            if is_newer || planted::is(Bug::DeltaNewestByArrival) {
                self.node.store.records.insert(name(*point), *stored);
            }
            self.node.clock = self.node.clock.max(stored.version);
        }
        if !self.is_receiving(id) {
            return;
        }
        let note = self.node.store.notes.entry(id).or_default();
        if let Some(claim) = claim {
            *note = claim;
        }
        if planted::is(Bug::ConfirmNewestSeen) {
            let newest = records.iter().map(|(_, stored)| stored.version).max().unwrap_or(0);
            note.point = records.last().map(|(point, _)| *point).or(note.point);
            note.watermark = note.watermark.max(newest);
        }
    }
}
