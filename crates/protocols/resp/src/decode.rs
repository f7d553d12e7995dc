//! Pure. The server-side decoder, which extracts commands from a byte stream.

use std::mem;

use bytes::{Buf, BytesMut};

use crate::command::{Command, Span, Spans};
use crate::error::{LimitExceeded, ProtocolError};
use crate::inline;
use crate::limits::{Limits, MAX_BULK_BYTES};
use crate::number::{self, NumberLine};

/// The first byte of a TLS handshake. A web page may control the bytes that follow, so they are
/// never parsed as inline commands.
const TLS_HANDSHAKE: u8 = 0x16;

/// One item produced by [`CommandDecoder`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decoded {
    /// A command to run.
    Command(Command),
    /// A command that exceeded a limit. [`LimitExceeded::encode`] writes the error reply.
    Rejected(LimitExceeded),
}

/// Incrementally decodes the commands of one connection.
///
/// The caller appends to the buffer as bytes arrive and must not remove anything from it, because
/// the decoder remembers its position.
#[derive(Debug)]
pub struct CommandDecoder {
    limits: Limits,
    /// See [`Self::admit_stored_values`].
    max_stored_bytes: usize,
    state: State,
    /// The current frame in [`State::Frame`]. Stored outside the enum so that it is built in place.
    frame: Frame,
}

#[derive(Debug)]
enum State {
    /// Before the first byte of a command.
    Start,
    /// In an inline command whose first `scanned` bytes contain no newline.
    Inline { scanned: usize },
    /// In an array of bulk strings.
    Frame,
    /// Discarding the rest of a frame that exceeded a limit.
    Skip(Skip),
    /// A protocol error occurred, so the rest of the stream cannot be parsed.
    Failed(ProtocolError),
}

/// A frame in the buffer, parsed up to the header of its next argument.
#[derive(Debug, Default)]
struct Frame {
    args_left: usize,
    position: usize,
    spans: Spans,
}

/// A rejected frame. The bytes received so far have been removed from the buffer.
#[derive(Debug)]
struct Skip {
    rejection: LimitExceeded,
    args_left: usize,
    /// Remaining bytes of the argument being discarded, excluding its CRLF.
    bulk_left: Option<usize>,
}

impl CommandDecoder {
    /// Creates a decoder for a new connection.
    pub fn new(limits: Limits) -> Self {
        let mut decoder =
            Self { limits, max_stored_bytes: 0, state: State::Start, frame: Frame::default() };
        decoder.set_limits(limits);
        decoder
    }

