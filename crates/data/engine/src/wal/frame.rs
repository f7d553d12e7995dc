//! Pure. The WAL file format, version 3. Integers are little-endian; sizes below are in bytes.
//!
//! A file starts with a header: `rkv-jnl` and the format version (8 in total), the file number (8),
//! the number (8) and length (8) of the previous file, whether that file was fully synced (1), a
//! salt (4), and a checksum (4).
//!
//! One frame per write batch follows. A frame header has a marker (4), the body length (4), the
//! synced length of this file when the frame was written (8), the batch's Raft term (8) and index
//! (8), a body checksum (4), and a header checksum (4). The header checksum is seeded with the
//! salt, so a client's value cannot pass for a frame and a corrupt length is never trusted. The
//! body lists changes: column family and kind (1), key length (2), value length (4), key, and
//! value. A long body may be stored [compressed](crate::packing), and then starts with a byte that
//! no change starts with. The length and the checksum are those of the stored form.
//!
//! In version 2, no body is compressed. In version 1, frames also have no term or index, and an
//! empty frame only records the synced length.

use std::ops::RangeInclusive;

use bytes::{Buf, BufMut, Bytes};

use super::FrameLocation;
use crate::packing::{compress, decompressed_bytes, unpack};
use crate::position::Position;
use crate::{Change, ColumnFamily};

pub(crate) const HEADER_BYTES: usize = 41;

const MAGIC: &[u8; 7] = b"rkv-jnl";
pub(crate) const FORMAT: u8 = 3;
pub(crate) const FORMAT_WITHOUT_COMPRESSION: u8 = 2;
const FORMAT_WITHOUT_POSITIONS: u8 = 1;
const MARKER: [u8; 4] = *b"\xf7cmt";
const REMOVED: u8 = 0x80;
const CHECKSUM_BYTES: usize = 4;
const CHANGE_HEADER_BYTES: usize = 7;
/// The sizes of the bodies that are compressed. A shorter one would save few disk blocks, and delay
/// a lightly loaded shard. A longer one would need too much memory for its copy.
pub(crate) const COMPRESSED_BODY_BYTES: RangeInclusive<usize> = 16 << 10..=4 << 20;
/// With longer changes on average, compression would take much of the time of their commands.
pub(crate) const MAX_COMPRESSED_CHANGE_BYTES: usize = 600;

/// What a WAL header records about the previous file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PreviousFile {
    pub(crate) number: u64,
    pub(crate) end: u64,
    /// Whether it was fully synced when the next file was created.
    pub(crate) is_synced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct WalHeader {
    pub(crate) format: u8,
    pub(crate) number: u64,
    pub(crate) previous: PreviousFile,
    pub(crate) salt: u32,
}

/// Why a WAL file has no valid header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum WalHeaderError {
    /// The header was never written, or was lost before it was synced.
    #[error("the WAL header is missing")]
    Missing,
    #[error("the WAL header is corrupt")]
    Corrupt,
    #[error("the WAL has format {0}, but the newest supported is {FORMAT}")]
    Format(u8),
}

impl WalHeader {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEADER_BYTES);
        bytes.put_slice(MAGIC);
        bytes.put_u8(self.format);
        bytes.put_u64_le(self.number);
        bytes.put_u64_le(self.previous.number);
        bytes.put_u64_le(self.previous.end);
        bytes.put_u8(u8::from(self.previous.is_synced));
        bytes.put_u32_le(self.salt);
        bytes.put_u32_le(crc32fast::hash(&bytes));
        bytes
    }

    /// Decodes the header at the start of a WAL file's contents.
    pub(crate) fn decode(wal: &[u8]) -> Result<Self, WalHeaderError> {
        let Some(bytes) =
            wal.first_chunk::<HEADER_BYTES>().filter(|bytes| **bytes != [0; HEADER_BYTES])
        else {
            return Err(WalHeaderError::Missing);
        };
        let (mut header, mut checksum) = bytes.split_at(HEADER_BYTES - CHECKSUM_BYTES);
        if crc32fast::hash(header) != checksum.get_u32_le() || !header.starts_with(MAGIC) {
            return Err(WalHeaderError::Corrupt);
        }
        header.advance(MAGIC.len());
        let format = header.get_u8();
        if !(FORMAT_WITHOUT_POSITIONS..=FORMAT).contains(&format) {
            return Err(WalHeaderError::Format(format));
        }
        let number = header.get_u64_le();
        let previous = PreviousFile {
            number: header.get_u64_le(),
            end: header.get_u64_le(),
            is_synced: header.get_u8() == 1,
        };
        Ok(Self { format, number, previous, salt: header.get_u32_le() })
    }
}

