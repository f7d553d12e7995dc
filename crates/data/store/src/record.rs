//! Pure. The record format, used on disk and in handoff streams. Integers are big-endian.
//!
//! A key consists of the point (its position on the hash ring, 16 bytes) and the client's key, so a
//! range of the ring is a contiguous key range. A value consists of the format version (1), flags
//! (1), the record version (8), an optional expiry in Unix milliseconds (8), and the client's
//! value. The flags mark a tombstone (bit 0) and an expiry (bit 1), and hold the [`Kind`].

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Bound;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use engine::StoreError;
use resp::redis::{DATABASES, DataType};
use ring::{KeyHash, Point, RingRange, database_of};

use super::TRANSACTION_DATABASE;

/// Maximum length of a client's key: the engine's limit of 65,535 bytes minus the point.
pub const MAX_KEY_BYTES: usize = resp::commands::MAX_KEY_BYTES;

pub(super) const POINT_BYTES: usize = 16;

/// Values of at least this size are not rewritten when their header changes. Smaller values are
/// rewritten, so that reading them takes one lookup. This is part of the store format: it may be
/// lowered but never raised.
pub(super) const LARGE_VALUE_BYTES: usize = 256;
/// An error shows at most this much of a key.
const MAX_NAMED_KEY_BYTES: usize = 1_024;

const FORMAT: u8 = 1;
const TOMBSTONE: u8 = 0b01;
const EXPIRY: u8 = 0b10;
const KIND_SHIFT: u32 = 2;
const HEADER_BYTES: usize = 10;
const EXPIRY_BYTES: usize = 8;
/// In the head of a tree, the metadata follows the generation and its own length.
const HEAD_METADATA_OFFSET: usize = 10;

/// The storage key of a record: its point followed by the client's key. Sorts by point.
#[derive(Clone)]
pub struct RecordKey {
    bytes: Bytes,
    /// The database if it was known when the key was built. Finding it takes a hash.
    database: Option<u8>,
}

impl RecordKey {
    /// Like [`RecordKey::of`], for database 0 of a cluster without hash tags.
    #[must_use]
    #[inline]
    pub fn new(key: &[u8]) -> Self {
        Self::of(KeyHash::default(), key)
    }

    /// Builds the record key for a client's key of at most [`MAX_KEY_BYTES`] bytes.
    #[inline]
    pub fn of(hash: KeyHash, key: &[u8]) -> Self {
        Self::in_database(hash.database, hash.point(key), key)
    }

    /// Like [`RecordKey::of`], given the point by which a router has routed the key.
    #[inline]
    pub fn routed(hash: KeyHash, key: &[u8], point: Point) -> Self {
        let point = hash.point_from(key, point);
        debug_assert_eq!(point, hash.point(key), "a router has sent the point of another key");
        Self::in_database(hash.database, point, key)
    }

    /// Like [`RecordKey::of`], but faster if `key` has the hash tag of this key, which must have
    /// been built with the same `hash`.
    #[must_use]
    pub fn sibling(&self, hash: KeyHash, key: &[u8]) -> Self {
        Self::in_database(hash.database, hash.point_beside(key, self.key(), self.point()), key)
    }

    #[inline]
    pub(super) fn in_database(database: u8, point: Point, key: &[u8]) -> Self {
        // Points encode only the lowest bits of a higher number.
        let database = (database <= TRANSACTION_DATABASE).then_some(database);
        Self { database, ..Self::with_point(point, key) }
    }

    /// Builds the record key for a client's key whose point is already known.
    #[inline]
    pub fn with_point(point: Point, key: &[u8]) -> Self {
        let mut bytes = BytesMut::with_capacity(POINT_BYTES + key.len());
        bytes.put_u128(point.0);
        bytes.put_slice(key);
        Self { bytes: bytes.freeze(), database: None }
    }

    /// Parses the output of [`RecordKey::as_bytes`]. Returns `None` if the length is invalid.
    #[inline]
    pub fn from_raw(bytes: Bytes) -> Option<Self> {
        (POINT_BYTES..=POINT_BYTES + MAX_KEY_BYTES)
            .contains(&bytes.len())
            .then_some(Self { bytes, database: None })
    }

    /// Returns the key's point on the ring.
    #[inline]
    pub fn point(&self) -> Point {
        let prefix = self.bytes.first_chunk::<POINT_BYTES>().copied().unwrap_or_default();
        Point(u128::from_be_bytes(prefix))
    }

