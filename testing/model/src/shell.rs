//! Pure. Drives the rules of `handoff` on a model shard, in the same order of steps as `kvnode` but
//! without I/O.

use handoff::invariants::{Stored, Violation};
use handoff::{
    Acceptance, HandoffId, HandoffTerms, NotAdmitted, OwnershipError, Side, SourceEffect,
    SourceEvent, SourceEventData, SourceState, TargetEffect, TargetEvent, TargetEventData,
    TargetState, TrimKind,
};
use planted::Bug;
use ring::{Point, RangeSet, RingDocument};
use shard_api::Change;

use crate::network::{Frame, Link, Links, Reply, Request, TargetEnd};
use crate::sending::Sending;
use crate::shard::ShardModel;

/// A shard, together with its connections and the committed ring document.
pub(crate) struct Shell<'a> {
    pub(crate) shard: &'a mut ShardModel,
    pub(crate) links: &'a mut Links,
    pub(crate) committed: &'a RingDocument,
}

pub(crate) type CheckResult = Result<(), Violation>;

/// Turns a contradiction into a violation, because it means that a peer or a disk has lost durable
/// state. Any other refusal changes nothing and yields `None`.
fn accepted<T>(outcome: Result<T, OwnershipError>) -> Result<Option<T>, Violation> {
    match outcome {
        Ok(accepted) => Ok(Some(accepted)),
        Err(refusal @ OwnershipError::Contradiction { .. }) => {
            Err(Violation { invariant: "NoContradiction", detail: refusal.to_string() })
        }
        Err(_) => Ok(None),
    }
}

