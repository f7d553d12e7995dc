//! Pure. The source's end of a handoff stream: it scans stored records, sends captured writes and
//! handles the target's replies.

use handoff::invariants::Stored;
use handoff::{Cursor, HandoffId, SourceEvent, SourceState, Version};
use planted::Bug;
use ring::Point;

use crate::action::SourceAction as Do;
use crate::network::{Frame, Reply};
use crate::scenario::Scenario;
use crate::sending::Stream;
use crate::shell::{CheckResult, Shell};

impl Shell<'_> {
    /// Takes one step in an outgoing handoff.
    pub(crate) fn act(&mut self, scenario: &Scenario, id: HandoffId, what: Do) -> CheckResult {
        match what {
            Do::Connect => self.connect(id),
            Do::Read => {
                self.read_chunk(id, scenario.chunk);
                if !scenario.reads_ahead {
                    self.send_chunk(id, scenario.chunk);
                }
            }
            Do::Send => self.send_chunk(id, scenario.chunk),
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
    pub(crate) fn receive_reply(&mut self, id: HandoffId) -> CheckResult {
        let Some(link) = self.links.of_source(self.shard.index, id) else { return Ok(()) };
        match link.replies.remove(0) {
            Reply::Yes => self.source(id, SourceEvent::Yes),
            Reply::No => self.source(id, SourceEvent::No),
            Reply::Settled => self.source(id, SourceEvent::Settled),
            Reply::NotYet(cursor) => {
                self.source(id, SourceEvent::NotYet)?;
                self.resume_stream(id, cursor);
                Ok(())
            }
        }
    }

    /// Resumes the stream from the target's cursor, or requests a decision if one is due.
    fn resume_stream(&mut self, id: HandoffId, from: Cursor) {
        let is_frozen = self.shard.source(id) == Some(SourceState::Frozen);
        let Some(sending) = self.shard.sending.get_mut(&id) else { return };
        sending.discard();
        if is_frozen && sending.wants_decision {
            sending.decision_requested = true;
            self.send(id, Frame::DecideNow);
            return;
        }
        let base = if is_frozen { self.shard.clock } else { sending.base };
        sending.stream = Some(Stream { from, base, synced: base, ..Stream::default() });
        if self.shard.durable < base {
            self.sync_to_stream();
        }
    }

    /// Syncs the store, because records must be on disk before they are streamed.
    fn sync_to_stream(&mut self) {
        if !planted::is(Bug::StreamUnsynced) {
            self.shard.sync();
        }
    }

    /// Reads up to `chunk` more records of the scan. Captured writes may overtake them before they
    /// are sent.
    fn read_chunk(&mut self, id: HandoffId, chunk: usize) {
        let ranges = &self.shard.decisions.handoffs()[&id].ranges;
        let Some(sending) = self.shard.sending.get_mut(&id) else { return };
        let Some(stream) = &mut sending.stream else { return };
        let lacks = |point: Point, version: Version| {
            let is_beyond = stream.from.point.is_none_or(|passed| point > passed);
            is_beyond || (stream.from.lacks(point, version) && !planted::is(Bug::ResumeByPoint))
        };
        let records = self.shard.store.records.iter().filter(|((point, _), stored)| {
            ranges.contains(*point)
                && stream.scanned.is_none_or(|passed| *point > passed)
                && lacks(*point, stored.version)
        });
        let chunk_records: Vec<(Point, Stored)> =
            records.take(chunk).map(|((point, _), stored)| (*point, *stored)).collect();
        stream.scanned = chunk_records.last().map(|(point, _)| *point).or(stream.scanned);
        let newest = chunk_records.iter().map(|(_, stored)| stored.version).max().unwrap_or(0);
        let is_unsynced = newest > stream.synced;
        stream.synced = stream.synced.max(newest);
        stream.ahead = Some(chunk_records);
        if is_unsynced {
            self.sync_to_stream();
        }
    }

    /// Sends the chunk that was read. A frozen source follows the last chunk with END.
    fn send_chunk(&mut self, id: HandoffId, chunk: usize) {
        let is_frozen = self.shard.source(id) == Some(SourceState::Frozen);
        let last = self.shard.decisions.handoffs()[&id].ranges.last_point();
        let Some(sending) = self.shard.sending.get_mut(&id) else { return };
        let Some(stream) = &mut sending.stream else { return };
        let Some(chunk_records) = stream.ahead.take() else { return };
        stream.done = chunk_records.len() < chunk;
        // Claim only up to the point before the last one scanned, because a real shard may have
        // another key at the same point.
        let passed = stream.scanned.and_then(Point::previous);
        stream.passed = if stream.done { last } else { passed };
        let (claim, is_done) = (stream.claim(), stream.done);
        self.send(id, Frame::Chunk(chunk_records, claim));
        if is_done && is_frozen {
            self.send_end(id);
        }
    }

    /// Sends captured writes that are on disk.
    fn drain(&mut self, id: HandoffId) {
        let durable = self.shard.durable;
        let Some(sending) = self.shard.sending.get_mut(&id) else { return };
        let Some(stream) = &mut sending.stream else { return };
        let is_durable = |(_, one): &&(Point, Stored)| {
            one.version <= durable || planted::is(Bug::StreamUnsynced)
        };
        let n_durable = sending.queue.iter().take_while(is_durable).count();
        let records: Vec<(Point, Stored)> = sending.queue.drain(..n_durable).collect();
        let Some((_, last)) = records.last() else { return };
        stream.drained = stream.drained.max(last.version);
        let claim = stream.claim();
        self.send(id, Frame::Chunk(records, claim));
    }

    /// Puts the freeze into effect: syncs, sends the rest of the stream, and sends END.
    fn hold(&mut self, id: HandoffId) {
        let Some(sending) = self.shard.sending.get_mut(&id) else { return };
        sending.held = true;
        self.sync_to_stream();
        if !planted::is(Bug::EndBeforeHold) {
            self.drain(id);
            self.send_end(id);
        }
    }

    fn send_end(&mut self, id: HandoffId) {
        let clock = self.shard.clock;
        let last = self.shard.decisions.handoffs()[&id].ranges.last_point();
        if let Some(sending) = self.shard.sending.get_mut(&id) {
            sending.end_clock = Some(clock);
        }
        self.send(id, Frame::End(Cursor { point: last, watermark: clock }, clock));
    }
}
