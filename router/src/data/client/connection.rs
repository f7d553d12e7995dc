//! Shell. A client's connection: its socket, its input and output buffers, and its lifecycle.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use net::{Stream, canonical};
use resp::{CommandDecoder, Decoded, Limits, ProtocolError, ReadAhead};
use tokio::io::{AsyncReadExt, AsyncWrite};
use tokio::sync::oneshot;

use super::submitted::SubmittedPipeline;
use crate::data::output::Output;
use crate::metrics::Counters;

/// Initial and maximum read size. A long argument may exceed the maximum.
const MIN_MAX_READ_BYTES: (usize, usize) = (4 * 1024, 64 * 1024);
/// Maximum buffer space reserved at a time for a long argument.
const LONG_READ_BYTES: usize = 1024 * 1024;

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
    /// Input that was read while no command could be accepted. It is decoded after `input`.
    read_ahead: ReadAhead,
    next_read_size: usize,
    write_failed: bool,
    pub(super) output: Output,
    /// What to send after the last reply.
    final_bytes: &'static [u8],
    /// Whether the QUEUED replies are held back, to share one socket write with the reply to EXEC.
    pub(crate) awaits_exec: bool,
}

impl Connection {
    pub(super) fn new(sink: Sink, limits: Limits) -> Self {
        Self {
            sink,
            lifecycle: Lifecycle::Open,
            decoder: CommandDecoder::new(limits),
            input: BytesMut::new(),
            read_ahead: ReadAhead::default(),
            next_read_size: MIN_MAX_READ_BYTES.0,
            write_failed: false,
            output: Output::default(),
            final_bytes: b"",
            awaits_exec: false,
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
        self.input.clear();
        self.read_ahead = ReadAhead::default();
        if let Sink::Pipeline(pipeline) = &mut self.sink {
            pipeline.discard_commands();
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

    /// Decodes the next command. Returns `None` until it has arrived in full.
    #[inline]
    pub(crate) fn decode(&mut self) -> Result<Option<Decoded>, ProtocolError> {
        while self.is_open() || !self.input.is_empty() || !self.read_ahead.is_empty() {
            match self.decoder.decode(&mut self.input) {
                Ok(None) if self.read_ahead.refill(&mut self.input) => {}
                decoded => return decoded,
            }
        }
        let Sink::Pipeline(pipeline) = &mut self.sink else { return Ok(None) };
        Ok(pipeline.next_command())
    }

    /// Whether all output has reached the socket or been dropped. TLS keeps some bytes back while
    /// the socket is full.
    pub(super) fn is_flushed(&self) -> bool {
        let needs_flush = matches!(&self.sink, Sink::Stream(stream) if stream.needs_flush());
        self.output.is_empty() && (!needs_flush || self.write_failed)
    }

    /// Whether nothing is buffered in either direction, not even a part of a command.
    pub(super) fn is_idle(&self) -> bool {
        self.is_flushed()
            && self.read_ahead.is_empty()
            && self.decoder.is_between_commands(&self.input)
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

    pub(super) fn submitted_bytes(&self) -> usize {
        if let Sink::Pipeline(pipeline) = &self.sink { pipeline.n_bytes() } else { 0 }
    }

    pub(crate) fn input(&mut self) -> &mut BytesMut {
        &mut self.input
    }

    /// Reads once from the socket. If the client `is_paused`, reads into the read-ahead buffer.
    pub(crate) fn poll_read(
        &mut self,
        is_paused: bool,
        counters: &Counters,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let Sink::Stream(stream) = &mut self.sink else { return Poll::Pending };
        // Treat a reset like EOF, so that the commands already received are still executed.
        let mut read =
            |to: &mut BytesMut| pin!(stream.read_buf(to)).poll(cx).map(|n| n.unwrap_or(0));
        let n = if is_paused {
            ready!(read(self.read_ahead.write_buffer()))
        } else {
            let missing = self.decoder.missing_bytes(&self.input).min(LONG_READ_BYTES);
            let capacity = missing.max(self.next_read_size);
            self.input.reserve(capacity);
            let n = ready!(read(&mut self.input));
            // A read that filled the buffer suggests that more is waiting, so read more next time.
            if self.input.len() >= capacity.min(self.input.capacity()) {
                self.next_read_size = (self.next_read_size * 2).min(MIN_MAX_READ_BYTES.1);
            }
            n
        };
        counters.input_bytes.add(n);
        if n == 0 {
            self.stop_reading();
        }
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
            }
            Sink::Once(_) | Sink::Pipeline(_) => {}
        }
    }
}
