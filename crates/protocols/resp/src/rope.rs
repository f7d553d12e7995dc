//! Pure. An encoded reply in one or more pieces. A long reply is converted piece by piece, and
//! shares its long strings, so that it is never in memory twice.

use bytes::{Buf as _, Bytes, BytesMut};

use crate::encode::{self, BY_PROTOCOL, MAP, PAIR_MAP, PAIRS, Protocol};
use crate::error::ProtocolError;
use crate::limits::Limits;
use crate::reply::{Element, TOO_DEEP, read_element};
use crate::value::{NOT_ONE, Value, parse_scalar};

/// The usual size of a piece. A longer string is a piece of its own.
pub const PIECE_BYTES: usize = 64 << 10;

/// An encoded reply.
#[derive(Clone, Debug)]
pub enum Rope {
    /// The reply in one buffer.
    Whole(Bytes),
    /// The pieces of the reply in order. None is empty.
    Pieces(Vec<Bytes>),
}

impl From<Bytes> for Rope {
    #[inline]
    fn from(reply: Bytes) -> Self {
        Self::Whole(reply)
    }
}

impl Rope {
    /// Encodes a value for `protocol`, and frees it as it goes. A piece may end inside an element.
    pub fn encode(value: Value, protocol: Protocol) -> Self {
        let mut writer = Writer { pieces: Vec::new(), out: BytesMut::new(), protocol };
        writer.encode(value);
        writer.finish()
    }

    /// The pieces in order.
    #[inline]
    pub fn pieces(&self) -> &[Bytes] {
        match self {
            Self::Whole(reply) => std::slice::from_ref(reply),
            Self::Pieces(pieces) => pieces,
        }
    }

    /// The first piece, which shows the type of the reply.
    #[inline]
    pub fn start(&self) -> &[u8] {
        self.pieces().first().map_or(&[], |piece| &piece[..])
    }

    /// The size of the reply, in bytes.
    #[inline]
    pub fn n_bytes(&self) -> usize {
        match self {
            Self::Whole(reply) => reply.len(),
            Self::Pieces(pieces) => pieces.iter().map(Bytes::len).sum(),
        }
    }

    /// Like [`Value::parse`]. Each piece must consist of whole elements.
    pub fn parse(&self) -> Result<Value, ProtocolError> {
        let (first, more) = self.pieces().split_first().ok_or(NOT_ONE)?;
        Value::parse_pieces(first.clone(), more)
    }

    /// Like [`Self::parse`] and [`Self::encode`], but without building a tree, which takes several
    /// times the memory of the reply.
    pub fn transcode(self, protocol: Protocol) -> Result<Self, ProtocolError> {
        let n_bytes = self.n_bytes().min(PIECE_BYTES);
        // Doubles and pairs can grow a little.
        let out = BytesMut::with_capacity(n_bytes + n_bytes / 4);
        let mut writer = Writer { pieces: Vec::new(), out, protocol };
        let mut reader = match self {
            Self::Whole(rest) => Reader { rest, more: std::vec::IntoIter::default() },
            Self::Pieces(pieces) => Reader { rest: Bytes::new(), more: pieces.into_iter() },
        };
        writer.transcode(&mut reader, Limits::default().max_reply_depth)?;
        let is_at_end = reader.rest.is_empty() && reader.more.as_slice().is_empty();
        if is_at_end { Ok(writer.finish()) } else { Err(NOT_ONE) }
    }

    /// Replaces elements of an array, given their ascending indexes and their new encodings. The
    /// old ones must not be aggregates. Any other reply is returned as it is.
    #[must_use]
    pub fn replace_elements(self, replacements: &[(usize, Bytes)]) -> Self {
        if !self.start().starts_with(b"*") {
            return self;
        }
        // Joining the pieces is needed only if one ends inside an element.
        let pieces = splice(self.pieces(), replacements)
            .or_else(|| splice(&[self.pieces().concat().into()], replacements));
        pieces.map_or(self, Self::Pieces)
    }

