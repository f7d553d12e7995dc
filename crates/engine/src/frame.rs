//! Pure. The form of a journal, format 2. Numbers are little-endian.
//!
//! A journal begins with a head: `rkv-jnl` and the format (8 bytes together), its number (8), the
//! number (8) and end (8) of the journal before it, whether all of that was on disk then (1), a
//! salt (4), and a checksum (4). Frames follow, one for each commit: a mark (4), the length of what
//! follows the frame's head (4), how much of this journal was on disk when it was written (8), the
//! term (8) and index (8) of the commit, a checksum of what follows the head (4), and one of the
//! head (4), which begins with the salt, so that no value of a client can pass for a frame, and no
//! length counts that was not written. Then the changes: table and kind (1), length of the key (2),
//! length of the value (4), both.
//!
//! In format 1 frames have no term and index. An empty one says only how much was on disk.

use bytes::{Buf, BufMut, Bytes};

use super::{Change, Table};

/// The length of a journal's head.
pub(super) const HEAD_BYTES: usize = 41;

const MAGIC: &[u8; 7] = b"rkv-jnl";
/// The newest format.
pub(super) const FORMAT: u8 = 2;
const WITHOUT_POSITIONS: u8 = 1;
const MARK: [u8; 4] = *b"\xf7cmt";
const REMOVED: u8 = 0x80;
const CHECKSUM_BYTES: usize = 4;

/// The place of a commit in the log. Those of format 1 have none, which is before all others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    /// The index of the entry in the log.
    pub index: u64,
    /// That of the leader who made the commit; 0 where a server has one copy.
    pub term: u64,
}

impl Position {
    pub(super) const BYTES: usize = 16;

    /// The following position in the same term.
    pub const fn next(self) -> Self {
        Self { term: self.term, index: self.index + 1 }
    }

    pub(crate) fn encode(self) -> [u8; Self::BYTES] {
        (u128::from(self.term) << 64 | u128::from(self.index)).to_be_bytes()
    }

    pub(crate) fn decode(bytes: [u8; Self::BYTES]) -> Self {
        let both = u128::from_be_bytes(bytes);
        Self { term: (both >> 64) as u64, index: both as u64 }
    }
}

/// What is known of the journal before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Before {
    pub(super) number: u64,
    /// The length of what is valid in it.
    pub(super) end: u64,
    /// Whether all of it was on disk when the next journal began.
    pub(super) is_on_disk: bool,
}

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Head {
    pub(super) format: u8,
    pub(super) number: u64,
    pub(super) before: Before,
    pub(super) salt: u32,
}

/// Why the beginning of a journal is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum HeadError {
    /// Nothing was written there, or nothing that had to stay.
    #[error("it has no head")]
    Missing,
    #[error("its head is damaged")]
    Damaged,
    #[error("it has format {0}, this program knows up to {FORMAT}")]
    Format(u8),
}

impl Head {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(HEAD_BYTES);
        bytes.put_slice(MAGIC);
        bytes.put_u8(self.format);
        bytes.put_u64_le(self.number);
        bytes.put_u64_le(self.before.number);
        bytes.put_u64_le(self.before.end);
        bytes.put_u8(u8::from(self.before.is_on_disk));
        bytes.put_u32_le(self.salt);
        bytes.put_u32_le(crc32fast::hash(&bytes));
        bytes
    }

    /// Of a whole journal.
    pub(super) fn decode(journal: &[u8]) -> Result<Self, HeadError> {
        let Some(bytes) =
            journal.first_chunk::<HEAD_BYTES>().filter(|bytes| **bytes != [0; HEAD_BYTES])
        else {
            return Err(HeadError::Missing);
        };
        let (mut head, mut checksum) = bytes.split_at(HEAD_BYTES - CHECKSUM_BYTES);
        if crc32fast::hash(head) != checksum.get_u32_le() || !head.starts_with(MAGIC) {
            return Err(HeadError::Damaged);
        }
        head.advance(MAGIC.len());
        let format = head.get_u8();
        if !(WITHOUT_POSITIONS..=FORMAT).contains(&format) {
            return Err(HeadError::Format(format));
        }
        let number = head.get_u64_le();
        let before = Before {
            number: head.get_u64_le(),
            end: head.get_u64_le(),
            is_on_disk: head.get_u8() == 1,
        };
        Ok(Self { format, number, before, salt: head.get_u32_le() })
    }
}

