//! Shell. A client's connection: its socket, its input and output buffers, and its lifecycle.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use net::{Stream, canonical};
use resp::{Command, CommandDecoder, Decoded, Limits, ProtocolError, ReadAhead};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::halt::Halt;
use super::patience::{ABANDONED, Patience};
use super::stop::Stop;
use super::submitted::SubmittedPipeline;
use crate::data::output::Output;
use crate::metrics::Counters;
use crate::shard_connection::{SPARE_BYTES, reallocate, reserve_read};

/// Initial and maximum read size. A long argument may exceed the maximum.
const MIN_MAX_READ_BYTES: (usize, usize) = (4 * 1024, 64 * 1024);

/// Where a client's replies go.
pub(crate) enum Sink {
    /// To a RESP connection.
    Stream(Stream),
    /// To the task that submitted a single command.
    Once(Option<oneshot::Sender<Bytes>>),
    /// To the HTTP request that supplies the commands.
    Pipeline(Box<SubmittedPipeline>),
}

impl Sink {
    /// The peer address and the local address; empty if there is no socket.
    pub(super) fn addresses(&self) -> (String, String) {
        let text = |address: io::Result<SocketAddr>| {
            address.map(|address| canonical(address).to_string()).unwrap_or_default()
        };
        let Self::Stream(stream) = self else { return Default::default() };
        (text(stream.peer_addr()), text(stream.local_addr()))
    }
}

/// A connection passes through these states in order, and never goes back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Lifecycle {
    Open,
    /// Reading has stopped, but the commands already received still run and get replies.
    Closing,
    /// The router has disconnected the client, and drops every reply that still arrives for it.
    Closed,
}

/// Decodes a client's input into commands, and writes its output.
pub(crate) struct Connection {
    sink: Sink,
    lifecycle: Lifecycle,
    decoder: CommandDecoder,
    input: BytesMut,
    /// The size of `input` while it is a buffer for one long command, and otherwise 0.
    long_bytes: usize,
    /// A decoded command that waits for memory. It comes before `input`.
    deferred: Option<Box<Command>>,
    /// The bytes that were read or written since the client's pace was last checked.
    pub(super) transferred_bytes: usize,
    /// Input that was read while no command could be accepted. It is decoded after `input`.
    read_ahead: ReadAhead,
    next_read_size: usize,
    write_failed: bool,
    pub(super) output: Output,
    /// What to send after the last reply.
    final_bytes: &'static [u8],
    /// Whether the QUEUED replies are held back, to share one socket write with the reply to EXEC.
    pub(crate) awaits_exec: bool,
    pub(crate) patience: Patience,
    /// Set while no further command may start.
    pub(crate) halt: Option<Halt>,
    /// Set while new commands may be behind a refusal that the client has not seen.
    pub(super) stop: Option<Box<Stop>>,
    /// Under the per-key order, the sequence number of the last command that a deletion waits for.
    pub(super) last_copy: Option<u64>,
    /// Whether the client has ever sent a command without waiting for the previous reply.
    pub(crate) has_pipelined: bool,
}

impl Connection {
    pub(super) fn new(sink: Sink, limits: Limits) -> Self {
        Self {
            sink,
            lifecycle: Lifecycle::Open,
            decoder: CommandDecoder::new(limits),
            input: BytesMut::new(),
            long_bytes: 0,
            deferred: None,
            transferred_bytes: 0,
            read_ahead: ReadAhead::default(),
            next_read_size: MIN_MAX_READ_BYTES.0,
            write_failed: false,
            output: Output::default(),
            final_bytes: b"",
            awaits_exec: false,
            patience: Patience::default(),
            halt: None,
            stop: None,
            last_copy: None,
            has_pipelined: false,
        }
    }

    /// Takes what was read from the socket before this connection was created.
    pub(crate) fn start_with(&mut self, input: BytesMut) {
        self.input = input;
    }