    /// The elements of an array that are errors, with their ascending indexes. Any other reply has
    /// none.
    pub fn error_elements(&self) -> Vec<(usize, Bytes)> {
        if !self.start().starts_with(b"*") {
            return Vec::new();
        }
        find_errors(self.pieces())
            .or_else(|| find_errors(&[self.pieces().concat().into()]))
            .unwrap_or_default()
    }
}

/// Returns `None` unless each piece consists of whole elements.
fn find_errors(pieces: &[Bytes]) -> Option<Vec<(usize, Bytes)>> {
    let (mut errors, mut index) = (Vec::new(), 0);
    // How many nested values precede the element with this index. `None` before the header.
    let mut n_skipped: Option<u64> = None;
    for mut rest in pieces.iter().cloned() {
        while !rest.is_empty() {
            let Element { size, values } = read_element(&rest, &mut 0).ok()??;
            let element = rest.split_to(size);
            n_skipped = Some(match n_skipped {
                None => 0,
                Some(0) => {
                    errors.extend(element.starts_with(b"-").then_some((index, element)));
                    index += 1;
                    values.unwrap_or(0)
                }
                Some(n_left) => (n_left - 1).checked_add(values.unwrap_or(0))?,
            });
        }
    }
    Some(errors)
}

/// Returns `None` unless each piece consists of whole elements.
fn splice(pieces: &[Bytes], replacements: &[(usize, Bytes)]) -> Option<Vec<Bytes>> {
    let mut replacements = replacements.iter().peekable();
    let mut spliced = Vec::new();
    let mut index = 0;
    // How many nested values precede the element with this index. `None` before the header.
    let mut n_skipped: Option<u64> = None;
    for piece in pieces {
        let mut start = 0;
        let mut position = 0;
        while let Some(rest @ [_, ..]) = piece.get(position..) {
            let Element { size, values } = read_element(rest, &mut 0).ok()??;
            n_skipped = Some(match n_skipped {
                None => 0,
                Some(0) => {
                    if let Some((_, new)) = replacements.next_if(|(at, _)| *at == index) {
                        spliced.extend([piece.slice(start..position), new.clone()]);
                        start = position + size;
                    }
                    index += 1;
                    values.unwrap_or(0)
                }
                Some(n_left) => (n_left - 1).checked_add(values.unwrap_or(0))?,
            });
            position += size;
        }
        spliced.push(piece.slice(start..));
    }
    spliced.retain(|piece| !piece.is_empty());
    Some(spliced)
}

/// The unread part of a rope.
struct Reader {
    rest: Bytes,
    more: std::vec::IntoIter<Bytes>,
}

impl Reader {
    fn skip_value(&mut self) -> Result<(), ProtocolError> {
        let mut n_missing = 1_u64;
        while n_missing > 0 {
            if self.rest.is_empty() {
                self.rest = self.more.next().ok_or(NOT_ONE)?;
            }
            let Element { size, values } = read_element(&self.rest, &mut 0)?.ok_or(NOT_ONE)?;
            self.rest.advance(size);
            n_missing = (n_missing - 1).saturating_add(values.unwrap_or(0));
        }
        Ok(())
    }
}

struct Writer {
    pieces: Vec<Bytes>,
    /// The piece that is being written.
    out: BytesMut,
    protocol: Protocol,
}

impl Writer {
    fn encode(&mut self, value: Value) {
        if self.out.len() >= PIECE_BYTES {
            self.end_piece();
        }
        match value {
            Value::Bulk(Some(text)) if text.len() > PIECE_BYTES => {
                encode::length(&mut self.out, b'$', text.len());
                self.share(text);
                self.out.extend_from_slice(b"\r\n");
            }
            Value::Array(Some(values)) => self.encode_all(b'*', values),
            Value::Set(values) => self.encode_all(b'~', values),
            Value::Push(values) => self.encode_all(b'>', values),
            Value::Map(pairs) => self.encode_pairs(MAP, pairs),
            Value::Pairs(pairs) => self.encode_pairs(PAIRS, pairs),
            Value::PairMap(pairs) => self.encode_pairs(PAIR_MAP, pairs),
            scalar => scalar.encode(&mut self.out, self.protocol),
        }
    }

