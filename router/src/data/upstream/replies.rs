//! Shell. Matches the replies on a shard connection with their requests, and delivers them.

use std::io;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use resp::{PIECE_BYTES, ReplyDecoder};
use router_protocol::execution::{Execution, ExecutionTime};
use router_protocol::wakeup::Wakeup;
use router_protocol::{BYE, RangeRefusal, overtaking};

use super::incoming::{Incoming, Source};
use super::{Destination, Upstream};
use crate::audit::SUCCEEDED;
use crate::data::channel::PendingRequest;
use crate::data::client::{RequestOutcome, SHORT_REPLY_BYTES};
use crate::shard_connection::unexpected_reply;

/// Starts the reply to a command in a closed database. Unlike a shard's other LOADING replies, it
/// refuses no range, and is meant for the client.
const CLOSED_DATABASE: &[u8] = b"-LOADING database ";

impl Upstream {
    /// Decodes the buffered replies, delivers them to their clients, and flushes those clients.
    /// Stops at a reply for which there is no memory.
    pub(crate) fn process_replies(
        &self,
        decoder: &mut ReplyDecoder,
        input: &mut BytesMut,
    ) -> io::Result<()> {
        let mut is_between_replies =
            self.incoming.borrow().is_none() || self.receive(decoder, input)?;
        while is_between_replies {
            match decoder.decode(input).map_err(io::Error::other)? {
                Some(notice) if notice.starts_with(b">") => self.on_notice(&notice),
                Some(reply) if reply.len() <= SHORT_REPLY_BYTES || self.has_room_for(&reply) => {
                    self.deliver(RequestOutcome::Reply(reply.into()))?;
                }
                None if input.is_empty() || decoder.needed_bytes(input) <= PIECE_BYTES => break,
                whole => {
                    let to =
                        self.channel.queue.borrow().peek().and_then(|it| it.destination.clone());
                    self.incoming.replace(Some(Incoming::new(to.ok_or_else(unsolicited)?, whole)));
                    is_between_replies = self.receive(decoder, input)?;
                }
            }
        }
        self.flush_clients();
        Ok(())
    }

    fn on_notice(&self, notice: &[u8]) {
        let mut queue = self.channel.queue.borrow_mut();
        if let Some(time) = ExecutionTime::parse(notice) {
            queue.execution.get_or_insert_default().time = Some(time);
        } else if let Some(report) = Execution::parse_report(notice) {
            queue.execution.get_or_insert_default().report = Some(report);
        } else if let Some(answered) = overtaking::parse_notice(notice) {
            queue.on_overtaking(answered);
        } else if let Some(Wakeup::Slot(slot)) = Wakeup::parse(notice) {
            self.lock_waiters.borrow_mut().on_wakeup(slot);
        } else if notice == BYE {
            queue.on_bye();
        } else {
            queue.on_leaving();
        }
    }

    /// Whether the next reply can be delivered without asking the budget. A refusal always can,
    /// because its range would never be resumed if it were dropped.
    fn has_room_for(&self, reply: &Bytes) -> bool {
        let queue = self.channel.queue.borrow();
        let to = queue.peek().and_then(|request| request.destination.as_ref());
        to.is_some_and(|to| {
            let state = to.client.state.borrow();
            state.memory.has_room_for_reply(state.buffers(), reply.len())
        }) || RangeRefusal::parse(reply).is_some()
    }

    /// Continues the incoming reply. Returns whether it has ended.
    #[cold]
    fn receive(&self, decoder: &mut ReplyDecoder, input: &mut BytesMut) -> io::Result<bool> {
        let outcome = {
            let queue = &mut *self.channel.queue.borrow_mut();
            let Some(incoming) = &mut *self.incoming.borrow_mut() else { return Ok(true) };
            let mut source = Source { decoder, input, queue, now: self.channel.thread.now() };
            incoming.advance(&mut source).map_err(io::Error::other)?
        };
        let Some(outcome) = outcome else { return Ok(false) };
        self.incoming.take();
        self.deliver(outcome).map(|()| true)
    }

    #[inline]
    fn deliver(&self, mut outcome: RequestOutcome) -> io::Result<()> {
        let mut queue = self.channel.queue.borrow_mut();
        let request = queue.pop().ok_or_else(unsolicited)?;
        let execution = queue.execution.take();
        drop(queue);
        let time = execution.and_then(|Execution { time, report }| {
            if let Some((report, to)) = report.zip(request.destination.as_ref()) {
                to.client.record_scripts(to.sequence, *report, SUCCEEDED);
            }
            time
        });
        if let RequestOutcome::Reply(reply) = &outcome {
            let start = reply.start();
            let Some(to) = &request.destination else {
                return if start.starts_with(b"+") { Ok(()) } else { Err(unexpected_reply(start)) };
            };
            if start.starts_with(b"-")
                && !start.starts_with(CLOSED_DATABASE)
                && let Some(refusal) = RangeRefusal::parse(start)
            {
                self.channel.queue.borrow_mut().refused(refusal.range(), request.number);
                let waiters = &mut *self.lock_waiters.borrow_mut();
                match refusal {
                    RangeRefusal::Locked(slot) => waiters.add_refused(slot, &to.client),
                    RangeRefusal::Escaped(slot) => waiters.block(slot),
                    RangeRefusal::MissingScript(_) => drop(self.sent_scripts.take()),
                    _ => self.channel.thread.counters.refusals(&refusal).add(1),
                }
                outcome = RequestOutcome::Retry(refusal.into());
            } else if request.is_dropped {
                outcome = RequestOutcome::Dropped(reply.n_bytes());
            } else if let Some(time) = time {
                to.client.record_execution(to.sequence, time.0, time.weighted());
            } else if self.channel.thread.router.is_slow(Duration::ZERO) {
                to.client.record_execution(to.sequence, Duration::ZERO, Duration::ZERO);
            }
        }
        self.finish(request, outcome);
        Ok(())
    }

    pub(super) fn finish(&self, request: PendingRequest<Destination>, outcome: RequestOutcome) {
        let Some(Destination { client, sequence, part }) = request.destination else { return };
        if client.complete(sequence, part, outcome) {
            self.to_flush.borrow_mut().push(client);
        }
    }

    pub(super) fn flush_clients(&self) {
        let mut clients = self.to_flush.take();
        clients.drain(..).for_each(|client| client.flush());
        // Reuse the allocation.
        self.to_flush.replace(clients);
    }
}

fn unsolicited() -> io::Error {
    io::Error::other("the shard sent an unsolicited reply")
}