    /// Removes the next command from `buffer`. Returns `None` if more bytes are needed.
    ///
    /// Empty lines and empty arrays are skipped, as in Redis. After an error, every further call
    /// returns the same error.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Decoded>, ProtocolError> {
        let result = self.advance(buffer);
        if let Err(error) = result {
            self.state = State::Failed(error);
        }
        result
    }

    /// Returns how many more bytes the current argument needs, or 0 if unknown. This is only a hint
    /// for sizing the next read: the peer controls the value, so do not allocate it all up front.
    pub fn missing_bytes(&self, buffer: &BytesMut) -> usize {
        let State::Frame = self.state else { return 0 };
        let frame = &self.frame;
        match read_header(buffer.get(frame.position..).unwrap_or_default()) {
            Ok(Some((size, bytes))) => (frame.position + size + bytes + 2)
                .min(self.limits.max_command_bytes.max(self.max_stored_bytes))
                .saturating_sub(buffer.len()),
            _ => 0,
        }
    }

    /// The memory for the positions of the arguments of the incomplete command, in bytes.
    #[inline]
    pub fn index_bytes(&self) -> usize {
        match &self.frame.spans {
            Spans::Inline { .. } => 0,
            Spans::Heap(spans) => spans.capacity() * size_of::<Span>(),
        }
    }

    /// Replaces the limits, starting with the next command.
    pub fn set_limits(&mut self, limits: Limits) {
        let max_command_bytes = limits.max_command_bytes.min(u32::MAX as usize);
        self.limits = Limits { max_command_bytes, ..limits };
    }

    /// Lets the commands that restore or move one value carry up to `max_bytes`, whatever the other
    /// limits are. The value may have been stored while those were higher.
    pub const fn admit_stored_values(&mut self, max_bytes: usize) {
        self.max_stored_bytes = max_bytes;
    }

    /// Whether the decoder has not begun to read the next command.
    #[inline]
    pub const fn is_at_start(&self) -> bool {
        matches!(self.state, State::Start)
    }

    /// Whether there is no partially received command.
    pub fn is_between_commands(&self, buffer: &BytesMut) -> bool {
        self.is_at_start() && buffer.is_empty()
    }

    fn advance(&mut self, buffer: &mut BytesMut) -> Result<Option<Decoded>, ProtocolError> {
        loop {
            match &mut self.state {
                State::Start => match buffer.first() {
                    None => return Ok(None),
                    Some(b'*') => {
                        if !self.start_frame(buffer)? {
                            return Ok(None);
                        }
                    }
                    Some(&TLS_HANDSHAKE) => return Err(ProtocolError::Tls),
                    Some(_) => self.state = State::Inline { scanned: 0 },
                },
                State::Frame => match self.advance_frame(buffer)? {
                    Progress::Partial => return Ok(None),
                    Progress::Done => {
                        self.state = State::Start;
                        return Ok(Some(Decoded::Command(self.frame.take(buffer))));
                    }
                    Progress::Rejected(rejection) => {
                        let args_left = self.frame.args_left;
                        buffer.advance(self.frame.position);
                        self.frame = Frame::default();
                        self.state = State::Skip(Skip { rejection, args_left, bulk_left: None });
                    }
                },
                State::Skip(skip) => {
                    if !skip.advance(buffer)? {
                        return Ok(None);
                    }
                    let rejection = skip.rejection;
                    self.state = State::Start;
                    return Ok(Some(Decoded::Rejected(rejection)));
                }
                State::Inline { scanned } => {
                    let Some(line) = take_line(buffer, scanned, self.limits.max_inline_bytes)?
                    else {
                        return Ok(None);
                    };
                    self.state = State::Start;
                    if let Some(decoded) = self.inline_command(&line)? {
                        return Ok(Some(decoded));
                    }
                }
                State::Failed(error) => return Err(*error),
            }
        }
    }

    /// Reads an array header. Returns false if it is incomplete.
    #[inline]
    fn start_frame(&mut self, buffer: &mut BytesMut) -> Result<bool, ProtocolError> {
        let (count, header_size) = match number::read_line(buffer.get(1..).unwrap_or_default()) {
            NumberLine::Partial => return Ok(false),
            NumberLine::Invalid => return Err(ProtocolError::InvalidMultibulkLength),
            NumberLine::Number { value, size } => (value, 1 + size),
        };
        if count > i64::from(i32::MAX) {
            return Err(ProtocolError::InvalidMultibulkLength);
        }
        let Some(args_left) = usize::try_from(count).ok().filter(|count| *count > 0) else {
            buffer.advance(header_size);
            return Ok(true);
        };
        self.state = if args_left > self.limits.max_args {
            buffer.advance(header_size);
            let rejection =
                LimitExceeded::TooManyArguments { count: args_left, limit: self.limits.max_args };
            State::Skip(Skip { rejection, args_left, bulk_left: None })
        } else {
            self.frame.args_left = args_left;
            self.frame.position = header_size;
            State::Frame
        };
        Ok(true)
    }

    #[inline]
    fn advance_frame(&mut self, buffer: &[u8]) -> Result<Progress, ProtocolError> {
        // A second call of `advance` would keep it from being inlined.
        let mut raised = None;
        loop {
            match self.frame.advance(buffer, raised.as_ref().unwrap_or(&self.limits))? {
                Progress::Rejected(_) if raised.is_none() && self.is_stored_value(buffer) => {
                    raised = Some(Limits::for_values(self.max_stored_bytes));
                }
                progress => return Ok(progress),
            }
        }
    }

    #[cold]
    fn is_stored_value(&self, buffer: &[u8]) -> bool {
        let is = |index, name| {
            self.frame.spans.get_in(index, buffer).is_some_and(|arg| crate::is_keyword(arg, name))
        };
        let index = if is(0, "RINGKV.IN") || is(0, "RINGKV.ALONE") { 2 } else { 0 };
        self.max_stored_bytes > self.limits.max_bulk_bytes
            && ["SET", "RESTORE", "RINGKV.LOAD", "RINGKV.RENAME"].iter().any(|name| is(index, name))
    }

    fn inline_command(&self, line: &[u8]) -> Result<Option<Decoded>, ProtocolError> {
        let args = inline::split(line)?;
        let Limits { max_args, max_bulk_bytes, max_command_bytes, .. } = self.limits;
        if args.is_empty() {
            return Ok(None);
        }
        let longest = args.iter().map(Vec::len).max().unwrap_or(0);
        let rejection = if args.len() > max_args {
            LimitExceeded::TooManyArguments { count: args.len(), limit: max_args }
        } else if longest > max_bulk_bytes {
            LimitExceeded::ArgumentTooLarge { bytes: longest, limit: max_bulk_bytes }
        } else {
            let command = Command::new(&args);
            if command.raw().len() <= max_command_bytes {
                return Ok(Some(Decoded::Command(command)));
            }
            LimitExceeded::CommandTooLarge { limit: max_command_bytes }
        };
        Ok(Some(Decoded::Rejected(rejection)))
    }
}

enum Progress {
    Partial,
    Done,
    Rejected(LimitExceeded),
}

