//! Pure. The client-side decoder, which extracts complete replies from a byte stream.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::encode::{BY_PROTOCOL, MAP, PAIR_MAP, PAIRS};
use crate::error::ProtocolError;
use crate::limits::Limits;
use crate::number::{self, NumberLine};

const TOO_LONG: ProtocolError = ProtocolError::InvalidReply("oversized");
pub(crate) const TOO_DEEP: ProtocolError = ProtocolError::InvalidReply("too deeply nested");
const INVALID_LENGTH: ProtocolError = ProtocolError::InvalidReply("invalid length in");

/// Incrementally decodes the replies on one connection. It checks framing and nesting only;
/// [`crate::Value::parse`] validates the scalars.
///
/// The caller appends to the buffer as bytes arrive and must not remove anything from it, because
/// the decoder remembers its position.
#[derive(Debug)]
pub struct ReplyDecoder {
    limits: Limits,
    /// Bytes of the current reply that have been parsed.
    position: usize,
    /// Bytes after `position` that are known to contain no line terminator.
    scanned: usize,
    /// The number of values still expected by each enclosing aggregate, outermost first.
    open: Vec<u64>,
    /// Bytes of a string that [`Self::skip`] has yet to discard.
    skipping: usize,
    failed: Option<ProtocolError>,
}

/// A complete scalar, or the header of an aggregate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Element {
    pub(crate) size: usize,
    /// The number of values that follow, if this is an aggregate.
    pub(crate) values: Option<u64>,
}

impl ReplyDecoder {
    /// Creates a decoder for a new connection.
    pub fn new(limits: Limits) -> Self {
        Self { limits, position: 0, scanned: 0, open: Vec::new(), skipping: 0, failed: None }
    }

    /// Removes the next reply from `buffer`. Returns `None` if more bytes are needed. After an
    /// error, every further call returns the same error.
    pub fn decode(&mut self, buffer: &mut BytesMut) -> Result<Option<Bytes>, ProtocolError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        match self.advance(buffer) {
            Ok(true) => {
                let reply = buffer.split_to(self.position).freeze();
                self.position = 0;
                Ok(Some(reply))
            }
            Ok(false) => Ok(None),
            Err(error) => {
                self.failed = Some(error);
                Err(error)
            }
        }
    }

    /// The size of the whole elements at the start of an incomplete reply, in bytes.
    pub const fn parsed_bytes(&self) -> usize {
        self.position
    }

    /// Removes the [parsed bytes](Self::parsed_bytes) from `buffer`. [`Self::decode`] then returns
    /// only the rest of the reply, and applies the size limit only to that.
    pub fn take_parsed(&mut self, buffer: &mut BytesMut) -> Bytes {
        buffer.split_to(std::mem::take(&mut self.position)).freeze()
    }

    /// How long `buffer` must become to hold the incomplete element at its end. For a line, whose
    /// length is not declared, this is a guess. The peer controls the value.
    pub fn needed_bytes(&self, buffer: &[u8]) -> usize {
        let declared = string_size(buffer.get(self.position..).unwrap_or_default());
        declared.map_or(buffer.len() + self.scanned, |size| self.position.saturating_add(size))
    }

    /// Discards what has arrived of the current reply. Returns true once all of it is gone; until
    /// then, [`Self::decode`] must not be called.
    pub fn skip(&mut self, buffer: &mut BytesMut) -> Result<bool, ProtocolError> {
        loop {
            if self.skipping > 0 {
                let n_bytes = self.skipping.min(buffer.len());
                buffer.advance(n_bytes);
                self.skipping -= n_bytes;
                if self.skipping > 0 {
                    return Ok(false);
                }
                if self.end_value() {
                    return Ok(true);
                }
            }
            if self.decode(buffer)?.is_some() {
                return Ok(true);
            }
            buffer.advance(std::mem::take(&mut self.position));
            let Some(size) = string_size(buffer) else {
                if self.scanned == buffer.len() {
                    // Only the type of a line is needed to find its end.
                    buffer.truncate(1);
                    self.scanned = 0;
                }
                return Ok(false);
            };
            self.skipping = size;
        }
    }

    /// Parses as much as possible. Returns true if the reply is complete.
    fn advance(&mut self, buffer: &[u8]) -> Result<bool, ProtocolError> {
        let limit = self.limits.max_reply_bytes;
        loop {
            let rest = buffer.get(self.position..).unwrap_or_default();
            let room = limit.saturating_sub(self.position);
            let Some(Element { size, values }) = read_element(rest, &mut self.scanned)? else {
                return if rest.len() > room { Err(TOO_LONG) } else { Ok(false) };
            };
            self.scanned = 0;
            self.position += size;
            if values.is_some() && self.open.len() >= self.limits.max_reply_depth {
                return Err(TOO_DEEP);
            }
            if size > room {
                return Err(TOO_LONG);
            }
            match values {
                Some(missing @ 1..) => self.open.push(missing),
                _ if self.end_value() => return Ok(true),
                _ => {}
            }
        }
    }

    /// Closes the aggregates that end with the last value. Returns true if the reply is complete.
    fn end_value(&mut self) -> bool {
        while let Some(missing) = self.open.last_mut() {
            *missing -= 1;
            if *missing > 0 {
                return false;
            }
            self.open.pop();
        }
        true
    }
}