/// Replaces the contents of `frame` with a new frame. `put_body` appends the body in the format of
/// [`encode_changes`]. Returns the length that the frame would have without compression.
pub(crate) fn encode_frame(
    put_body: impl FnOnce(&mut Vec<u8>),
    position: Position,
    synced_bytes: u64,
    wal: &WalHeader,
    frame: &mut Vec<u8>,
) -> usize {
    frame.clear();
    frame.put_bytes(0, frame_header_bytes(FORMAT));
    put_body(frame);
    let n_plain_bytes = frame.len();
    let (_, body) = frame.split_at(frame_header_bytes(FORMAT));
    if wal.format > FORMAT_WITHOUT_COMPRESSION
        && COMPRESSED_BODY_BYTES.contains(&body.len())
        && value_lengths(body).nth(body.len() / MAX_COMPRESSED_CHANGE_BYTES).is_some()
        && let Some(compressed) = compress(body)
    {
        frame.truncate(frame_header_bytes(FORMAT));
        frame.put_slice(&compressed);
    }
    let (header, body) = frame.split_at_mut(frame_header_bytes(FORMAT));
    let (header, mut header_crc) = header.split_at_mut(header.len() - CHECKSUM_BYTES);
    let mut rest = &mut *header;
    rest.put_slice(&MARKER);
    rest.put_u32_le(u32::try_from(body.len()).unwrap_or(u32::MAX));
    rest.put_u64_le(synced_bytes);
    rest.put_u64_le(position.term);
    rest.put_u64_le(position.index);
    rest.put_u32_le(crc32fast::hash(body));
    header_crc.put_u32_le(checksum(header, wal.salt));
    n_plain_bytes
}

/// Appends the encoded changes to `bytes`. The inverse of [`decode_changes`].
pub fn encode_changes(changes: &[Change], bytes: &mut Vec<u8>) {
    // Growing the buffer after a large value would hold that value twice.
    bytes.reserve(changes.iter().map(|change| CHANGE_HEADER_BYTES + change.n_bytes()).sum());
    for change in changes {
        let (cf, key, value) = change.parts();
        bytes.put_u8(cf as u8 | if value.is_none() { REMOVED } else { 0 });
        let value = value.map_or(&[][..], |value| value);
        bytes.put_u16_le(u16::try_from(key.len()).unwrap_or(u16::MAX));
        bytes.put_u32_le(u32::try_from(value.len()).unwrap_or(u32::MAX));
        bytes.put_slice(key);
        bytes.put_slice(value);
    }
}

const fn frame_header_bytes(format: u8) -> usize {
    if format == FORMAT_WITHOUT_POSITIONS { 24 } else { 24 + Position::BYTES }
}

/// A WAL frame whose body has not been decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    header: &'a [u8],
    /// The stored form of the body.
    body: &'a [u8],
    pub(crate) position: Position,
    /// The file's synced length when this frame was written. If nonzero, all earlier files were
    /// synced too.
    pub(crate) synced_bytes: u64,
}

impl<'a> Frame<'a> {
    /// Reads the frame at the start of `bytes`. Returns `None` if it is truncated or corrupt.
    pub(crate) fn read(bytes: &'a [u8], wal: &WalHeader) -> Option<Self> {
        let frame = Self::parse(bytes, wal.format)?;
        let (header, header_crc) = frame.header.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (_, body_crc) = header.split_last_chunk::<CHECKSUM_BYTES>()?;
        let is_valid = checksum(header, wal.salt) == u32::from_le_bytes(*header_crc)
            && crc32fast::hash(frame.body) == u32::from_le_bytes(*body_crc);
        is_valid.then_some(frame)
    }

    /// The length of the frame that starts `bytes`, if at least its header is there and valid.
    pub(crate) fn announced_len(bytes: &[u8], wal: &WalHeader) -> Option<u64> {
        let header_bytes = frame_header_bytes(wal.format);
        let (header, crc) = bytes.get(..header_bytes)?.split_last_chunk::<CHECKSUM_BYTES>()?;
        let body_bytes = header.strip_prefix(&MARKER)?.get_u32_le();
        let is_valid = checksum(header, wal.salt) == u32::from_le_bytes(*crc);
        is_valid.then_some(header_bytes as u64 + u64::from(body_bytes))
    }

