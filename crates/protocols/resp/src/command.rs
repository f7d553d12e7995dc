//! Pure. A decoded command: its RESP frame and the position of each argument in that frame.

use std::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::number::parse_integer;
use crate::reply::read_element;
use crate::{CommandDecoder, Decoded, Limits, encode};

/// Commands up to this many arguments need no allocation; `SET k v PX 1 NX` has six.
const INLINE_SPANS: usize = 6;

/// Estimated framing overhead per argument, used to size the buffer.
const HEADER_BYTES: usize = 14;

/// One command as a client sent it.
///
/// The frame is a slice of the read buffer, so holding the command or a [`Command::arg_bytes`]
/// slice keeps the whole buffer alive. Copy anything that is held for long.
#[derive(Clone)]
pub struct Command {
    frame: Bytes,
    spans: Spans,
}

impl Command {
    /// Encodes `args` as a command. The first element is the command name.
    ///
    /// Arguments that extend beyond the first 4 GiB of the frame read as absent.
    pub fn new<A: AsRef<[u8]>>(args: &[A]) -> Self {
        let n_bytes: usize = args.iter().map(|arg| arg.as_ref().len() + HEADER_BYTES).sum();
        let buffer = BytesMut::with_capacity(n_bytes + HEADER_BYTES);
        let mut builder = CommandBuilder::new(buffer, args.len());
        args.iter().for_each(|arg| builder.push(arg.as_ref()));
        builder.finish()
    }

    /// Parses a frame as returned by [`Command::raw`]. Returns `None` if it is not a command.
    pub fn parse(frame: &[u8]) -> Option<Self> {
        let max = usize::MAX;
        let limits = Limits {
            max_args: max,
            max_bulk_bytes: max,
            max_command_bytes: max,
            ..Limits::default()
        };
        match CommandDecoder::new(limits).decode(&mut BytesMut::from(frame)) {
            Ok(Some(Decoded::Command(command))) => Some(command),
            _ => None,
        }
    }

    /// Like [`Self::parse`], but shares the frame instead of copying it.
    pub fn from_frame(frame: &Bytes) -> Option<Self> {
        let mut position = read_element(frame, &mut 0).ok()??.size;
        let mut spans = Spans::default();
        while let rest @ [b'$', ..] = frame.get(position..)? {
            let start = position + rest.iter().position(|byte| *byte == b'\n')? + 1;
            position += read_element(rest, &mut 0).ok()??.size;
            spans.push(Span::new(start, position - 2)?);
        }
        (position == frame.len()).then(|| Self { frame: frame.clone(), spans })
    }

    /// Builds the frame of a command that consists of `words` followed by the arguments in `frame`.
    pub fn prefixed_frame(words: &[&[u8]], frame: &Bytes) -> Bytes {
        let end = frame.iter().position(|byte| *byte == b'\r').unwrap_or(frame.len());
        let count = frame.get(1..end).and_then(parse_integer);
        let count = count.and_then(|count| usize::try_from(count).ok()).unwrap_or(0);
        let mut whole = BytesMut::with_capacity(frame.len() + 64);
        encode::array_header(&mut whole, words.len() + count);
        words.iter().for_each(|word| encode::bulk(&mut whole, word));
        encode::append(&mut whole, frame.get(end + 2..).unwrap_or_default());
        whole.freeze()
    }

    /// Returns a range of the arguments as a command, or `None` if the range is out of bounds.
    /// [`Command::raw`] on the result still returns the whole original frame.
    pub fn slice(&self, args: Range<usize>) -> Option<Self> {
        let mut spans = Spans::default();
        self.spans.as_slice().get(args)?.iter().for_each(|span| spans.push(*span));
        Some(Self { frame: self.frame.clone(), spans })
    }

    /// Returns a copy that does not keep the read buffer alive.
    #[must_use]
    pub fn detached(&self) -> Self {
        Self { frame: Bytes::copy_from_slice(&self.frame), spans: self.spans.clone() }
    }

    pub(crate) fn from_parts(frame: Bytes, spans: Spans) -> Self {
        Self { frame, spans }
    }

    /// The command name as sent. Empty if there are no arguments, which the decoder never produces.
    pub fn name(&self) -> &[u8] {
        self.arg(0).unwrap_or_default()
    }

    /// The number of arguments, including the name.
    #[expect(clippy::len_without_is_empty, reason = "a decoded command is never empty")]
    pub fn len(&self) -> usize {
        self.spans.as_slice().len()
    }

    /// The argument at `index`. Index 0 is the name.
    #[inline]
    pub fn arg(&self, index: usize) -> Option<&[u8]> {
        self.spans.as_slice().get(index).map(|span| self.at(span))
    }