/// Writes a frame in the place of what the buffer holds. `put_body` adds its changes, in the form
/// of [`encode_changes`].
pub(super) fn encode_frame(
    put_body: impl FnOnce(&mut Vec<u8>),
    position: Position,
    on_disk: u64,
    salt: u32,
    frame: &mut Vec<u8>,
) {
    frame.clear();
    frame.put_bytes(0, frame_head_bytes(FORMAT));
    put_body(frame);
    let (head, body) = frame.split_at_mut(frame_head_bytes(FORMAT));
    let (head, mut of_head) = head.split_at_mut(head.len() - CHECKSUM_BYTES);
    let mut rest = &mut *head;
    rest.put_slice(&MARK);
    rest.put_u32_le(u32::try_from(body.len()).unwrap_or(u32::MAX));
    rest.put_u64_le(on_disk);
    rest.put_u64_le(position.term);
    rest.put_u64_le(position.index);
    rest.put_u32_le(crc32fast::hash(body));
    of_head.put_u32_le(checksum(head, salt));
}

/// Adds the changes to the bytes, for [`decode_changes`].
pub fn encode_changes(changes: &[Change], bytes: &mut Vec<u8>) {
    for change in changes {
        let (table, key, value) = change.parts();
        bytes.put_u8(table as u8 | if value.is_none() { REMOVED } else { 0 });
        let value = value.map_or(&[][..], |value| value);
        bytes.put_u16_le(u16::try_from(key.len()).unwrap_or(u16::MAX));
        bytes.put_u32_le(u32::try_from(value.len()).unwrap_or(u32::MAX));
        bytes.put_slice(key);
        bytes.put_slice(value);
    }
}

const fn frame_head_bytes(format: u8) -> usize {
    if format == WITHOUT_POSITIONS { 24 } else { 24 + Position::BYTES }
}

/// A frame without its changes taken apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Frame<'a> {
    head: &'a [u8],
    pub(super) body: &'a [u8],
    pub(super) position: Position,
    /// How much of the journal was on disk before, and with it all journals before.
    pub(super) on_disk: u64,
}

impl<'a> Frame<'a> {
    /// The whole frame of this journal that begins here.
    pub(super) fn read(bytes: &'a [u8], journal: &Head) -> Option<Self> {
        let frame = Self::parse(bytes, journal.format)?;
        let (head, of_head) = frame.head.split_last_chunk::<CHECKSUM_BYTES>()?;
        let (_, of_body) = head.split_last_chunk::<CHECKSUM_BYTES>()?;
        let is_whole = checksum(head, journal.salt) == u32::from_le_bytes(*of_head)
            && crc32fast::hash(frame.body) == u32::from_le_bytes(*of_body);
        is_whole.then_some(frame)
    }

    /// What stands behind a mark.
    fn parse(bytes: &'a [u8], format: u8) -> Option<Self> {
        let (head, rest) = bytes.split_at_checked(frame_head_bytes(format))?;
        let mut fields = head.strip_prefix(&MARK)?;
        let (length, on_disk) = (fields.get_u32_le(), fields.get_u64_le());
        let position = match format {
            WITHOUT_POSITIONS => Position::default(),
            _ => Position { term: fields.get_u64_le(), index: fields.get_u64_le() },
        };
        Some(Self { head, body: rest.get(..length as usize)?, position, on_disk })
    }

    /// How many bytes it takes.
    pub(super) const fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }
}

/// The highest [`Frame::on_disk`] of whole frames anywhere in these bytes.
pub(super) fn most_on_disk(bytes: &[u8], journal: &Head) -> u64 {
    let frames = anywhere(bytes).filter_map(|rest| Frame::read(rest, journal));
    frames.map(|frame| frame.on_disk).max().unwrap_or(0)
}

/// Whether a frame in a journal whose head is gone says that some of it was on disk, and so its
/// head, too. Without the salt in there that cannot be told for sure.
pub(super) fn seems_synced(journal: &[u8]) -> bool {
    let synced = HEAD_BYTES as u64..=journal.len() as u64;
    let mut frames = anywhere(journal)
        .flat_map(|rest| (WITHOUT_POSITIONS..=FORMAT).filter_map(|it| Frame::parse(rest, it)));
    frames.any(|frame| synced.contains(&frame.on_disk))
}

/// What follows from each place on where a frame may begin.
fn anywhere(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    let marks = bytes.windows(MARK.len()).enumerate().filter(|(_, window)| *window == MARK);
    marks.filter_map(|(at, _)| bytes.get(at..))
}

/// The changes of a frame; `None` where they have not the right form.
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
        let table = *Table::ALL.get(usize::from(kind & !REMOVED))?;
        changes.push(match kind & REMOVED {
            0 => Change::Put(table, key, value),
            _ => Change::Remove(table, key),
        });
    }
    Some(changes)
}

/// Of a frame's head up to its checksum, without the mark.
fn checksum(head: &[u8], salt: u32) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(salt);
    hasher.update(head.get(MARK.len()..).unwrap_or_default());
    hasher.finalize()
}
