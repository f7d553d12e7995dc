//! Pure. The request queue of one shard connection: unsent bytes, requests awaiting replies, and
//! the ranges that the shard refuses on this connection until the router sends RINGKV.RESUME.
//!
//! To preserve order, a shard that refuses a range keeps refusing it, so a later command cannot
//! overtake a refused one. When a refusal arrives, the queue refuses that range too, and awaits the
//! replies to all requests then pending (the barrier). Only then does it tell the shard to resume.
//! Each client therefore sees all its refusals before it can send another command to the range.

use std::collections::VecDeque;

use bytes::Bytes;
use receipts::{RouterSession, SessionId};
use ring::{Point, RingRange};
use router_protocol::Header;
use router_protocol::execution::Execution;
use router_protocol::overtaking::Answered;
use tokio::time::Instant;

use crate::data::output::Output;

/// A queued or sent request that has no reply yet.
pub(crate) struct PendingRequest<T> {
    /// `None` for the router's own requests.
    pub(crate) destination: Option<T>,
    /// Whether the request may modify data, so that its receipt matters if the connection is lost.
    pub(crate) writes: bool,
    /// Whether the reply must be dropped, because an earlier read of the client will be repeated.
    pub(crate) is_dropped: bool,
    pub(crate) queued_at: Instant,
    /// How many requests precede this one on the connection.
    pub(crate) number: u64,
    /// The offset in the connection's byte stream at which the request ends.
    end_offset: u64,
}

/// A refused range.
#[derive(Debug)]
struct RefusedRange {
    range: RingRange,
    /// The number of requests queued when the refusal arrived. All of them must get replies first.
    barrier: u64,
}

/// A number that is never reached. As a barrier, it marks a connection that the shard is ending.
const NEVER: u64 = u64::MAX;

/// The requests that were pending when a connection was lost.
pub(crate) struct LostRequests<T> {
    /// Requests written to the stream in full, which may have been applied.
    pub(crate) sent: Vec<PendingRequest<T>>,
    /// Requests that were not applied: not fully written, or still pending at `BYE`.
    pub(crate) unsent: Vec<PendingRequest<T>>,
    /// The session, if the shard may know it.
    pub(crate) session: Option<SessionId>,
    /// When the shard last made progress.
    pub(crate) silent_since: Instant,
}

/// The pending requests and refused ranges of one connection.
pub(crate) struct Queue<T> {
    output: Output,
    pending: VecDeque<PendingRequest<T>>,
    refused: Vec<RefusedRange>,
    /// Bytes queued and bytes written since the connection opened.
    queued_bytes: u64,
    written_bytes: u64,
    /// Requests queued since the connection opened.
    n_queued: u64,
    /// How many of the pending requests the next reply overtakes.
    n_overtaken: usize,
    /// What the shard has reported for the next reply.
    pub(crate) execution: Option<Execution>,
    /// The start of the reply timeout. It restarts when input arrives, when a request enters an
    /// empty queue, and when bytes of the oldest pending request are written.
    last_progress_at: Instant,
    /// Whether the shard has sent `BYE`, which means it executed none of the pending requests.
    has_received_bye: bool,
    /// `None` while disconnected, and on a connection that carries no writes.
    session: Option<RouterSession>,
    /// The number of the request that has opened the session, or `NEVER`.
    opening: u64,
}

