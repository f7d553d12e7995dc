//! Pure. Reads the format's lengths and strings from a byte stream, and computes its checksum.

use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use crc_fast::Digest;

use crate::error::{Error, ErrorKind};
use crate::format::CRC;
use crate::lzf;

/// How much is read at a time. A string within one block is a slice of it, not a copy.
const BLOCK_BYTES: usize = 32 << 10;
/// How much of an oversized string [`Input::preview`] returns.
const MAX_PREVIEW_BYTES: usize = 128;

/// A cursor over a block of input, which is refilled from `source`.
pub(crate) struct Input<S> {
    source: S,
    block: Bytes,
    /// The number of bytes of `block` that have been consumed.
    consumed: usize,
    /// The total size of the earlier blocks.
    block_offset: u64,
    /// The checksum of the earlier blocks.
    digest: Digest,
}

/// The prefix of a string, which gives its size before anything is allocated for it.
#[derive(Clone, Copy)]
pub(crate) enum StringHeader {
    Raw { length: u64 },
    Integer(i32),
    Compressed { packed: u64, length: u64 },
}

impl StringHeader {
    /// The size of the decoded string, in bytes.
    pub(crate) fn length(self) -> usize {
        match self {
            Self::Raw { length } | Self::Compressed { length, .. } => saturate(length),
            Self::Integer(number) => {
                let digits = number.unsigned_abs().checked_ilog10().unwrap_or(0) + 1;
                digits as usize + usize::from(number < 0)
            }
        }
    }
}

fn saturate(length: u64) -> usize {
    usize::try_from(length).unwrap_or(usize::MAX)
}

impl Input<io::Empty> {
    pub(crate) fn from_bytes(block: Bytes) -> Self {
        Self { block, ..Self::new(io::empty()) }
    }

    pub(crate) fn is_exhausted(&self) -> bool {
        self.available().is_empty()
    }
}

impl<S: Read> Input<S> {
    pub(crate) fn new(source: S) -> Self {
        Self { source, block: Bytes::new(), consumed: 0, block_offset: 0, digest: Digest::new(CRC) }
    }

    pub(crate) fn position(&self) -> u64 {
        self.block_offset + self.consumed as u64
    }

    pub(crate) fn error(&self, kind: ErrorKind) -> Error {
        Error { offset: self.position(), kind }
    }

    pub(crate) fn corrupt(&self, what: &'static str) -> Error {
        self.error(ErrorKind::Corrupt(what))
    }

    /// The checksum of everything consumed so far.
    pub(crate) fn checksum(&self) -> u64 {
        let mut digest = self.digest;
        digest.update(&self.block[..self.consumed]);
        digest.finalize()
    }

    fn available(&self) -> &[u8] {
        &self.block[self.consumed..]
    }

    /// Makes at least one byte available, or returns false at the end of the input.
    pub(crate) fn has_more(&mut self) -> Result<bool, Error> {
        if self.consumed < self.block.len() {
            return Ok(true);
        }
        let mut next = Vec::with_capacity(BLOCK_BYTES);
        let result = self.source.by_ref().take(BLOCK_BYTES as u64).read_to_end(&mut next);
        if result.map_err(|error| self.error(ErrorKind::Io(error)))? == 0 {
            return Ok(false);
        }
        self.digest.update(&self.block);
        self.block_offset = self.position();
        (self.block, self.consumed) = (next.into(), 0);
        Ok(true)
    }

    /// Consumes `n_bytes`, and passes them to `visit` in pieces.
    fn consume(&mut self, mut n_bytes: u64, mut visit: impl FnMut(&[u8])) -> Result<(), Error> {
        while n_bytes > 0 {
            if !self.has_more()? {
                return Err(self.error(ErrorKind::Truncated));
            }
            let length = self.available().len().min(saturate(n_bytes));
            visit(&self.available()[..length]);
            self.consumed += length;
            n_bytes -= length as u64;
        }
        Ok(())
    }

    pub(crate) fn skip(&mut self, n_bytes: u64) -> Result<(), Error> {
        self.consume(n_bytes, |_| ())
    }

    /// Reads `n_bytes`. The allocation grows with the data that arrives, so a false length is
    /// harmless.
    pub(crate) fn bytes(&mut self, n_bytes: u64) -> Result<Bytes, Error> {
        let length = saturate(n_bytes);
        if length <= self.available().len() {
            self.consumed += length;
            return Ok(self.block.slice(self.consumed - length..self.consumed));
        }
        let mut bytes = Vec::new();
        self.consume(n_bytes, |piece| {
            if bytes.capacity() - bytes.len() < piece.len() {
                let step = bytes.len().max(piece.len()).max(BLOCK_BYTES);
                bytes.reserve_exact(step.min(length - bytes.len()));
            }
            bytes.extend_from_slice(piece);
        })?;
        Ok(bytes.into())
    }