    fn encode_all(&mut self, kind: u8, values: Vec<Value>) {
        encode::aggregate_header(&mut self.out, self.protocol, kind, values.len());
        values.into_iter().for_each(|value| self.encode(value));
    }

    fn encode_pairs(&mut self, kind: u8, pairs: Vec<(Value, Value)>) {
        let is_nested = encode::pairs_header(&mut self.out, self.protocol, kind, pairs.len());
        for (first, second) in pairs {
            if is_nested {
                encode::array_header(&mut self.out, 2);
            }
            self.encode(first);
            self.encode(second);
        }
    }

    fn transcode(&mut self, reader: &mut Reader, depth_left: usize) -> Result<(), ProtocolError> {
        if self.out.len() >= PIECE_BYTES {
            self.end_piece();
        }
        let rest = &mut reader.rest;
        if rest.is_empty() {
            *rest = reader.more.next().ok_or(NOT_ONE)?;
        }
        let kind = *rest.first().ok_or(NOT_ONE)?;
        let Element { size, values } = read_element(rest, &mut 0)?.ok_or(NOT_ONE)?;
        let Some(count) = values else {
            match rest.get(..size).ok_or(NOT_ONE)? {
                [b'$', ..] if size > PIECE_BYTES => self.share(rest.slice(..size)),
                element @ [b'$', b'0'..=b'9', ..] => self.out.extend_from_slice(element),
                [b',', text @ .., _, _] => encode::number(&mut self.out, self.protocol, kind, text),
                _ => parse_scalar(kind, &rest.slice(..size))?.encode(&mut self.out, self.protocol),
            }
            rest.advance(size);
            return Ok(());
        };
        rest.advance(size);
        let depth_left = depth_left.checked_sub(1).ok_or(TOO_DEEP)?;
        if kind == BY_PROTOCOL {
            return self.transcode_forms(reader, depth_left);
        }
        let count = usize::try_from(count).map_err(|_| NOT_ONE)?;
        let is_nested = if matches!(kind, MAP | PAIRS | PAIR_MAP) {
            encode::pairs_header(&mut self.out, self.protocol, kind, count / 2)
        } else {
            encode::aggregate_header(&mut self.out, self.protocol, kind, count);
            false
        };
        (0..count).try_for_each(|index| {
            if is_nested && index.is_multiple_of(2) {
                encode::array_header(&mut self.out, 2);
            }
            self.transcode(reader, depth_left)
        })
    }

    /// Writes the forms of a reply that the protocol needs, and skips any other.
    #[cold]
    fn transcode_forms(
        &mut self,
        reader: &mut Reader,
        depth_left: usize,
    ) -> Result<(), ProtocolError> {
        for is_written in encode::by_protocol_header(&mut self.out, self.protocol) {
            if is_written { self.transcode(reader, depth_left)? } else { reader.skip_value()? }
        }
        Ok(())
    }

    fn share(&mut self, piece: Bytes) {
        self.end_piece();
        self.pieces.push(piece);
    }

    /// Copies the piece, so that it holds no spare capacity.
    fn end_piece(&mut self) {
        if !self.out.is_empty() {
            self.pieces.push(Bytes::copy_from_slice(&self.out));
            self.out.clear();
        }
    }

    fn finish(mut self) -> Rope {
        if self.pieces.is_empty() {
            return Rope::Whole(self.out.freeze());
        }
        self.end_piece();
        Rope::Pieces(self.pieces)
    }
}
