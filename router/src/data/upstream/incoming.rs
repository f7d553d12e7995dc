//! Shell. Receives a reply that needs memory from the budget, piece by piece.

use std::ops::ControlFlow::{self, Break, Continue};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use resp::{PIECE_BYTES, ProtocolError, ReplyDecoder, Rope};
use tokio::time::Instant;

use super::Destination;
use super::lost::client_of;
use crate::data::channel::Queue;
use crate::data::client::{Delay, Dropped, Piece, ReplyAdmission, RequestOutcome};
use crate::shard_connection::{SPARE_BYTES, reallocate};

/// The reply that is arriving on a connection.
pub(super) struct Incoming {
    to: Destination,
    state: State,
    pieces: Vec<Bytes>,
    /// The end of the reply, from when it is decoded until it is admitted.
    last: Option<Bytes>,
    charged_bytes: usize,
}

enum State {
    /// Elements are copied out of the read buffer whenever they make up a piece.
    Collecting,
    /// A long string is arriving in a buffer of its own, which has been charged.
    Sized,
    /// The connection is not read until there is memory for the next piece.
    Waiting { since: Instant, tried_at: Instant },
    /// The rest of the reply is discarded. `n_bytes` of it have arrived.
    Skipping { dropped: Dropped, n_bytes: usize },
}

/// The connection on which a reply arrives.
pub(super) struct Source<'a> {
    pub(super) decoder: &'a mut ReplyDecoder,
    pub(super) input: &'a mut BytesMut,
    pub(super) queue: &'a mut Queue<Destination>,
    pub(super) now: Instant,
}

impl Incoming {
    /// `whole` is the reply, if it has been decoded in full.
    pub(super) const fn new(to: Destination, whole: Option<Bytes>) -> Self {
        Self { to, state: State::Collecting, pieces: Vec::new(), last: whole, charged_bytes: 0 }
    }

    pub(super) const fn is_waiting(&self) -> bool {
        matches!(self.state, State::Waiting { .. })
    }

    pub(super) const fn is_sized(&self) -> bool {
        matches!(self.state, State::Sized)
    }

    /// Consumes the input. Returns `None` if the reply needs more input, or more memory.
    pub(super) fn advance(
        &mut self,
        source: &mut Source,
    ) -> Result<Option<RequestOutcome>, ProtocolError> {
        loop {
            let step = match &mut self.state {
                State::Collecting | State::Waiting { .. } => self.collect(source)?,
                State::Sized => self.fill(source)?,
                State::Skipping { dropped, n_bytes } => {
                    let before = source.input.len();
                    let is_done = self.last.is_some() || source.decoder.skip(source.input)?;
                    *n_bytes += before - source.input.len();
                    Break(is_done.then(|| match dropped {
                        Dropped::Repeat => RequestOutcome::Dropped(*n_bytes),
                        Dropped::Error(error) => RequestOutcome::Reply(error.clone().into()),
                    }))
                }
            };
            if let Break(outcome) = step {
                return Ok(outcome);
            }
        }
    }

    /// Takes back what the client was charged while the reply was arriving.
    pub(super) fn release(&mut self) {
        let Destination { client, sequence, part } = &self.to;
        let n_bytes = std::mem::take(&mut self.charged_bytes);
        client.state.borrow_mut().accounting().release_reply(*sequence, *part, n_bytes);
    }

    fn collect(&mut self, source: &mut Source) -> Result<Step, ProtocolError> {
        if self.last.is_none() {
            self.last = source.decoder.decode(source.input)?;
        }
        let parsed = source.decoder.parsed_bytes();
        let needed = source.decoder.needed_bytes(source.input);
        if let Some(last) = self.last.clone() {
            if self.admit(last.len(), &last, source.queue, source.now) {
                let last =
                    if self.pieces.is_empty() { last } else { Bytes::copy_from_slice(&last) };
                return Ok(self.finish(last));
            }
        } else if needed <= PIECE_BYTES {
            return Ok(Break(None));
        } else if parsed > SPARE_BYTES {
            let elements = source.input.get(..parsed).unwrap_or_default();
            if self.admit(parsed, elements, source.queue, source.now) {
                self.pieces.push(Bytes::copy_from_slice(&source.decoder.take_parsed(source.input)));
            }
        } else if self.admit(needed.saturating_add(SPARE_BYTES), &[], source.queue, source.now) {
            reallocate(source.input, needed + SPARE_BYTES);
            self.state = State::Sized;
        }
        Ok(if self.is_waiting() { Break(None) } else { Continue(()) })
    }

    fn fill(&mut self, source: &mut Source) -> Result<Step, ProtocolError> {
        let step = match source.decoder.decode(source.input)? {
            Some(last) => self.finish(last),
            None if source.input.len() < source.input.capacity() => return Ok(Break(None)),
            None => {
                let piece = source.decoder.take_parsed(source.input);
                self.pieces.extend((!piece.is_empty()).then_some(piece));
                Continue(())
            }
        };
        // The buffer must be freed with its piece.
        *source.input = BytesMut::from(&source.input[..]);
        self.state = State::Collecting;
        Ok(step)
    }

    fn finish(&mut self, last: Bytes) -> Step {
        self.release();
        let reply = if self.pieces.is_empty() {
            Rope::Whole(last)
        } else {
            self.pieces.push(last);
            Rope::Pieces(std::mem::take(&mut self.pieces))
        };
        Break(Some(RequestOutcome::Reply(reply)))
    }

    /// Asks for the memory of the next piece. If it returns false, the reply waits or is skipped.
    fn admit(
        &mut self,
        n_bytes: usize,
        elements: &[u8],
        queue: &mut Queue<Destination>,
        now: Instant,
    ) -> bool {
        if queue.peek().is_some_and(|request| request.is_dropped) {
            self.skip(Dropped::Repeat);
            return false;
        }
        let Destination { client, sequence, part } = self.to.clone();
        let piece = Piece { sequence, part, n_bytes, elements };
        let is_own = |request: &_| client_of(request) == Some(Rc::as_ptr(&client));
        let delay = match self.state {
            State::Waiting { since, tried_at } => Some(Delay {
                waited: now - since,
                since_last_try: now - tried_at,
                others_waited: queue.iter().find(|it| !is_own(it)).map(|it| now - it.queued_at),
            }),
            _ => None,
        };
        let admission = client.state.borrow_mut().accounting().admit_reply(&piece, delay);
        match admission {
            ReplyAdmission::Keep(n_bytes) => {
                self.charged_bytes += n_bytes;
                self.state = State::Collecting;
                return true;
            }
            ReplyAdmission::Wait => {
                let since = delay.map_or(now, |delay| now - delay.waited);
                self.state = State::Waiting { since, tried_at: now };
            }
            ReplyAdmission::Drop(dropped) => {
                if let Dropped::Repeat = dropped {
                    // If only the first were repeated, it could return a newer value than the rest.
                    queue.drop_replies(is_own);
                    // The reply may take long to end, and a write must not be sent behind it.
                    client.state.borrow_mut().retry.stall();
                }
                self.skip(dropped);
                client.wake();
            }
        }
        false
    }

    fn skip(&mut self, dropped: Dropped) {
        let pieces = std::mem::take(&mut self.pieces);
        let n_bytes = pieces.iter().chain(&self.last).map(Bytes::len).sum();
        self.state = State::Skipping { dropped, n_bytes };
        self.release();
    }
}

/// Whether to go on with the input, or else the outcome if the reply has ended.
type Step = ControlFlow<Option<RequestOutcome>>;