impl Shell<'_> {
    /// Persists changed decisions, syncing the store first.
    fn persist(&mut self) {
        if self.shard.decisions.take_changed() && !planted::is(Bug::DecideBeforeSync) {
            self.shard.sync();
        }
    }

    pub(crate) fn restart(&mut self) -> CheckResult {
        self.shard.up = true;
        self.shard.clock = self.shard.clock.max(self.shard.decisions.version_floor());
        self.shard.durable = self.shard.clock;
        let handoffs = self.shard.decisions.handoffs().iter();
        let sources =
            handoffs.filter(|(_, one)| one.source_state().is_some() && !one.side.is_finished());
        for id in sources.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.source(id, SourceEvent::Resume)?;
        }
        self.handle_dead_peers()?;
        self.read_ring();
        Ok(())
    }

    /// Reads the committed ring document and updates the shard's admission.
    pub(crate) fn read_ring(&mut self) {
        self.shard.decisions.observe_committed(self.committed);
        self.persist();
        self.shard.admitted = match self.shard.decisions.admit(self.committed) {
            Ok(()) => true,
            Err(NotAdmitted::Bootstrapping) => self.shard.admitted,
            Err(_) => planted::is(Bug::ServeUnadmitted),
        };
    }

    /// Handles a coordinator request, ignoring it if it is refused.
    pub(crate) fn handle_request(&mut self, request: &Request) -> CheckResult {
        if self.shard.decisions.accept_header(request.header()).is_err() {
            return Ok(());
        }
        let takes_ranges = matches!(request.change, Change::Grant { .. } | Change::Receive { .. });
        if takes_ranges && self.shard.decisions.retired().is_some() {
            self.shard.decisions.observe_committed(self.committed);
        }
        let decisions = &mut self.shard.decisions;
        match &request.change {
            Change::Term | Change::Peers(_) => {}
            Change::Ring(document) => {
                if decisions.record_ring(document.clone()).is_ok() {
                    self.persist();
                    self.read_ring();
                    self.handle_dead_peers()?;
                }
            }
            Change::Grant { ranges, epoch, ring_epoch } => {
                if decisions.accept_grant(ranges, *epoch, *ring_epoch) == Ok(Acceptance::New) {
                    self.delete_ranges(ranges);
                }
            }
            Change::Fence { ranges, epoch } => drop(decisions.fence(ranges, *epoch)),
            Change::Receive { id, terms } => {
                let is_new = decisions.accept_receive(*id, terms) == Ok(Acceptance::New);
                if is_new || planted::is(Bug::RepeatedReceiveDeletes) {
                    self.delete_ranges(&terms.ranges);
                }
            }
            Change::Give { id, terms } => {
                if decisions.accept_give(*id, terms) == Ok(Acceptance::New) {
                    self.persist();
                    self.source(*id, SourceEvent::Resume)?;
                }
            }
            Change::Cancel { id } => self.cancel(*id)?,
            Change::Retire { ring_epoch } => drop(decisions.retire(*ring_epoch)),
        }
        self.persist();
        Ok(())
    }

    /// Deletes old records in incoming ranges. `persist` syncs the deletion before it stores the
    /// decision to take the ranges.
    fn delete_ranges(&mut self, ranges: &RangeSet) {
        self.shard.store.records.retain(|(point, _), _| !ranges.contains(*point));
    }

    pub(crate) fn cancel(&mut self, id: HandoffId) -> CheckResult {
        if self.shard.decisions.check_cancel(id).is_err() {
            return Ok(());
        }
        match self.shard.decisions.handoffs()[&id].side {
            Side::Source(SourceState::Frozen) if planted::is(Bug::TakeBackFrozen) => {
                self.source(id, SourceEvent::Release)
            }
            Side::Source(_) => self.source(id, SourceEvent::Cancel),
            Side::Target(_) => self.local_target_event(id, TargetEvent::Cancel),
        }
    }

    /// Applies an event that arises at the target itself, and replies if a source is connected.
    fn local_target_event(&mut self, id: HandoffId, event: TargetEvent) -> CheckResult {
        let terms = self.shard.decisions.handoffs()[&id].terms();
        let reply = self.target(id, &terms, event, &TargetEventData::default())?;
        if let Some(link) = self.links.of_target(self.shard.decisions.shard(), id) {
            link.replies.extend(reply);
        }
        self.end_target(id);
        Ok(())
    }

    fn handle_dead_peers(&mut self) -> CheckResult {
        for id in self.shard.decisions.handoffs_with_dead_peer() {
            match self.shard.decisions.handoffs()[&id].side {
                Side::Source(_) => self.source(id, SourceEvent::TargetDead)?,
                Side::Target(_) => self.local_target_event(id, TargetEvent::SourceDead)?,
            }
        }
        Ok(())
    }

    /// Applies an event to the source's state machine and performs its effects.
    pub(crate) fn source(&mut self, id: HandoffId, event: SourceEvent) -> CheckResult {
        let end_clock = self.shard.sending.get(&id).and_then(|sending| sending.end_clock);
        let highest_version = end_clock.unwrap_or(self.shard.clock);
        let data = SourceEventData { highest_version, ..SourceEventData::default() };
        let outcome = self.shard.decisions.source_event(id, event, &data);
        let Some((state, effects)) = accepted(outcome)? else { return Ok(()) };
        self.persist();
        if event == SourceEvent::Resume && state.is_open() {
            let held = state == SourceState::Frozen;
            let base = if held { 0 } else { self.shard.clock };
            self.shard.sending.insert(id, Sending { base, held, ..Sending::default() });
            self.connect(id);
        }
        for effect in effects {
            match effect {
                SourceEffect::RequestDecision => self.request_decision(id, event),
                SourceEffect::SendGiven => self.send_final_state(id, Frame::Given),
                SourceEffect::SendDropped => self.send_final_state(id, Frame::Dropped),
                SourceEffect::CloseCapture => {}
            }
        }
        if !state.is_open() {
            self.shard.sending.remove(&id);
        }
        if state.is_finished() {
            self.links.close_source(self.shard.index, id);
        }
        Ok(())
    }

    /// Sends a frame, and returns whether there was an open connection to send it on.
    pub(crate) fn send(&mut self, id: HandoffId, frame: Frame) -> bool {
        let link = self.links.of_source(self.shard.index, id);
        let Some(link) = link.filter(|link| link.at_target != TargetEnd::Closed) else {
            return false;
        };
        link.frames.push(frame);
        true
    }

    /// Sends the source's final state. If no connection is open, opens one, whose greeting carries
    /// that state.
    fn send_final_state(&mut self, id: HandoffId, frame: Frame) {
        if !self.send(id, frame) {
            self.connect(id);
        }
    }

    fn request_decision(&mut self, id: HandoffId, event: SourceEvent) {
        let Some(sending) = self.shard.sending.get_mut(&id) else { return };
        sending.wants_decision |= event == SourceEvent::Cancel;
        sending.decision_requested = true;
        self.send(id, Frame::DecideNow);
    }

    /// Opens a new connection. Records lost on the previous one are found again by their versions.
    pub(crate) fn connect(&mut self, id: HandoffId) {
        let handoff = &self.shard.decisions.handoffs()[&id];
        let Some(state) = handoff.source_state() else { return };
        self.links.close_source(self.shard.index, id);
        if let Some(sending) = self.shard.sending.get_mut(&id) {
            sending.disconnect();
        }
        let peer = self.shard.decisions.shard().clone();
        self.links.0.push(Link {
            id,
            source: self.shard.index,
            target: handoff.peer.clone(),
            terms: HandoffTerms { peer, ..handoff.terms() },
            frames: vec![Frame::Hello(state)],
            replies: Vec::new(),
            at_source: true,
            at_target: TargetEnd::Pending,
        });
    }

    /// Applies an event to the target's state machine and returns the reply.
    pub(crate) fn target(
        &mut self,
        id: HandoffId,
        terms: &HandoffTerms,
        event: TargetEvent,
        data: &TargetEventData,
    ) -> Result<Option<Reply>, Violation> {
        let is_known = self.shard.decisions.handoffs().contains_key(&id);
        if !is_known && planted::is(Bug::RefuseWithoutRecord) {
            return Ok(Some(Reply::No));
        }
        if event == TargetEvent::Decide && planted::is(Bug::ReplyByOwnership) {
            let owns = self.shard.decisions.owned().ranges().covers(&terms.ranges);
            return Ok(Some(if owns { Reply::Yes } else { Reply::No }));
        }
        let outcome = self.shard.decisions.target_event(id, terms, event, data);
        let Some((_, effects)) = accepted(outcome)? else { return Ok(None) };
        self.persist();
        Ok(effects.first().map(|effect| match effect {
            TargetEffect::ReplyYes => Reply::Yes,
            TargetEffect::ReplyNo => Reply::No,
            TargetEffect::ReplySettled => Reply::Settled,
            TargetEffect::ReplyNotYet => {
                Reply::NotYet(self.shard.disk.cursors.get(&id).copied().unwrap_or_default())
            }
        }))
    }

    /// If the target has finished the handoff, drops its cursor and closes its connection.
    pub(crate) fn end_target(&mut self, id: HandoffId) {
        let state =
            self.shard.decisions.handoffs().get(&id).and_then(handoff::Handoff::target_state);
        if !state.is_none_or(TargetState::is_finished) {
            return;
        }
        self.shard.store.cursors.remove(&id);
        self.shard.disk.cursors.remove(&id);
        if planted::is(Bug::ApplyAfterDecision) {
            return;
        }
        if let Some(link) = self.links.of_target(self.shard.decisions.shard(), id) {
            link.close_target();
        }
    }

    /// Runs the next pending trim.
    pub(crate) fn trim(&mut self) {
        let Some(trim) = self.shard.next_trim() else { return };
        let is_trimmed = |(point, _): &(Point, Vec<u8>), stored: &Stored| {
            let is_of_kind = trim.kind == TrimKind::Records || !stored.live;
            is_of_kind && trim.ranges.contains(*point) && stored.version <= trim.max_version
        };
        self.shard.store.records.retain(|name, stored| !is_trimmed(name, stored));
        self.shard.decisions.record_trimmed(trim.id, trim.kind, &trim.ranges);
        self.persist();
    }
}