impl<T> Queue<T> {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            output: Output::default(),
            pending: VecDeque::new(),
            refused: Vec::new(),
            queued_bytes: 0,
            written_bytes: 0,
            n_queued: 0,
            n_overtaken: 0,
            execution: None,
            last_progress_at: now,
            has_received_bye: false,
            session: None,
            opening: NEVER,
        }
    }

    /// Numbers the queued requests as the shard will, on a connection that has had `n_requests`.
    pub(crate) fn on_connected(
        &mut self,
        n_requests: u64,
        session: Option<RouterSession>,
        now: Instant,
    ) {
        self.session = session;
        self.opening = session.and_then(RouterSession::id).map_or(NEVER, |_| n_requests - 1);
        self.last_progress_at = now;
        self.n_queued = n_requests;
        for request in &mut self.pending {
            request.number = self.n_queued;
            self.n_queued += 1;
        }
    }

    /// Tells the shard which receipts it can delete. Returns whether it has queued a request.
    pub(crate) fn acknowledge(&mut self, now: Instant) -> bool {
        let (unanswered, next) = (self.lowest_unanswered(), self.n_queued);
        let due = self.session.as_mut().and_then(|session| session.acknowledge(unanswered, next));
        let Some(due) = due else { return false };
        self.opening = self.opening.min(next);
        self.push(due.command().raw(), None, false, now);
        true
    }

    /// The connection's session, once the shard has answered its opening.
    pub(crate) fn session(&self) -> Option<SessionId> {
        self.session.filter(|_| self.opening < self.lowest_unanswered())?.id()
    }

    fn lowest_unanswered(&self) -> u64 {
        self.pending.front().map_or(self.n_queued, |request| request.number)
    }

    /// Whether the point is in a refused range.
    #[inline]
    pub(crate) fn refuses_point(&self, point: Point) -> bool {
        !self.refused.is_empty() && self.refused.iter().any(|refused| refused.range.contains(point))
    }

    /// Whether the range overlaps a refused range.
    pub(crate) fn refuses_range(&self, range: &RingRange) -> bool {
        self.refused.iter().any(|refused| refused.range.intersection(range).is_some())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Queues a client's request behind its header.
    #[inline]
    pub(crate) fn push_request(
        &mut self,
        (header, frame): (&Header, &Bytes),
        destination: Option<T>,
        writes: bool,
        now: Instant,
    ) {
        let queued_bytes = self.output.len();
        self.output.write(|out| {
            out.extend_from_slice(&header.encode());
            if let Some(suffix) = header.suffix() {
                out.extend_from_slice(&suffix);
            }
        });
        self.queued_bytes += (self.output.len() - queued_bytes) as u64;
        self.push(frame, destination, writes, now);
    }

    #[inline]
    pub(crate) fn push(
        &mut self,
        frame: &Bytes,
        destination: Option<T>,
        writes: bool,
        now: Instant,
    ) {
        if self.pending.is_empty() {
            self.last_progress_at = now;
        }
        self.output.push(frame);
        self.queued_bytes += frame.len() as u64;
        self.pending.push_back(PendingRequest {
            destination,
            writes,
            is_dropped: false,
            queued_at: now,
            number: self.n_queued,
            end_offset: self.queued_bytes,
        });
        self.n_queued += 1;
    }

    pub(crate) fn output(&self) -> &Output {
        &self.output
    }

    /// Lets `writer` remove from the output what it writes. Only bytes of the oldest request count
    /// as progress, so that later requests do not extend its timeout.
    #[inline]
    pub(crate) fn write<R>(&mut self, now: Instant, writer: impl FnOnce(&mut Output) -> R) -> R {
        let queued_bytes = self.output.len();
        let result = writer(&mut self.output);
        let n_bytes = queued_bytes - self.output.len();
        if n_bytes > 0
            && self.pending.front().is_some_and(|first| first.end_offset > self.written_bytes)
        {
            self.last_progress_at = now;
        }
        self.written_bytes += n_bytes as u64;
        result
    }

    /// Records which request the next reply answers. If that is not pending, the reply has none.
    pub(crate) fn on_overtaking(&mut self, answered: Answered) {
        self.n_overtaken = match answered {
            Answered::Number(number) => {
                self.pending.binary_search_by_key(&number, |it| it.number).unwrap_or(usize::MAX)
            }
            Answered::Position(position) => position,
        };
    }

    /// The request that the next reply belongs to.
    pub(crate) fn peek(&self) -> Option<&PendingRequest<T>> {
        self.pending.get(self.n_overtaken)
    }

    /// The pending requests, from the oldest on.
    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &PendingRequest<T>> {
        self.pending.iter()
    }

    /// Marks the matching requests as [dropped](PendingRequest::is_dropped).
    pub(crate) fn drop_replies(&mut self, matches: impl Fn(&PendingRequest<T>) -> bool) {
        self.pending.iter_mut().for_each(|request| request.is_dropped |= matches(request));
    }

    /// Removes the request that the next reply belongs to.
    #[inline]
    pub(crate) fn pop(&mut self) -> Option<PendingRequest<T>> {
        match std::mem::take(&mut self.n_overtaken) {
            0 => self.pending.pop_front(),
            position => self.pending.remove(position),
        }
    }

    /// Records a range that the shard has refused in its reply to request `number`.
    pub(crate) fn refused(&mut self, range: RingRange, number: u64) {
        let known = self.refused.iter().any(|refused| {
            number < refused.barrier
                && refused.range.start() <= range.start()
                && range.last() <= refused.range.last()
        });
        if !known {
            self.refused.push(RefusedRange { range, barrier: self.n_queued });
        }
    }

    /// Refuses all new requests because the shard is ending the connection, to shut down or to
    /// require TLS. Pending ones still get replies.
    pub(crate) fn on_leaving(&mut self) {
        self.refused.push(RefusedRange { range: RingRange::FULL, barrier: NEVER });
    }

    /// Whether the shard has announced the end of the connection.
    pub(crate) fn is_leaving(&self) -> bool {
        self.refused.iter().any(|refused| refused.barrier == NEVER)
    }

    /// Records that the shard has replied to everything it executed and accepts nothing more.
    pub(crate) fn on_bye(&mut self) {
        self.has_received_bye = true;
    }

    pub(crate) fn has_received_bye(&self) -> bool {
        self.has_received_bye
    }

    /// Reopens the ranges whose barrier has been reached, and tells the shard to resume them.
    pub(crate) fn resume(&mut self, now: Instant) {
        if self.refused.is_empty() {
            return;
        }
        let mut resumed = Vec::new();
        let oldest = self.lowest_unanswered();
        self.refused.retain(|refused| {
            let reached = refused.barrier <= oldest;
            if reached {
                resumed.push(refused.range);
            }
            !reached
        });
        for range in &resumed {
            self.push(router_protocol::resume(*range).raw(), None, false, now);
        }
    }

    /// Restarts the reply timeout, after connecting or receiving input.
    pub(crate) fn made_progress(&mut self, now: Instant) {
        self.last_progress_at = now;
    }

    /// The start of the reply timeout, or `None` if no request is pending.
    pub(crate) fn silent_since(&self) -> Option<Instant> {
        (!self.pending.is_empty()).then_some(self.last_progress_at)
    }

    /// Removes the requests that match. Must only be called while disconnected.
    pub(crate) fn remove(
        &mut self,
        matches: impl Fn(&PendingRequest<T>) -> bool,
    ) -> Vec<PendingRequest<T>> {
        let mut removed = Vec::new();
        if !self.pending.iter().any(&matches) {
            return removed;
        }
        let mut frames = self.output.take();
        let mut offset = self.written_bytes;
        self.queued_bytes = offset;
        for request in std::mem::take(&mut self.pending) {
            let len = request.end_offset - std::mem::replace(&mut offset, request.end_offset);
            let frame = frames.split_to(usize::try_from(len).unwrap_or(frames.len()));
            if matches(&request) {
                removed.push(request);
            } else {
                self.output.push(&frame);
                self.queued_bytes += len;
                self.pending.push_back(PendingRequest { end_offset: self.queued_bytes, ..request });
            }
        }
        removed
    }

    /// Removes the requests queued at or before `limit`. Must only be called while disconnected.
    pub(crate) fn expire(&mut self, limit: Instant) -> Vec<PendingRequest<T>> {
        let mut expired = Vec::new();
        while self.pending.front().is_some_and(|request| request.queued_at <= limit) {
            let Some(request) = self.pending.pop_front() else { break };
            let len = request.end_offset - self.written_bytes;
            self.output.advance(usize::try_from(len).unwrap_or(usize::MAX));
            self.written_bytes = request.end_offset;
            expired.push(request);
        }
        expired
    }

    /// Removes all pending requests after the connection was lost, and resets the queue.
    pub(crate) fn take_lost(&mut self, now: Instant) -> LostRequests<T> {
        let old = std::mem::replace(self, Self::new(now));
        let may_be_applied = |request: &PendingRequest<T>| {
            !old.has_received_bye && request.end_offset <= old.written_bytes
        };
        let (sent, unsent) = old.pending.into_iter().partition(may_be_applied);
        LostRequests {
            sent,
            unsent,
            session: old.session.and_then(RouterSession::id),
            silent_since: old.last_progress_at,
        }
    }
}

#[cfg(test)]
mod tests;
