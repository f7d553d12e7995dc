//! Pure. Drives the rules of `handoff` on a model shard, in the same order of steps as `kvnode` but
//! without I/O.

use handoff::invariants::{Stored, Violation};
use handoff::{
    Acceptance, HandoffId, NotAdmitted, Refusal, Side, SourceEffect, SourceEvent, SourceFacts,
    SourceState, TargetEffect, TargetEvent, TargetFacts, TargetState, Terms, TrimKind,
};
use planted::Bug;
use ring::{Point, RangeSet, RingDocument};
use shard_api::Change;

use crate::network::{Answer, Frame, Link, Links, Request, TargetEnd};
use crate::node::Node;
use crate::sending::Sending;

/// A shard, together with its connections and the committed ring document.
pub(crate) struct Shell<'a> {
    pub(crate) node: &'a mut Node,
    pub(crate) links: &'a mut Links,
    pub(crate) committed: &'a RingDocument,
}

pub(crate) type Outcome = Result<(), Violation>;

/// Turns a contradiction, which means that a peer or a disk has lost durable state, into a
/// violation. Any other refusal changes nothing and yields `None`.
fn accepted<T>(outcome: Result<T, Refusal>) -> Result<Option<T>, Violation> {
    match outcome {
        Ok(accepted) => Ok(Some(accepted)),
        Err(refusal @ Refusal::Contradiction { .. }) => {
            Err(Violation { invariant: "NoContradiction", detail: refusal.to_string() })
        }
        Err(_) => Ok(None),
    }
}