    /// Returns the client's key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        self.bytes.get(POINT_BYTES..).unwrap_or_default()
    }

    /// Returns the database number, or `None` if the key does not match its point, which is
    /// possible for keys received over the network.
    #[inline]
    pub fn database(&self) -> Option<u8> {
        self.database
            .or_else(|| database_of(self.key(), self.point()))
            .or_else(|| self.as_transaction_record().map(|_| TRANSACTION_DATABASE))
    }

    /// Returns the encoded point and key.
    #[inline]
    pub fn as_bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Adds the key's name and the remedy to an error about damaged data, if this is a client's
    /// key. Returns any other error as it is.
    #[cold]
    pub fn name_in(&self, error: StoreError) -> StoreError {
        if !matches!(error, StoreError::Corrupt(_) | StoreError::Unreadable { .. }) {
            return error;
        }
        let Some(database) = self.database().filter(|it| *it < DATABASES) else { return error };
        let key = match self.key().split_at_checked(MAX_NAMED_KEY_BYTES) {
            Some((start, [_, ..])) => format!("{}...", start.escape_ascii()),
            _ => self.key().escape_ascii().to_string(),
        };
        StoreError::DamagedKey { key, database, cause: Box::new(error) }
    }
}

impl PartialEq for RecordKey {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for RecordKey {}

impl Hash for RecordKey {
    #[inline]
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.bytes.hash(state);
    }
}

/// The order of the encoded bytes. The points nearly always differ, which saves a call of `memcmp`.
impl Ord for RecordKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        self.point().cmp(&other.point()).then_with(|| self.key().cmp(other.key()))
    }
}

impl PartialOrd for RecordKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for RecordKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.point(), self.key().escape_ascii())
    }
}

/// Returns the key bounds of the part of `range` after the key `after`, or `None` if it is empty.
pub fn key_range(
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

/// The Redis type of a value, and its layout. The numbers are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Kind {
    /// A binary string.
    #[default]
    String = 0,
    /// A map of fields to values, stored in the order of insertion.
    Hash = 1,
    /// A hash that is stored as a tree.
    LargeHash = 2,
    /// A sequence of strings.
    List = 3,
    /// A set of strings.
    Set = 4,
    /// A set of strings that are ordered by score.
    SortedSet = 5,
    /// A log of entries, with consumer groups.
    Stream = 6,
    /// A hash that is stored as a tree, and in which a field has a TTL.
    ExpiringHash = 7,
    /// A JSON document, stored as compact, normalized text.
    Json = 8,
    /// A long string that is stored as a tree, because it is sparse or a part of it has changed.
    PagedString = 9,
}

impl Kind {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 10] = [
        Self::String,
        Self::Hash,
        Self::LargeHash,
        Self::List,
        Self::Set,
        Self::SortedSet,
        Self::Stream,
        Self::ExpiringHash,
        Self::Json,
        Self::PagedString,
    ];

    /// Whether the value is the head of a tree, which may have pages in other records.
    #[must_use]
    pub const fn is_tree(self) -> bool {
        !matches!(self, Self::String | Self::Hash | Self::Json)
    }

    /// Whether clients see the value as a string.
    #[must_use]
    pub const fn is_string(self) -> bool {
        matches!(self, Self::String | Self::PagedString)
    }

    /// The type that clients see.
    #[must_use]
    pub const fn data_type(self) -> DataType {
        match self {
            Self::String | Self::PagedString => DataType::String,
            Self::Hash | Self::LargeHash | Self::ExpiringHash => DataType::Hash,
            Self::List => DataType::List,
            Self::Set => DataType::Set,
            Self::SortedSet => DataType::SortedSet,
            Self::Stream => DataType::Stream,
            Self::Json => DataType::Json,
        }
    }

    /// Returns the name that the TYPE command reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.data_type().name()
    }
}

/// When the fields of a [`Kind::ExpiringHash`] expire. This is the metadata in its head: the three
/// numbers in this order, in 8 bytes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldExpiry {
    /// When the first field expires, in Unix milliseconds.
    pub first_ms: u64,
    /// When the last field expires, and the key with it. `u64::MAX` if a field has no TTL.
    pub last_ms: u64,
    /// The number of fields, including expired ones.
    pub n_fields: u64,
}

impl FieldExpiry {
    /// Reads the value of a record. Returns `None` for any other kind, and for a hidden record,
    /// which is an incomplete copy whose fields must not expire yet.
    #[inline]
    pub fn of(key: &RecordKey, kind: Kind, value: &[u8]) -> Option<Self> {
        if kind != Kind::ExpiringHash || key.as_page().is_some() {
            return None;
        }
        Self::decode(value.get(HEAD_METADATA_OFFSET..)?)
    }

    /// Decodes the start of `bytes`. Returns `None` if they are too few.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut next = || bytes.try_get_u64().ok();
        Some(Self { first_ms: next()?, last_ms: next()?, n_fields: next()? })
    }

    /// Encodes the metadata.
    pub fn encode(self) -> Bytes {
        [self.first_ms, self.last_ms, self.n_fields].map(u64::to_be_bytes).concat().into()
    }
}

/// A versioned value or tombstone.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    /// Increases with each write to the key, even across handoffs.
    pub version: u64,
    /// When the record expires, in Unix milliseconds.
    pub expiry_ms: Option<u64>,
    /// The type of the value.
    pub kind: Kind,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

/// Why a record could not be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record is shorter than its header requires.
    #[error("a record is truncated")]
    Truncated,
    /// The format version is unknown.
    #[error("a record has format {0}, not {FORMAT}")]
    Format(u8),
    /// The flags are unknown, contradict each other, or mark a record with a value as a tombstone.
    #[error("a record has invalid flags {0:#04x}")]
    Flags(u8),
}