/// Reads the element at the start of `bytes`, or returns `None` if more bytes are needed. The first
/// `scanned` bytes are known to contain no line terminator.
#[inline]
pub(crate) fn read_element(
    bytes: &[u8],
    scanned: &mut usize,
) -> Result<Option<Element>, ProtocolError> {
    let scalar = |size| Some(Element { size, values: None });
    let Some((kind, rest)) = bytes.split_first() else { return Ok(None) };
    match kind {
        b'+' | b'-' | b':' | b'_' | b',' | b'(' | b'#' => {
            Ok(read_line(bytes, scanned)?.and_then(scalar))
        }
        b'$' | b'=' => {
            let Some((length, header_size)) = read_length(rest, *kind == b'$')? else {
                return Ok(None);
            };
            let Some(length) = length else { return Ok(scalar(header_size)) };
            let end = usize::try_from(length).ok().and_then(|len| header_size.checked_add(len));
            let end = end.ok_or(INVALID_LENGTH)?;
            match bytes.get(end..).unwrap_or_default() {
                [b'\r', b'\n', ..] => Ok(scalar(end + 2)),
                [] | [b'\r'] => Ok(None),
                _ => Err(ProtocolError::ExpectedCrlf),
            }
        }
        b'*' | b'~' | b'>' | &MAP | &PAIRS | &PAIR_MAP => {
            let Some((count, size)) = read_length(rest, *kind == b'*')? else { return Ok(None) };
            let Some(count) = count else { return Ok(scalar(size)) };
            let per_entry = if matches!(*kind, MAP | PAIRS | PAIR_MAP) { 2 } else { 1 };
            let values = count.checked_mul(per_entry).ok_or(INVALID_LENGTH)?;
            Ok(Some(Element { size, values: Some(values) }))
        }
        &BY_PROTOCOL => match read_length(rest, false)? {
            Some((values @ Some(2), size)) => Ok(Some(Element { size, values })),
            Some(_) => Err(INVALID_LENGTH),
            None => Ok(None),
        },
        _ => Err(ProtocolError::InvalidReply("unknown type of")),
    }
}

/// The size of the element at the start of `bytes`, if it is a string whose header is complete.
fn string_size(bytes: &[u8]) -> Option<usize> {
    let [b'$' | b'=', rest @ ..] = bytes else { return None };
    let (length, header_size) = read_length(rest, false).ok()??;
    usize::try_from(length?).ok()?.checked_add(header_size + 2)
}

/// Returns the length of the line at the start of `bytes`, including its CRLF.
fn read_line(bytes: &[u8], scanned: &mut usize) -> Result<Option<usize>, ProtocolError> {
    let fresh = bytes.get(*scanned..).unwrap_or_default();
    let Some(found) = fresh.iter().position(|byte| matches!(byte, b'\r' | b'\n')) else {
        *scanned = bytes.len();
        return Ok(None);
    };
    *scanned += found;
    match bytes.get(*scanned..).unwrap_or_default() {
        [b'\r', b'\n', ..] => Ok(Some(*scanned + 2)),
        [b'\r'] => Ok(None),
        _ => Err(ProtocolError::ExpectedCrlf),
    }
}

/// Returns a length or count (`None` for the -1 of a null) and the size of its header.
fn read_length(rest: &[u8], nullable: bool) -> Result<Option<(Option<u64>, usize)>, ProtocolError> {
    if nullable && rest.starts_with(b"-1\r\n") {
        return Ok(Some((None, 5)));
    }
    match number::read_line(rest) {
        NumberLine::Partial => Ok(None),
        NumberLine::Invalid => Err(INVALID_LENGTH),
        NumberLine::Number { value, size } => match u64::try_from(value) {
            Ok(length) => Ok(Some((Some(length), 1 + size))),
            Err(_) => Err(INVALID_LENGTH),
        },
    }
}