    /// Continues on the current thread, after a move from another one.
    pub(super) fn reregister(&mut self) {
        // Its start was measured on the other thread's clock.
        self.patience.stop_listening();
        if let Sink::Stream(stream) = &mut self.sink
            && let Err(error) = stream.reregister()
        {
            tracing::debug!(%error, "the previous thread keeps polling a client that has moved");
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.lifecycle == Lifecycle::Open
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.lifecycle == Lifecycle::Closed
    }

    /// Whether replies can no longer be delivered. This does not change the lifecycle: commands
    /// that the client sent before it went away are still read and executed.
    pub(crate) fn write_failed(&self) -> bool {
        self.write_failed
    }

    pub(crate) fn stop_reading(&mut self) {
        self.lifecycle = self.lifecycle.max(Lifecycle::Closing);
    }

    /// Stops reading, and arranges for `final_bytes` to follow the last reply.
    pub(crate) fn end_with(&mut self, final_bytes: &'static [u8]) {
        self.stop_reading();
        self.final_bytes = final_bytes;
    }

    /// Stops reading, and drops the input that has not been decoded.
    pub(crate) fn discard_input(&mut self) {
        self.stop_reading();
        self.input = BytesMut::new();
        self.long_bytes = 0;
        self.deferred = None;
        self.read_ahead = ReadAhead::default();
        if let Sink::Pipeline(pipeline) = &mut self.sink {
            pipeline.discard_commands();
        }
    }

    /// The error for all commands that have not started, if none of them may start any more.
    #[inline]
    pub(crate) fn refusal(&self) -> Option<&'static str> {
        if self.is_closed() || self.patience.has_given_up() {
            return Some(ABANDONED);
        }
        self.halt.map(Halt::error)
    }