impl From<RecordError> for StoreError {
    fn from(error: RecordError) -> Self {
        Self::Corrupt(error.to_string())
    }
}

/// Everything about a record that is known without reading its value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordHeader {
    /// The version of the record.
    pub version: u64,
    /// When it expires, in Unix milliseconds.
    pub expiry_ms: Option<u64>,
    /// The type of its value.
    pub kind: Kind,
    /// The length of its value.
    pub value_bytes: usize,
    /// Whether the record marks a removal.
    pub is_tombstone: bool,
}

impl RecordHeader {
    /// Stands for a removed key that a scan has to pass until it is compacted away.
    pub const REMOVED: Self = Self { version: u64::MAX, ..Self::FLUSHED };

    /// Stands for a flushed record in a scan.
    pub const FLUSHED: Self = Self {
        version: 0,
        expiry_ms: None,
        kind: Kind::String,
        value_bytes: 0,
        is_tombstone: true,
    };

    /// Encodes the header without a value.
    pub(crate) fn encode(self) -> Bytes {
        let Self { version, expiry_ms, kind, .. } = self;
        Record { version, expiry_ms, kind, value: (!self.is_tombstone).then(Bytes::new) }.encode()
    }

    /// Decodes the header of an encoded record.
    #[inline]
    pub fn decode(mut bytes: &[u8]) -> Result<Self, RecordError> {
        let truncated = |_| RecordError::Truncated;
        let format = bytes.try_get_u8().map_err(truncated)?;
        if format != FORMAT {
            return Err(RecordError::Format(format));
        }
        let flags = bytes.try_get_u8().map_err(truncated)?;
        let version = bytes.try_get_u64().map_err(truncated)?;
        let expires = flags & (TOMBSTONE | EXPIRY) == EXPIRY;
        let expiry_ms = expires.then(|| bytes.try_get_u64()).transpose().map_err(truncated)?;
        let is_tombstone = flags == TOMBSTONE && bytes.is_empty();
        let kind = Kind::ALL.get(usize::from(flags >> KIND_SHIFT));
        let kind = kind.filter(|_| is_tombstone || flags & TOMBSTONE == 0);
        let kind = *kind.ok_or(RecordError::Flags(flags))?;
        Ok(Self { version, expiry_ms, kind, value_bytes: bytes.len(), is_tombstone })
    }

    /// Encodes the header of a record that is not a tombstone, followed by `value`.
    pub(crate) fn encode_with(self, value: Bytes) -> Bytes {
        let Self { version, expiry_ms, kind, .. } = self;
        Record { version, expiry_ms, kind, value: Some(value) }.encode()
    }

    /// Whether the header can be changed without the value, with [`crate::Op::PutHeaderOnly`].
    #[inline]
    pub const fn is_separable(&self) -> bool {
        self.value_bytes >= LARGE_VALUE_BYTES
    }

    /// Whether the record is neither a tombstone nor expired at `now_ms`.
    #[inline]
    pub fn is_live(&self, now_ms: u64) -> bool {
        !self.is_tombstone && self.expiry_ms.is_none_or(|expiry| expiry > now_ms)
    }

    /// Returns the encoded size of the header.
    #[inline]
    pub(crate) const fn len(self) -> usize {
        HEADER_BYTES + if self.expiry_ms.is_some() { EXPIRY_BYTES } else { 0 }
    }
}

impl Record {
    /// See [`FieldExpiry::of`].
    pub fn field_expiry(&self, key: &RecordKey) -> Option<FieldExpiry> {
        FieldExpiry::of(key, self.kind, self.value.as_ref()?)
    }

    /// Applies a header that was written without the value, unless the record is newer.
    #[must_use]
    pub fn with_header(self, header: RecordHeader) -> Self {
        let RecordHeader { version, expiry_ms, kind, .. } = header;
        if version > self.version { Self { version, expiry_ms, kind, ..self } } else { self }
    }

    /// Encodes the record. The expiry of a tombstone is dropped.
    #[must_use]
    #[inline]
    pub fn encode(&self) -> Bytes {
        let expiry = self.expiry_ms.filter(|_| self.value.is_some());
        let value = self.value.as_deref().unwrap_or_default();
        let mut bytes = BytesMut::with_capacity(HEADER_BYTES + EXPIRY_BYTES + value.len());
        bytes.put_u8(FORMAT);
        let kind = (self.kind as u8) << KIND_SHIFT;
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

    /// Decodes a record without copying its value.
    #[inline]
    pub fn decode(mut bytes: Bytes) -> Result<Self, RecordError> {
        let header = RecordHeader::decode(&bytes)?;
        bytes.advance(header.len());
        let value = (!header.is_tombstone).then_some(bytes);
        let RecordHeader { version, expiry_ms, kind, .. } = header;
        Ok(Self { version, expiry_ms, kind, value })
    }
}