impl Frame {
    /// Whether to accept an argument slightly over the limit. The DUMP payload of a value that is
    /// within the limit can be that large, so commands that may carry one get extra room. RINGKV.IN
    /// and RINGKV.EXEC wrap commands that a router has already checked. The argument of
    /// RINGKV.TXN holds many values, so only the limit on the whole command applies to it.
    #[cold]
    fn allows_oversized_payload(&self, buffer: &[u8], bytes: usize, limits: &Limits) -> bool {
        let name = self.spans.get_in(0, buffer).unwrap_or_default();
        if crate::is_keyword(name, "RINGKV.TXN") {
            return true;
        }
        let carriers = [
            "RESTORE",
            "RINGKV.RENAME",
            "RINGKV.IN",
            "RINGKV.ALONE",
            "RINGKV.EXEC",
            "RINGKV.SCRIPTS",
        ];
        bytes - limits.max_bulk_bytes <= crate::MAX_PAYLOAD_OVERHEAD_BYTES
            && carriers.iter().any(|carrier| crate::is_keyword(name, carrier))
    }

    /// Parses the arguments that are complete in `buffer`.
    #[inline]
    fn advance(&mut self, buffer: &[u8], limits: &Limits) -> Result<Progress, ProtocolError> {
        while self.args_left > 0 {
            let rest = buffer.get(self.position..).unwrap_or_default();
            let Some((size, bytes)) = read_header(rest)? else { return Ok(Progress::Partial) };
            if bytes > limits.max_bulk_bytes
                && !self.allows_oversized_payload(buffer, bytes, limits)
            {
                let limit = limits.max_bulk_bytes;
                return Ok(Progress::Rejected(LimitExceeded::ArgumentTooLarge { bytes, limit }));
            }
            let start = self.position + size;
            let end = start + bytes;
            let Some(span) = Span::new(start, end).filter(|_| end + 2 <= limits.max_command_bytes)
            else {
                let limit = limits.max_command_bytes;
                return Ok(Progress::Rejected(LimitExceeded::CommandTooLarge { limit }));
            };
            match buffer.get(end..).unwrap_or_default() {
                [b'\r', b'\n', ..] => {}
                [] | [b'\r'] => return Ok(Progress::Partial),
                _ => return Err(ProtocolError::ExpectedCrlf),
            }
            self.spans.push(span);
            self.position = end + 2;
            self.args_left -= 1;
        }
        Ok(Progress::Done)
    }

    fn take(&mut self, buffer: &mut BytesMut) -> Command {
        Command::from_parts(buffer.split_to(self.position).freeze(), mem::take(&mut self.spans))
    }
}

impl Skip {
    /// Discards the received part of the frame. Returns true once the whole frame is gone.
    fn advance(&mut self, buffer: &mut BytesMut) -> Result<bool, ProtocolError> {
        while self.args_left > 0 {
            let Some(bulk_left) = &mut self.bulk_left else {
                let Some((size, bytes)) = read_header(buffer)? else { return Ok(false) };
                buffer.advance(size);
                self.bulk_left = Some(bytes);
                continue;
            };
            let dropped = (*bulk_left).min(buffer.len());
            buffer.advance(dropped);
            *bulk_left -= dropped;
            match buffer.as_ref() {
                [] | [b'\r'] => return Ok(false),
                [b'\r', b'\n', ..] => buffer.advance(2),
                _ => return Err(ProtocolError::ExpectedCrlf),
            }
            self.bulk_left = None;
            self.args_left -= 1;
        }
        Ok(true)
    }
}

/// Returns the sizes of an argument's header and payload, or `None` if more bytes are needed.
#[inline]
fn read_header(bytes: &[u8]) -> Result<Option<(usize, usize)>, ProtocolError> {
    let number = match bytes {
        [] => return Ok(None),
        [b'$', number @ ..] => number,
        [got, ..] => return Err(ProtocolError::ExpectedBulk { got: *got }),
    };
    match number::read_line(number) {
        NumberLine::Partial => Ok(None),
        NumberLine::Number { value, size } if (0..=MAX_BULK_BYTES as i64).contains(&value) => {
            Ok(Some((1 + size, value as usize)))
        }
        _ => Err(ProtocolError::InvalidBulkLength),
    }
}

/// Removes a line of at most `max_bytes` from `buffer`, and returns it without its terminator.
fn take_line(
    buffer: &mut BytesMut,
    scanned: &mut usize,
    max_bytes: usize,
) -> Result<Option<BytesMut>, ProtocolError> {
    let fresh = buffer.get(*scanned..).unwrap_or_default();
    let Some(found) = fresh.iter().position(|byte| *byte == b'\n') else {
        *scanned = buffer.len();
        // Allow one extra byte, because the CR may have arrived without its LF.
        return if *scanned > max_bytes + 1 {
            Err(ProtocolError::InlineTooLarge)
        } else {
            Ok(None)
        };
    };
    let mut line = buffer.split_to(*scanned + found);
    buffer.advance(1);
    if line.last() == Some(&b'\r') {
        line.truncate(line.len() - 1);
    }
    if line.len() > max_bytes { Err(ProtocolError::InlineTooLarge) } else { Ok(Some(line)) }
}