    /// Reads `max_bytes`, or fewer if the input ends.
    pub(crate) fn at_most(&mut self, max_bytes: usize) -> Result<Vec<u8>, Error> {
        let mut bytes = Vec::new();
        while bytes.len() < max_bytes && self.has_more()? {
            bytes.push(self.byte()?);
        }
        Ok(bytes)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        if let Some(&array) = self.available().first_chunk() {
            self.consumed += N;
            return Ok(array);
        }
        let mut array = [0; N];
        self.bytes(N as u64)?.copy_to_slice(&mut array);
        Ok(array)
    }

    pub(crate) fn byte(&mut self) -> Result<u8, Error> {
        self.array().map(|[byte]| byte)
    }

    /// Reads a variable-length unsigned integer, which the format calls a length.
    pub(crate) fn length(&mut self) -> Result<u64, Error> {
        let first = self.byte()?;
        self.rest_of_length(first)
    }

    fn rest_of_length(&mut self, first: u8) -> Result<u64, Error> {
        match first {
            ..0x40 => Ok(first.into()),
            0x40..0x80 => Ok(u16::from_be_bytes([first & 0x3f, self.byte()?]).into()),
            0x80 => Ok(u32::from_be_bytes(self.array()?).into()),
            0x81 => Ok(u64::from_be_bytes(self.array()?)),
            _ => Err(self.corrupt("invalid length")),
        }
    }

    pub(crate) fn skip_lengths(&mut self, count: u64) -> Result<(), Error> {
        (0..count).try_for_each(|_| self.length().map(drop))
    }

    pub(crate) fn string_header(&mut self) -> Result<StringHeader, Error> {
        Ok(match self.byte()? {
            0xc0 => StringHeader::Integer(i8::from_le_bytes(self.array()?).into()),
            0xc1 => StringHeader::Integer(i16::from_le_bytes(self.array()?).into()),
            0xc2 => StringHeader::Integer(i32::from_le_bytes(self.array()?)),
            0xc3 => {
                let (packed, length) = (self.length()?, self.length()?);
                // At worst, each byte is a literal run of its own, which takes two bytes.
                if packed.div_ceil(2) > length || length.div_ceil(lzf::MAX_RATIO) > packed {
                    return Err(self.corrupt("impossible length of a compressed string"));
                }
                StringHeader::Compressed { packed, length }
            }
            first => StringHeader::Raw { length: self.rest_of_length(first)? },
        })
    }

    /// Reads the string after `header`. The caller must have checked its length against a limit.
    pub(crate) fn string_body(&mut self, header: StringHeader) -> Result<Bytes, Error> {
        match header {
            StringHeader::Raw { length } => self.bytes(length),
            StringHeader::Integer(number) => Ok(number.to_string().into()),
            StringHeader::Compressed { packed, .. } => {
                let (packed, length) = (self.bytes(packed)?, header.length());
                let mut string = Vec::with_capacity(length);
                match lzf::decompress(&packed, &mut string, length) {
                    Some(()) if string.len() == length => Ok(string.into()),
                    _ => Err(self.corrupt("invalid compressed string")),
                }
            }
        }
    }

    fn skip_string_body(&mut self, header: StringHeader) -> Result<(), Error> {
        match header {
            StringHeader::Raw { length: n_bytes }
            | StringHeader::Compressed { packed: n_bytes, .. } => self.skip(n_bytes),
            StringHeader::Integer(_) => Ok(()),
        }
    }

    /// Reads a string, or skips it and returns `None` if it exceeds `max_bytes`.
    pub(crate) fn string(&mut self, max_bytes: usize) -> Result<Option<Bytes>, Error> {
        let header = self.string_header()?;
        if header.length() > max_bytes {
            return self.skip_string_body(header).map(|()| None);
        }
        self.string_body(header).map(Some)
    }

    pub(crate) fn skip_string(&mut self) -> Result<(), Error> {
        let header = self.string_header()?;
        self.skip_string_body(header)
    }

    /// Returns the start of the string after `header`, and skips the rest.
    pub(crate) fn preview(&mut self, header: StringHeader) -> Result<Bytes, Error> {
        let (StringHeader::Raw { length: stored }
        | StringHeader::Compressed { packed: stored, .. }) = header
        else {
            return self.string_body(header);
        };
        let start = self.bytes(stored.min(2 * MAX_PREVIEW_BYTES as u64))?;
        self.skip(stored - start.len() as u64)?;
        let mut preview = Vec::new();
        if matches!(header, StringHeader::Compressed { .. }) {
            // Decompression is expected to stop early.
            let _ = lzf::decompress(&start, &mut preview, MAX_PREVIEW_BYTES);
        } else {
            preview.extend(start.iter().take(MAX_PREVIEW_BYTES));
        }
        Ok(preview.into())
    }
}