    #[inline]
    fn at(&self, span: &Span) -> &[u8] {
        self.frame.get(span.start as usize..span.end as usize).unwrap_or_default()
    }

    /// The argument at `index`, as a zero-copy slice of the frame.
    pub fn arg_bytes(&self, index: usize) -> Option<Bytes> {
        self.arg(index).map(|arg| self.frame.slice_ref(arg))
    }

    /// All arguments, starting with the name.
    pub fn args(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.spans.as_slice().iter().map(|span| self.at(span))
    }

    /// The frame, as a canonical array of bulk strings. Inline commands are converted to this form.
    pub fn raw(&self) -> &Bytes {
        &self.frame
    }

    /// Consumes the command and returns its frame.
    pub fn into_raw(self) -> Bytes {
        self.frame
    }

    /// Whether the name equals `word`, ignoring ASCII case.
    pub fn name_is(&self, word: &str) -> bool {
        is_keyword(self.name(), word)
    }

    /// Whether the argument at `index` equals `word`, ignoring ASCII case.
    pub fn arg_is(&self, index: usize, word: &str) -> bool {
        self.arg(index).is_some_and(|arg| is_keyword(arg, word))
    }
}

impl PartialEq for Command {
    fn eq(&self, other: &Self) -> bool {
        self.frame == other.frame
    }
}

impl Eq for Command {}

impl std::fmt::Debug for Command {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.args().map(|arg| arg.escape_ascii().to_string())).finish()
    }
}

/// Encodes a command one argument at a time.
#[derive(Debug)]
pub struct CommandBuilder {
    frame: BytesMut,
    spans: Spans,
}

impl CommandBuilder {
    /// Starts a command that overwrites `buffer`. Exactly `n_args` arguments must follow.
    #[inline]
    pub fn new(mut buffer: BytesMut, n_args: usize) -> Self {
        buffer.clear();
        encode::array_header(&mut buffer, n_args);
        Self { frame: buffer, spans: Spans::default() }
    }

    /// Appends an argument. The first is the command name.
    #[inline]
    pub fn push(&mut self, arg: &[u8]) {
        encode::bulk(&mut self.frame, arg);
        let end = self.frame.len() - 2;
        if let Some(span) = Span::new(end - arg.len(), end) {
            self.spans.push(span);
        }
    }

    /// Returns the command.
    #[inline]
    pub fn finish(self) -> Command {
        Command { frame: self.frame.freeze(), spans: self.spans }
    }
}

/// Whether `arg` equals `word`, ignoring ASCII case.
pub fn is_keyword(arg: &[u8], word: &str) -> bool {
    arg.eq_ignore_ascii_case(word.as_bytes())
}

/// The byte range of an argument within its frame.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Span {
    start: u32,
    end: u32,
}

impl Span {
    /// Returns `None` beyond 4 GiB. The decoder rejects frames of that size.
    #[inline]
    pub(crate) fn new(start: usize, end: usize) -> Option<Self> {
        Some(Self { start: u32::try_from(start).ok()?, end: u32::try_from(end).ok()? })
    }
}

/// The spans of a command, stored inline up to [`INLINE_SPANS`] and on the heap beyond that.
#[derive(Debug, Clone)]
pub(crate) enum Spans {
    Inline { count: u8, spans: [Span; INLINE_SPANS] },
    Heap(Vec<Span>),
}

impl Default for Spans {
    fn default() -> Self {
        Self::Inline { count: 0, spans: [Span::default(); INLINE_SPANS] }
    }
}

impl Spans {
    #[inline]
    pub(crate) fn push(&mut self, span: Span) {
        match self {
            Self::Inline { count, spans } => match spans.get_mut(usize::from(*count)) {
                Some(slot) => {
                    *slot = span;
                    *count += 1;
                }
                None => {
                    let mut many = Vec::with_capacity(INLINE_SPANS * 4);
                    many.extend_from_slice(spans);
                    many.push(span);
                    *self = Self::Heap(many);
                }
            },
            Self::Heap(spans) => spans.push(span),
        }
    }

    /// An argument of the frame. The first is the command name.
    pub(crate) fn get_in<'a>(&self, index: usize, frame: &'a [u8]) -> Option<&'a [u8]> {
        let span = self.as_slice().get(index)?;
        frame.get(span.start as usize..span.end as usize)
    }

    #[inline]
    fn as_slice(&self) -> &[Span] {
        match self {
            Self::Inline { count, spans } => spans.get(..usize::from(*count)).unwrap_or_default(),
            Self::Heap(spans) => spans,
        }
    }
}
