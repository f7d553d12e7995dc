//! Pure. The source's end of a handoff stream: it scans stored records, sends captured writes and
//! handles the target's replies.

use handoff::invariants::Stored;
use handoff::{Cursor, HandoffId, SourceEvent, SourceState, Version};
use planted::Bug;
use ring::Point;

use crate::action::SourceAction as Do;
use crate::network::{Answer, Frame};
use crate::scenario::Scenario;
use crate::sending::Stream;
use crate::shell::{Outcome, Shell};

impl Shell<'_> {
    /// Takes one step in an outgoing handoff.
    pub(crate) fn act(&mut self, scenario: &Scenario, id: HandoffId, what: Do) -> Outcome {
        match what {
            Do::Connect => self.connect(id),
            Do::Read => {
                self.read_piece(id, scenario.chunk);
                if !scenario.reads_ahead {
                    self.send_piece(id, scenario.chunk);
                }
            }
            Do::Send => self.send_piece(id, scenario.chunk),
            Do::Drain => self.drain(id),
            Do::Freeze => {
                // Commands still run until FROZEN takes effect.
                self.source(id, SourceEvent::CaughtUp)?;
                if planted::is(Bug::EndBeforeHold) {
                    self.drain(id);
                    self.send_end(id);
                }
                if !scenario.freeze_lags {
                    self.hold(id);
                }
            }
            Do::Hold => self.hold(id),
            Do::PauseLimit if planted::is(Bug::TakeBackFrozen) => {
                self.source(id, SourceEvent::Release)?;
            }
            Do::PauseLimit => self.source(id, SourceEvent::PauseLimit)?,
        }
        Ok(())
    }

    /// Handles the next reply from the target.
    pub(crate) fn hear(&mut self, id: HandoffId) -> Outcome {
        let Some(link) = self.links.of_source(self.node.index, id) else { return Ok(()) };
        match link.answers.remove(0) {
            Answer::Yes => self.source(id, SourceEvent::Yes),
            Answer::No => self.source(id, SourceEvent::No),
            Answer::Settled => self.source(id, SourceEvent::Settled),
            Answer::NotYet(cursor) => {
                self.source(id, SourceEvent::NotYet)?;
                self.go_on(id, cursor);
                Ok(())
            }
        }
    }

    /// Resumes the stream from the target's cursor, or requests a decision if one is due.
    fn go_on(&mut self, id: HandoffId, from: Cursor) {
        let is_frozen = self.node.source(id) == Some(SourceState::Frozen);
        let Some(sending) = self.node.sending.get_mut(&id) else { return };
        sending.discard();
        if is_frozen && sending.wants_decision {
            sending.has_asked = true;
            self.send(id, Frame::DecideNow);
            return;
        }
        let base = if is_frozen { self.node.clock } else { sending.base };
        sending.stream = Some(Stream { from, base, synced: base, ..Stream::default() });
        if self.node.durable < base {
            self.sync_to_stream();
        }
    }

    /// Syncs the store, because records must be on disk before they are streamed.
    fn sync_to_stream(&mut self) {
        if !planted::is(Bug::StreamUnsynced) {
            self.node.sync();
        }
    }

    /// Reads up to `chunk` more records of the scan. Captured writes may overtake them before they
    /// are sent.
    fn read_piece(&mut self, id: HandoffId, chunk: usize) {
        let ranges = &self.node.decisions.handoffs()[&id].ranges;
        let Some(sending) = self.node.sending.get_mut(&id) else { return };
        let Some(stream) = &mut sending.stream else { return };
        let lacks = |point: Point, version: Version| {
            let is_beyond = stream.from.point.is_none_or(|passed| point > passed);
            is_beyond || (stream.from.lacks(point, version) && !planted::is(Bug::ResumeByPoint))
        };
        let records = self.node.store.records.iter().filter(|((point, _), stored)| {
            ranges.contains(*point)
                && stream.scanned.is_none_or(|passed| *point > passed)
                && lacks(*point, stored.version)
        });
        let piece: Vec<(Point, Stored)> =
            records.take(chunk).map(|((point, _), stored)| (*point, *stored)).collect();
        stream.scanned = piece.last().map(|(point, _)| *point).or(stream.scanned);
        let newest = piece.iter().map(|(_, stored)| stored.version).max().unwrap_or(0);
        let is_unsynced = newest > stream.synced;
        stream.synced = stream.synced.max(newest);
        stream.ahead = Some(piece);
        if is_unsynced {
            self.sync_to_stream();
        }
    }

    /// Sends the chunk that was read. A frozen source follows the last chunk with END.
    fn send_piece(&mut self, id: HandoffId, chunk: usize) {
        let is_frozen = self.node.source(id) == Some(SourceState::Frozen);
        let last = self.node.decisions.handoffs()[&id].ranges.last_point();
        let Some(sending) = self.node.sending.get_mut(&id) else { return };
        let Some(stream) = &mut sending.stream else { return };
        let Some(piece) = stream.ahead.take() else { return };
        stream.done = piece.len() < chunk;
        // Another key may have the same point.
        let passed = stream.scanned.and_then(Point::previous);
        stream.passed = if stream.done { last } else { passed };
        let (claim, is_done) = (stream.claim(), stream.done);
        self.send(id, Frame::Piece(piece, claim));
        if is_done && is_frozen {
            self.send_end(id);
        }
    }

    /// Sends captured writes that are on disk.
    fn drain(&mut self, id: HandoffId) {
        let durable = self.node.durable;
        let Some(sending) = self.node.sending.get_mut(&id) else { return };
        let Some(stream) = &mut sending.stream else { return };
        let is_durable = |(_, one): &&(Point, Stored)| {
            one.version <= durable || planted::is(Bug::StreamUnsynced)
        };
        let n_durable = sending.queue.iter().take_while(is_durable).count();
        let records: Vec<(Point, Stored)> = sending.queue.drain(..n_durable).collect();
        let Some((_, last)) = records.last() else { return };
        stream.drained = stream.drained.max(last.version);
        let claim = stream.claim();
        self.send(id, Frame::Piece(records, claim));
    }

    /// Puts the freeze into effect: syncs, sends the rest of the stream, and sends END.
    fn hold(&mut self, id: HandoffId) {
        let Some(sending) = self.node.sending.get_mut(&id) else { return };
        sending.held = true;
        self.sync_to_stream();
        if !planted::is(Bug::EndBeforeHold) {
            self.drain(id);
            self.send_end(id);
        }
    }

    fn send_end(&mut self, id: HandoffId) {
        let clock = self.node.clock;
        let last = self.node.decisions.handoffs()[&id].ranges.last_point();
        if let Some(sending) = self.node.sending.get_mut(&id) {
            sending.end_clock = Some(clock);
        }
        self.send(id, Frame::End(Cursor { point: last, watermark: clock }, clock));
    }
}
