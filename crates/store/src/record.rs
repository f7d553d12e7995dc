//! Pure. The form of records on disk and in handoff streams.
//!
//! Key: 16 bytes of the point, big-endian, then the key; so a range is one range.
//! Value: format version (1), flags (1), version (8, big-endian), expiry where flagged (8,
//! big-endian, Unix milliseconds), then the value. The flags are of a tombstone, an expiry, a hash.

use std::fmt;
use std::ops::Bound;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use engine::StoreError;
use ring::{KeyHash, Point, RingRange, database_of};

/// The longest key: what the engine takes (65,535) less the point.
pub const MAX_KEY_BYTES: usize = resp::commands::MAX_KEY_BYTES;

/// The length of the point in front of each key.
pub(super) const POINT_BYTES: usize = 16;

const FORMAT: u8 = 1;
const TOMBSTONE: u8 = 0b01;
const EXPIRY: u8 = 0b10;
const HASH: u8 = 0b100;
const HEAD_BYTES: usize = 10;
const EXPIRY_BYTES: usize = 8;

/// Where a record is stored: its point, then its key. Ordered by point.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordKey(Bytes);

impl RecordKey {
    /// As [`RecordKey::of`], in database 0 of a cluster without hash tags.
    #[must_use]
    #[inline]
    pub fn new(key: &[u8]) -> Self {
        Self::of(KeyHash::default(), key)
    }

    /// The record key of a client's key, which is at most [`MAX_KEY_BYTES`] long.
    #[inline]
    pub fn of(hash: KeyHash, key: &[u8]) -> Self {
        Self::with_point(hash.point(key), key)
    }

    /// The same, at a point that is known.
    #[inline]
    pub fn with_point(point: Point, key: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(POINT_BYTES + key.len());
        bytes.put_u128(point.0);
        bytes.put_slice(key);
        Self(bytes.freeze())
    }

    /// Reads what [`RecordKey::as_bytes`] gave; `None` where it is too short or too long.
    pub fn from_raw(bytes: Bytes) -> Option<Self> {
        (POINT_BYTES..=POINT_BYTES + MAX_KEY_BYTES).contains(&bytes.len()).then_some(Self(bytes))
    }

    /// The point.
    #[inline]
    pub fn point(&self) -> Point {
        let head = self.0.first_chunk::<POINT_BYTES>().copied().unwrap_or_default();
        Point(u128::from_be_bytes(head))
    }

    /// The client's key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.0.get(POINT_BYTES..).unwrap_or_default()
    }

    /// The database; `None` where the key does not belong to the point, as may be with what came
    /// over the network.
    #[inline]
    pub fn database(&self) -> Option<u8> {
        database_of(self.key(), self.point())
    }

    /// Point and key.
    #[inline]
    pub fn as_bytes(&self) -> &Bytes {
        &self.0
    }
}

impl fmt::Debug for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.point(), self.key().escape_ascii())
    }
}

/// The record keys of a range, or of what of it lies after a key; `None` where that is nothing.
pub(super) fn key_range(
    range: RingRange,
    after: Option<&RecordKey>,
) -> Option<(Bound<RecordKey>, Bound<RecordKey>)> {
    let start = RecordKey::with_point(range.start(), &[]);
    let end = range.last().next().map(|end| RecordKey::with_point(end, &[]));
    let from = match after {
        Some(after) if end.as_ref().is_some_and(|end| after >= end) => return None,
        Some(after) if *after >= start => Bound::Excluded(after.clone()),
        _ => Bound::Included(start),
    };
    Some((from, end.map_or(Bound::Unbounded, Bound::Excluded)))
}

/// What a value is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Kind {
    /// Any bytes.
    #[default]
    String,
    /// Fields with values.
    Hash,
}

impl Kind {
    /// As TYPE calls it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
        }
    }
}

/// A stored value or the trace of a removed one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Grows with each write to the key, across owners.
    pub version: u64,
    /// From when on the record counts as absent, in Unix milliseconds.
    pub expiry_ms: Option<u64>,
    /// What the value is.
    pub kind: Kind,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

/// Bytes that are no record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// Shorter than its own head says.
    #[error("a record is cut short")]
    Truncated,
    /// Another format version.
    #[error("a record has format {0}, not {FORMAT}")]
    Format(u8),
    /// Flags that do not exist, or exclude each other or the value.
    #[error("a record has impossible flags {0:#04x}")]
    Flags(u8),
}

impl From<RecordError> for StoreError {
    fn from(error: RecordError) -> Self {
        Self::Corrupt(error.to_string())
    }
}

/// What stands in front of a record's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHead {
    /// The version of the record.
    pub version: u64,
    /// When it expires, in Unix milliseconds.
    pub expiry_ms: Option<u64>,
    /// The type of its value.
    pub kind: Kind,
    pub(crate) is_tombstone: bool,
}

impl RecordHead {
    /// Reads the head of an encoded record.
    #[inline]
    pub fn decode(mut bytes: &[u8]) -> Result<Self, RecordError> {
        let truncated = |_| RecordError::Truncated;
        let format = bytes.try_get_u8().map_err(truncated)?;
        if format != FORMAT {
            return Err(RecordError::Format(format));
        }
        let flags = bytes.try_get_u8().map_err(truncated)?;
        let version = bytes.try_get_u64().map_err(truncated)?;
        let expires = flags & !HASH == EXPIRY;
        let expiry_ms = expires.then(|| bytes.try_get_u64()).transpose().map_err(truncated)?;
        let is_tombstone = flags == TOMBSTONE && bytes.is_empty();
        if !is_tombstone && flags & !HASH != 0 && !expires {
            return Err(RecordError::Flags(flags));
        }
        let kind = if flags & HASH == 0 { Kind::String } else { Kind::Hash };
        Ok(Self { version, expiry_ms, kind, is_tombstone })
    }

    /// Whether a reader at this time sees a value.
    #[inline]
    pub fn is_live(&self, now_ms: u64) -> bool {
        !self.is_tombstone && self.expiry_ms.is_none_or(|expiry| expiry > now_ms)
    }

    /// How many bytes stand before the value.
    #[inline]
    pub(crate) const fn len(self) -> usize {
        HEAD_BYTES + if self.expiry_ms.is_some() { EXPIRY_BYTES } else { 0 }
    }
}

impl Record {
    /// The stored form. A tombstone has no expiry.
    #[must_use]
    #[inline]
    pub fn encode(&self) -> Bytes {
        let expiry = self.expiry_ms.filter(|_| self.value.is_some());
        let value = self.value.as_deref().unwrap_or_default();
        let mut bytes = BytesMut::with_capacity(HEAD_BYTES + EXPIRY_BYTES + value.len());
        bytes.put_u8(FORMAT);
        let kind = if self.kind == Kind::Hash { HASH } else { 0 };
        bytes.put_u8(match (&self.value, expiry) {
            (None, _) => TOMBSTONE,
            (Some(_), Some(_)) => kind | EXPIRY,
            (Some(_), None) => kind,
        });
        bytes.put_u64(self.version);
        if let Some(expiry) = expiry {
            bytes.put_u64(expiry);
        }
        bytes.put_slice(value);
        bytes.freeze()
    }

    /// Reads the stored form; the value is a slice of it.
    #[inline]
    pub fn decode(mut bytes: Bytes) -> Result<Self, RecordError> {
        let head = RecordHead::decode(&bytes)?;
        let value = (!head.is_tombstone).then(|| bytes.split_off(head.len()));
        let RecordHead { version, expiry_ms, kind, .. } = head;
        Ok(Self { version, expiry_ms, kind, value })
    }
}
