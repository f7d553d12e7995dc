//! Pure. The target's end of a handoff stream.

use handoff::invariants::Stored;
use handoff::{Cursor, Handoff, HandoffId, SourceState, TargetEvent, TargetEventData, TargetState};
use planted::Bug;
use ring::Point;

use crate::network::{Frame, TargetEnd};
use crate::shard::name;
use crate::shell::{CheckResult, Shell};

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
    pub(crate) fn receive_frame(&mut self, index: usize) -> CheckResult {
        let link = &mut self.links.0[index];
        let (id, mut data) = (link.id, TargetEventData::default());
        let event = match link.frames.remove(0) {
            Frame::Hello(state) => self.greet(index, event_of(state)),
            Frame::Chunk(records, claim) => {
                self.apply(id, &records, claim);
                None
            }
            // The connection preserves order, so everything that the cursor covers has arrived.
            Frame::End(cursor, version_clock) => {
                if self.is_receiving(id) {
                    self.shard.store.cursors.insert(id, cursor);
                }
                self.shard.clock = self.shard.clock.max(version_clock);
                data.version_clock = version_clock;
                Some(TargetEvent::Reached)
            }
            Frame::DecideNow => Some(TargetEvent::DecideNow),
            Frame::Given => Some(TargetEvent::Given),
            Frame::Dropped => Some(TargetEvent::Dropped),
        };
        if let Some(event) = event {
            let terms = self.links.0[index].terms.clone();
            let reply = self.target(id, &terms, event, &data)?;
            let link = &mut self.links.0[index];
            link.replies.extend(reply.filter(|_| link.at_source));
        }
        self.end_target(id);
        Ok(())
    }

    /// Handles a greeting. The new connection supersedes any older one, whose remaining frames are
    /// dropped. Records received so far are synced before the target reports its cursor.
    fn greet(&mut self, index: usize, event: TargetEvent) -> Option<TargetEvent> {
        let link = &mut self.links.0[index];
        let (id, is_for_this) = (link.id, link.target == *self.shard.decisions.shard());
        let known = self.shard.decisions.handoffs().get(&id).and_then(Handoff::target_state);
        if !is_for_this || !known.is_some_and(TargetState::is_open) {
            link.close_target();
            return is_for_this.then_some(event);
        }
        if let Some(older) = self.links.of_target(self.shard.decisions.shard(), id) {
            older.close_target();
        }
        self.links.0[index].at_target = TargetEnd::Current;
        self.shard.sync();
        Some(event)
    }

    fn is_receiving(&self, id: HandoffId) -> bool {
        let known = self.shard.decisions.handoffs().get(&id);
        known.and_then(Handoff::target_state) == Some(TargetState::Receiving)
    }

    /// Applies records and updates the cursor in one atomic write.
    fn apply(&mut self, id: HandoffId, records: &[(Point, Stored)], claim: Option<Cursor>) {
        if !self.is_receiving(id) && !planted::is(Bug::ApplyAfterDecision) {
            return;
        }
        for (point, stored) in records {
            let known = self.shard.store.records.get(&name(*point));
            let is_newer = known.is_none_or(|known| known.version < stored.version);
            if is_newer || planted::is(Bug::DeltaNewestByArrival) {
                self.shard.store.records.insert(name(*point), *stored);
            }
            self.shard.clock = self.shard.clock.max(stored.version);
        }
        if !self.is_receiving(id) {
            return;
        }
        let cursor = self.shard.store.cursors.entry(id).or_default();
        if let Some(claim) = claim {
            *cursor = claim;
        }
        if planted::is(Bug::ConfirmNewestSeen) {
            let newest = records.iter().map(|(_, stored)| stored.version).max().unwrap_or(0);
            cursor.point = records.last().map(|(point, _)| *point).or(cursor.point);
            cursor.watermark = cursor.watermark.max(newest);
        }
    }
}