    /// Parses a frame without verifying its checksums.
    fn parse(bytes: &'a [u8], format: u8) -> Option<Self> {
        let (header, rest) = bytes.split_at_checked(frame_header_bytes(format))?;
        let mut fields = header.strip_prefix(&MARKER)?;
        let (length, synced_bytes) = (fields.get_u32_le(), fields.get_u64_le());
        let position = match format {
            FORMAT_WITHOUT_POSITIONS => Position::default(),
            _ => Position { term: fields.get_u64_le(), index: fields.get_u64_le() },
        };
        Some(Self { header, body: rest.get(..length as usize)?, position, synced_bytes })
    }

    pub(crate) const fn len(&self) -> usize {
        self.header.len() + self.body.len()
    }

    /// Returns the encoded changes, or `None` if they cannot be decompressed. The frame must have
    /// been read from a part of `bytes`.
    pub(crate) fn body(&self, bytes: &Bytes) -> Option<Bytes> {
        unpack(bytes.slice_ref(self.body)).ok()
    }

    /// The location of this frame, if it starts at `offset` in that file.
    pub(crate) fn location(&self, wal_number: u64, offset: u64) -> FrameLocation {
        let n_body_bytes = self.body.len().max(decompressed_bytes(self.body) as usize);
        let n_plain_bytes = (self.header.len() + n_body_bytes) as u64;
        FrameLocation { wal_number, offset, n_bytes: self.len() as u64, n_plain_bytes }
    }
}

/// Returns the highest [`Frame::synced_bytes`] of any valid frame in `bytes`, at any offset.
pub(crate) fn max_synced_bytes(bytes: &[u8], wal: &WalHeader) -> u64 {
    let frames = frame_candidates(bytes).filter_map(|rest| Frame::read(rest, wal));
    frames.map(|frame| frame.synced_bytes).max().unwrap_or(0)
}

/// For a file without a header: whether a frame shows that the header had been synced, in which
/// case the file is corrupt. This is a guess, because frames cannot be verified without the
/// header's salt.
pub(crate) fn seems_synced(wal: &[u8]) -> bool {
    let synced = HEADER_BYTES as u64..=wal.len() as u64;
    let mut frames = frame_candidates(wal).flat_map(|rest| {
        (FORMAT_WITHOUT_POSITIONS..=FORMAT).filter_map(|it| Frame::parse(rest, it))
    });
    frames.any(|frame| synced.contains(&frame.synced_bytes))
}

/// Returns each suffix of `bytes` that starts with a frame marker.
fn frame_candidates(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let marks = bytes.windows(MARKER.len()).enumerate().filter(|(_, window)| *window == MARKER);
    marks.filter_map(|(at, _)| bytes.get(at..))
}

/// Decodes a frame body. Returns `None` if it is malformed.
pub fn decode_changes(mut body: Bytes) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    while body.has_remaining() {
        let kind = body.try_get_u8().ok()?;
        let key_bytes = usize::from(body.try_get_u16_le().ok()?);
        let value_bytes = body.try_get_u32_le().ok()? as usize;
        if body.remaining() < key_bytes.checked_add(value_bytes)? {
            return None;
        }
        let (key, value) = (body.split_to(key_bytes), body.split_to(value_bytes));
        let cf = *ColumnFamily::ALL.get(usize::from(kind & !REMOVED))?;
        changes.push(match kind & REMOVED {
            0 => Change::Put(cf, key, value),
            _ => Change::Remove(cf, key),
        });
    }
    Some(changes)
}

/// Whether any change in the output of [`encode_changes`] has a value of at least `min_bytes`.
#[must_use]
pub fn has_long_value(body: &[u8], min_bytes: usize) -> bool {
    value_lengths(body).any(|n_bytes| n_bytes >= min_bytes)
}

/// The length of each change's value in the output of [`encode_changes`].
fn value_lengths(mut body: &[u8]) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let [_, k0, k1, v0, v1, v2, v3, rest @ ..] = body else { return None };
        let key_bytes = usize::from(u16::from_le_bytes([*k0, *k1]));
        let value_bytes = u32::from_le_bytes([*v0, *v1, *v2, *v3]) as usize;
        body = rest.get(key_bytes + value_bytes..).unwrap_or_default();
        Some(value_bytes)
    })
}

/// Computes the salted checksum of a frame header, excluding the marker.
fn checksum(header: &[u8], salt: u32) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(salt);
    hasher.update(header.get(MARKER.len()..).unwrap_or_default());
    hasher.finalize()
}