    /// Like [`Self::refusal`], once a request has waited this long for an unavailable shard or key.
    /// The client may have given up on it.
    pub(crate) fn refusal_after(&mut self, waited: Duration) -> Option<&'static str> {
        if self.patience.gives_up_after(waited) {
            self.discard_input();
        }
        self.refusal()
    }

    /// Whether the client has yet to be sent the error of a lost or refused command.
    #[inline]
    pub(crate) const fn is_halted_or_stopped(&self) -> bool {
        self.halt.is_some() || self.stop.is_some()
    }

    /// Resumes or closes a halted connection, which has no commands left.
    pub(super) fn end_halt(&mut self) {
        match self.halt.take() {
            Some(Halt::LostWrite) if self.has_pipelined => self.stop_reading(),
            Some(Halt::RepliesTooLarge) => self.stop_reading(),
            Some(Halt::LostWrite | Halt::Temporary) | None => {}
        }
    }

    pub(super) fn close(&mut self) {
        self.lifecycle = Lifecycle::Closed;
        self.discard_input();
        self.output.clear();
    }

    /// Releases the socket, and returns it with its final bytes if it should be closed gracefully.
    pub(crate) fn take_stream(&mut self) -> Option<(Stream, &'static [u8])> {
        let is_graceful = self.lifecycle == Lifecycle::Closing && self.is_flushed();
        match std::mem::replace(&mut self.sink, Sink::Once(None)) {
            Sink::Stream(stream) if is_graceful => Some((stream, self.final_bytes)),
            Sink::Stream(_) | Sink::Once(_) | Sink::Pipeline(_) => None,
        }
    }

    pub(crate) fn set_limits(&mut self, limits: Limits) {
        self.decoder.set_limits(limits);
    }

    /// Decodes the next command. Returns `None` until it has arrived in full. One that is longer
    /// than `allowance` stops arriving until it has the buffer it [wants](Self::wanted_bytes).
    #[inline]
    pub(crate) fn decode(&mut self, allowance: usize) -> Result<Option<Decoded>, ProtocolError> {
        if let Some(command) = self.deferred.take() {
            return Ok(Some(Decoded::Command(*command)));
        }
        while self.is_open() || !self.input.is_empty() || !self.read_ahead.is_empty() {
            let decoded = if self.long_bytes > 0 {
                self.decode_long()
            } else {
                self.decoder.decode(&mut self.input)
            };
            match decoded {
                Ok(None) if !self.read_ahead.is_empty() && self.refill(allowance) => {}
                decoded => return decoded,
            }
        }
        let Sink::Pipeline(pipeline) = &mut self.sink else { return Ok(None) };
        Ok(pipeline.next_command())
    }

    /// Decodes from the buffer of a long command, which no other command may keep alive.
    #[cold]
    fn decode_long(&mut self) -> Result<Option<Decoded>, ProtocolError> {
        let decoded = self.decoder.decode(&mut self.input);
        if self.input.capacity() < self.long_bytes {
            self.input = BytesMut::from(&self.input[..]);
            self.long_bytes = 0;
        }
        decoded
    }

    fn refill(&mut self, allowance: usize) -> bool {
        let room =
            if self.long_bytes > 0 { self.long_bytes - self.input.len() } else { usize::MAX };
        self.wanted_bytes(allowance).is_none()
            && self.read_ahead.refill_at_most(&mut self.input, room)
    }

    /// The size of the buffer that the incomplete command needs, if it has outgrown its own.
    #[inline]
    pub(crate) fn wanted_bytes(&self, allowance: usize) -> Option<usize> {
        if self.input.is_empty() {
            return None;
        }
        let needed = self.input.len() + self.decoder.missing_bytes(&self.input).max(1);
        let available = if self.long_bytes > 0 { self.long_bytes } else { allowance };
        // The command keeps its unused capacity alive, so the buffer grows in small steps.
        (needed > available)
            .then(|| needed.max(self.long_bytes + self.long_bytes / 4) + SPARE_BYTES)
    }

    /// Moves the incomplete command to a buffer of `n_bytes`.
    pub(super) fn grow_input(&mut self, n_bytes: usize) {
        reallocate(&mut self.input, n_bytes);
        self.long_bytes = self.input.capacity();
    }

    /// Makes this the next command to be decoded.
    pub(super) fn defer(&mut self, command: Command) {
        self.deferred = Some(Box::new(command));
    }

    /// Whether a long command is arriving, or a command is waiting for memory.
    pub(super) fn has_partial_request(&self) -> bool {
        self.long_bytes > 0 || self.deferred.is_some()
    }

    /// The memory of the input that has not been dispatched, without what was read ahead.
    pub(super) fn input_bytes(&self) -> usize {
        let deferred = self.deferred.as_ref().map_or(0, |command| command.raw().len());
        self.input.len().max(self.long_bytes) + self.decoder.index_bytes() + deferred
    }

    /// Frees the buffers that are empty.
    pub(super) fn shrink(&mut self) {
        if self.input.is_empty() {
            self.input = BytesMut::new();
        }
        if self.output.is_empty() {
            self.output = Output::default();
        }
    }

    /// Whether all output has reached the socket or been dropped. TLS keeps some bytes back while
    /// the socket is full.
    pub(super) fn is_flushed(&self) -> bool {
        let needs_flush = matches!(&self.sink, Sink::Stream(stream) if stream.needs_flush());
        self.output.is_empty() && (!needs_flush || self.write_failed)
    }

    /// Whether nothing is buffered in either direction, not even a part of a command.
    pub(super) fn is_idle(&self) -> bool {
        self.is_flushed() && !self.has_input()
    }

    /// Whether any part of a command has been received, but not dispatched.
    pub(crate) fn has_input(&self) -> bool {
        self.deferred.is_some()
            || !self.read_ahead.is_empty()
            || !self.decoder.is_between_commands(&self.input)
    }

    /// Like [`Self::has_input`], but also counts the rest of a pipeline that has come over HTTP.
    #[inline]
    pub(crate) fn has_more_commands(&self) -> bool {
        self.has_input() || matches!(&self.sink, Sink::Pipeline(it) if it.has_commands())
    }

    /// Whether the client is known to send commands without waiting for replies.
    pub(crate) fn is_pipelining(&self) -> bool {
        self.has_pipelined || self.has_more_commands()
    }

    /// Whether so little input is buffered that another read needs no extra memory.
    pub(super) fn has_input_room(&self) -> bool {
        self.input.len() < MIN_MAX_READ_BYTES.0 / 2
            && self.read_ahead.is_empty()
            && !self.has_partial_request()
    }

    pub(super) fn ahead_bytes(&self) -> usize {
        self.read_ahead.len()
    }

    /// Whether the commands come from a RESP connection.
    pub(crate) fn is_stream(&self) -> bool {
        matches!(self.sink, Sink::Stream(_))
    }

    /// Whether the commands come from `POST /pipeline`.
    pub(crate) fn is_pipeline(&self) -> bool {
        matches!(self.sink, Sink::Pipeline(_))
    }

    /// Whether they come from one that needs no order between different keys.
    pub(crate) fn is_ordered_per_key(&self) -> bool {
        matches!(&self.sink, Sink::Pipeline(pipeline) if pipeline.is_ordered_per_key)
    }

    /// Whether they come from one whose user has been revoked or restricted since.
    pub(super) fn is_revoked(&self) -> bool {
        matches!(&self.sink, Sink::Pipeline(pipeline) if (pipeline.is_revoked)())
    }

    pub(super) fn submitted_bytes(&self) -> usize {
        if let Sink::Pipeline(pipeline) = &self.sink { pipeline.reply_bytes() } else { 0 }
    }

    #[cfg(feature = "testing")]
    pub(crate) fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// Reads once from the socket. If the client `is_paused`, reads into the read-ahead buffer.
    pub(crate) fn poll_read(
        &mut self,
        is_paused: bool,
        allowance: usize,
        counters: &Counters,
        now: Instant,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        self.patience.listen(now);
        let Sink::Stream(stream) = &mut self.sink else { return Poll::Pending };
        // Treat a reset like EOF, so that the commands already received are still executed.
        let mut read = |to: &mut BytesMut, max_bytes: usize| {
            let mut to = to.limit(max_bytes);
            pin!(stream.read_buf(&mut to)).poll(cx).map(|n| n.unwrap_or(0))
        };
        let missing = self.decoder.missing_bytes(&self.input);
        let n = if is_paused {
            let polled = read(self.read_ahead.write_buffer(), usize::MAX);
            if self.read_ahead.is_empty() {
                // Most blocked clients send nothing, and need no buffer.
                self.read_ahead = ReadAhead::default();
            }
            ready!(polled)
        } else if self.long_bytes > 0 {
            ready!(read(&mut self.input, missing + MIN_MAX_READ_BYTES.1))
        } else {
            let capacity = missing.max(self.next_read_size).min(allowance);
            reserve_read(&mut self.input, capacity);
            let n = ready!(read(&mut self.input, usize::MAX));
            // A read that filled the buffer suggests that more is waiting, so read more next time.
            if self.input.len() >= capacity.min(self.input.capacity()) {
                self.next_read_size = (self.next_read_size * 2).min(MIN_MAX_READ_BYTES.1);
            }
            n
        };
        counters.input_bytes.add(n);
        self.transferred_bytes += n;
        if n == 0 {
            self.patience.on_end_of_input(now);
            self.stop_reading();
        }
        self.patience.stop_listening();
        Poll::Ready(())
    }

    /// Writes as much output as the socket accepts, and drops the output if the write fails. A
    /// [`Sink::Once`] gets all its output at once, when `is_complete` is set.
    pub(super) fn flush(&mut self, is_complete: bool, counters: &Counters, cx: &mut Context<'_>) {
        self.awaits_exec = false;
        match &mut self.sink {
            Sink::Stream(stream) => {
                while !self.output.is_empty() {
                    match self.output.poll_write(stream, cx) {
                        Poll::Ready(Ok(n)) => {
                            counters.output_bytes.add(n);
                            self.transferred_bytes += n;
                            self.output.advance(n);
                        }
                        Poll::Ready(Err(_)) => {
                            self.write_failed = true;
                            self.output.clear();
                        }
                        Poll::Pending => return,
                    }
                }
                if stream.needs_flush()
                    && let Poll::Ready(Err(_)) = Pin::new(stream).poll_flush(cx)
                {
                    self.write_failed = true;
                }
            }
            Sink::Once(sender) if is_complete && !self.output.is_empty() => {
                let reply = self.output.take();
                if let Some(sender) = sender.take() {
                    // The submitter may have gone away, in which case nobody needs the reply.
                    let _ = sender.send(reply);
                }
            }
            // Closing drops pending commands, which must not look like their completion.
            Sink::Pipeline(pipeline) if self.lifecycle != Lifecycle::Closed => {
                pipeline.collect(&mut self.output, is_complete);
                if pipeline.is_over_limit() {
                    self.halt = Some(Halt::RepliesTooLarge);
                }
            }
            Sink::Once(_) | Sink::Pipeline(_) => {}
        }
    }
}