impl Shell<'_> {
    /// Persists changed decisions, syncing the store first.
    fn persist(&mut self) {
        if self.node.decisions.take_changed() && !planted::is(Bug::DecideBeforeSync) {
            self.node.sync();
        }
    }

    pub(crate) fn restart(&mut self) -> Outcome {
        self.node.up = true;
        self.node.clock = self.node.clock.max(self.node.decisions.version_floor());
        self.node.durable = self.node.clock;
        let handoffs = self.node.decisions.handoffs().iter();
        let sources = handoffs.filter(|(_, one)| one.source().is_some() && !one.side.is_finished());
        for id in sources.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.source(id, SourceEvent::Resume)?;
        }
        self.tell_dead()?;
        self.read_ring();
        Ok(())
    }

    /// Reads the committed ring document and updates the shard's admission.
    pub(crate) fn read_ring(&mut self) {
        self.node.decisions.observe_committed(self.committed);
        self.persist();
        self.node.admitted = match self.node.decisions.admit(self.committed) {
            Ok(()) => true,
            Err(NotAdmitted::Bootstrapping) => self.node.admitted,
            Err(_) => planted::is(Bug::ServeUnadmitted),
        };
    }

    /// Handles a coordinator request, ignoring it if it is refused.
    pub(crate) fn ask(&mut self, request: &Request) -> Outcome {
        if self.node.decisions.take_head(request.head()).is_err() {
            return Ok(());
        }
        let takes_ranges = matches!(request.change, Change::Grant { .. } | Change::Receive { .. });
        if takes_ranges && self.node.decisions.retired().is_some() {
            self.node.decisions.observe_committed(self.committed);
        }
        let decisions = &mut self.node.decisions;
        match &request.change {
            Change::Term | Change::Peers(_) => {}
            Change::Ring(document) => {
                if decisions.record_ring(document.clone()).is_ok() {
                    self.persist();
                    self.read_ring();
                    self.tell_dead()?;
                }
            }
            Change::Grant { ranges, epoch, ring_epoch } => {
                if decisions.accept_grant(ranges, *epoch, *ring_epoch) == Ok(Acceptance::New) {
                    self.empty(ranges);
                }
            }
            Change::Fence { ranges, epoch } => drop(decisions.fence(ranges, *epoch)),
            Change::Receive { id, terms } => {
                let is_new = decisions.accept_receive(*id, terms) == Ok(Acceptance::New);
                if is_new || planted::is(Bug::RepeatedReceiveDeletes) {
                    self.empty(&terms.ranges);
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

    /// Deletes old records in incoming ranges. This is synced before the ranges are recorded.
    fn empty(&mut self, ranges: &RangeSet) {
        self.node.store.records.retain(|(point, _), _| !ranges.contains(*point));
    }

    pub(crate) fn cancel(&mut self, id: HandoffId) -> Outcome {
        if self.node.decisions.check_cancel(id).is_err() {
            return Ok(());
        }
        match self.node.decisions.handoffs()[&id].side {
            Side::Source(SourceState::Frozen) if planted::is(Bug::TakeBackFrozen) => {
                self.source(id, SourceEvent::Release)
            }
            Side::Source(_) => self.source(id, SourceEvent::Cancel),
            Side::Target(_) => self.target_alone(id, TargetEvent::Cancel),
        }
    }

    /// Applies a target event that comes from no frame, and replies if a source is connected.
    fn target_alone(&mut self, id: HandoffId, event: TargetEvent) -> Outcome {
        let terms = self.node.decisions.handoffs()[&id].terms();
        let answer = self.target(id, &terms, event, &TargetFacts::default())?;
        if let Some(link) = self.links.of_target(self.node.decisions.server(), id) {
            link.answers.extend(answer);
        }
        self.end_target(id);
        Ok(())
    }

    fn tell_dead(&mut self) -> Outcome {
        for id in self.node.decisions.with_dead_peer() {
            match self.node.decisions.handoffs()[&id].side {
                Side::Source(_) => self.source(id, SourceEvent::TargetDead)?,
                Side::Target(_) => self.target_alone(id, TargetEvent::SourceDead)?,
            }
        }
        Ok(())
    }

    /// Applies an event to the source's state machine and performs its effects.
    pub(crate) fn source(&mut self, id: HandoffId, event: SourceEvent) -> Outcome {
        let end_clock = self.node.sending.get(&id).and_then(|sending| sending.end_clock);
        let highest_version = end_clock.unwrap_or(self.node.clock);
        let facts = SourceFacts { highest_version, ..SourceFacts::default() };
        let outcome = self.node.decisions.source_event(id, event, &facts);
        let Some((state, effects)) = accepted(outcome)? else { return Ok(()) };
        self.persist();
        if event == SourceEvent::Resume && state.is_open() {
            let held = state == SourceState::Frozen;
            let base = if held { 0 } else { self.node.clock };
            self.node.sending.insert(id, Sending { base, held, ..Sending::default() });
            self.connect(id);
        }
        for effect in effects {
            match effect {
                SourceEffect::AskDecide => self.ask_decide(id, event),
                SourceEffect::TellGiven => self.tell(id, Frame::Given),
                SourceEffect::TellDropped => self.tell(id, Frame::Dropped),
                SourceEffect::CloseCapture => {}
            }
        }
        if !state.is_open() {
            self.node.sending.remove(&id);
        }
        if state.is_finished() {
            self.links.close_source(self.node.index, id);
        }
        Ok(())
    }

    /// Sends a frame, and returns whether there was an open connection to send it on.
    pub(crate) fn send(&mut self, id: HandoffId, frame: Frame) -> bool {
        let link = self.links.of_source(self.node.index, id);
        let Some(link) = link.filter(|link| link.at_target != TargetEnd::Closed) else {
            return false;
        };
        link.frames.push(frame);
        true
    }

    /// Sends the source's final state, or reconnects, since the greeting carries the same state.
    fn tell(&mut self, id: HandoffId, frame: Frame) {
        if !self.send(id, frame) {
            self.connect(id);
        }
    }

    fn ask_decide(&mut self, id: HandoffId, event: SourceEvent) {
        let Some(sending) = self.node.sending.get_mut(&id) else { return };
        sending.wants_decision |= event == SourceEvent::Cancel;
        sending.has_asked = true;
        self.send(id, Frame::DecideNow);
    }

    /// Opens a new connection. Records lost on the previous one are found again by their versions.
    pub(crate) fn connect(&mut self, id: HandoffId) {
        let handoff = &self.node.decisions.handoffs()[&id];
        let Some(state) = handoff.source() else { return };
        self.links.close_source(self.node.index, id);
        if let Some(sending) = self.node.sending.get_mut(&id) {
            sending.disconnect();
        }
        let peer = self.node.decisions.server().clone();
        self.links.0.push(Link {
            id,
            source: self.node.index,
            target: handoff.peer.clone(),
            terms: Terms { peer, ..handoff.terms() },
            frames: vec![Frame::Hello(state)],
            answers: Vec::new(),
            at_source: true,
            at_target: TargetEnd::Pending,
        });
    }

    /// Applies an event to the target's state machine and returns the reply.
    pub(crate) fn target(
        &mut self,
        id: HandoffId,
        terms: &Terms,
        event: TargetEvent,
        facts: &TargetFacts,
    ) -> Result<Option<Answer>, Violation> {
        let is_known = self.node.decisions.handoffs().contains_key(&id);
        if !is_known && planted::is(Bug::RefuseWithoutRecord) {
            return Ok(Some(Answer::No));
        }
        if event == TargetEvent::Decide && planted::is(Bug::AnswerByOwnership) {
            let owns = self.node.decisions.owned().ranges().covers(&terms.ranges);
            return Ok(Some(if owns { Answer::Yes } else { Answer::No }));
        }
        let outcome = self.node.decisions.target_event(id, terms, event, facts);
        let Some((_, effects)) = accepted(outcome)? else { return Ok(None) };
        self.persist();
        Ok(effects.first().map(|effect| match effect {
            TargetEffect::AnswerYes => Answer::Yes,
            TargetEffect::AnswerNo => Answer::No,
            TargetEffect::AnswerSettled => Answer::Settled,
            TargetEffect::AnswerNotYet => {
                Answer::NotYet(self.node.disk.notes.get(&id).copied().unwrap_or_default())
            }
        }))
    }

    /// If the target has finished the handoff, drops its cursor and closes its connection.
    pub(crate) fn end_target(&mut self, id: HandoffId) {
        let state = self.node.decisions.handoffs().get(&id).and_then(handoff::Handoff::target);
        if !state.is_none_or(TargetState::is_finished) {
            return;
        }
        self.node.store.notes.remove(&id);
        self.node.disk.notes.remove(&id);
        if planted::is(Bug::ApplyAfterDecision) {
            return;
        }
        if let Some(link) = self.links.of_target(self.node.decisions.server(), id) {
            link.close_target();
        }
    }

    /// Runs the next pending trim.
    pub(crate) fn trim(&mut self) {
        let Some(trim) = self.node.next_trim() else { return };
        let goes = |(point, _): &(Point, Vec<u8>), stored: &Stored| {
            let is_of_kind = trim.kind == TrimKind::Records || !stored.live;
            is_of_kind && trim.ranges.contains(*point) && stored.version <= trim.max_version
        };
        self.node.store.records.retain(|name, stored| !goes(name, stored));
        self.node.decisions.trimmed(trim.id, trim.kind, &trim.ranges);
        self.persist();
    }
}
