//! Pure. The values of keys. A collection is a sequence of elements, which can be cut anywhere.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use resp::redis::DataType;

/// What each element and each field of a stream entry counts towards the size of its collection, in
/// addition to its strings. A small stored hash has the same overhead.
pub(crate) const ELEMENT_BYTES: usize = 8;
/// What a stream item counts for its ID and other numbers.
const STREAM_ITEM_BYTES: usize = 48;
/// The latest expiry time that Redis accepts for a hash field, in Unix milliseconds.
pub const MAX_FIELD_EXPIRY_MS: u64 = (1 << 46) - 1;

/// A value of a type that ringkv stores, or some consecutive elements of one.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// A string.
    String(Bytes),
    /// The fields of a hash and their values.
    Hash(Vec<(Bytes, Bytes)>),
    /// The fields of a hash that may have TTLs. In a whole value that was decoded, one has.
    ExpiringHash(Vec<HashField>),
    /// The elements of a list, from left to right.
    List(Vec<Bytes>),
    /// The members of a set.
    Set(Vec<Bytes>),
    /// The members of a sorted set and their scores, which are never NaN.
    SortedSet(Vec<(Bytes, f64)>),
    /// The entries and consumer groups of a stream.
    Stream(Vec<StreamItem>),
    /// The text of a JSON document. Decoding neither validates nor normalizes it.
    Json(Bytes),
}

impl Eq for Value {}

/// A field of a hash, with its TTL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HashField {
    /// Its name.
    pub name: Bytes,
    /// Its value.
    pub value: Bytes,
    /// When it expires, in Unix milliseconds, from 1 to [`MAX_FIELD_EXPIRY_MS`]. This may be in the
    /// past.
    pub expiry_ms: Option<u64>,
}

impl From<(Bytes, Bytes)> for HashField {
    fn from((name, value): (Bytes, Bytes)) -> Self {
        Self { name, value, expiry_ms: None }
    }
}

/// One element of a stream.
///
/// An RDB file has the entries in ID order, then the metadata, and then each group. A group is
/// followed by its pending entries and then by its consumers, each with the entries that it owns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum StreamItem {
    /// An entry.
    Entry {
        /// Its ID.
        id: StreamId,
        /// Its fields and their values.
        fields: Vec<(Bytes, Bytes)>,
    },
    /// What XSETID sets.
    Metadata {
        /// The highest ID that was ever added.
        last_id: StreamId,
        /// The highest ID that XDEL has deleted.
        max_deleted_id: StreamId,
        /// The number of entries that were ever added.
        entries_added: u64,
    },
    /// A consumer group.
    Group {
        /// Its name.
        name: Bytes,
        /// The last entry that was delivered to it.
        last_id: StreamId,
        /// The number of entries up to that one, if it is known.
        entries_read: Option<u64>,
    },
    /// An entry that was delivered but not acknowledged. A later [`Self::Owner`] has its consumer.
    Pending {
        /// The group's name.
        group: Bytes,
        /// The entry's ID.
        id: StreamId,
        /// The time of the last delivery, in Unix milliseconds.
        delivered_ms: u64,
        /// The number of deliveries.
        deliveries: u64,
    },
    /// A consumer.
    Consumer {
        /// The group's name.
        group: Bytes,
        /// The consumer's name.
        name: Bytes,
        /// The time of its last command, in Unix milliseconds.
        seen_ms: u64,
    },
    /// The consumer that owns a pending entry.
    Owner {
        /// The group's name.
        group: Bytes,
        /// The consumer's name.
        consumer: Bytes,
        /// The entry's ID.
        id: StreamId,
    },
}

/// The ID of a stream entry: the time in the high 64 bits, and the sequence number in the low ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u128);

impl StreamId {
    /// Combines a time in Unix milliseconds and a sequence number.
    pub const fn new(ms: u64, sequence: u64) -> Self {
        Self((ms as u128) << 64 | sequence as u128)
    }

    /// The time and the sequence number.
    pub const fn halves(self) -> [u64; 2] {
        [(self.0 >> 64) as u64, self.0 as u64]
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [ms, sequence] = self.halves();
        write!(f, "{ms}-{sequence}")
    }
}

impl FromStr for StreamId {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (ms, sequence) = text.split_once('-').unwrap_or((text, ""));
        Ok(Self::new(ms.parse()?, sequence.parse()?))
    }
}

impl Value {
    /// A value of this type without elements or bytes.
    pub const fn empty(data_type: DataType) -> Self {
        match data_type {
            DataType::String => Self::String(Bytes::new()),
            DataType::List => Self::List(Vec::new()),
            DataType::Set => Self::Set(Vec::new()),
            DataType::SortedSet => Self::SortedSet(Vec::new()),
            DataType::Hash => Self::Hash(Vec::new()),
            DataType::Stream => Self::Stream(Vec::new()),
            DataType::Json => Self::Json(Bytes::new()),
        }
    }

    /// The type that clients see.
    pub const fn data_type(&self) -> DataType {
        match self {
            Self::String(_) => DataType::String,
            Self::List(_) => DataType::List,
            Self::Set(_) => DataType::Set,
            Self::SortedSet(_) => DataType::SortedSet,
            Self::Hash(_) | Self::ExpiringHash(_) => DataType::Hash,
            Self::Stream(_) => DataType::Stream,
            Self::Json(_) => DataType::Json,
        }
    }

    /// The number of elements. A string or a document is one element.
    pub fn n_elements(&self) -> usize {
        match self {
            Self::String(_) | Self::Json(_) => 1,
            Self::Hash(fields) => fields.len(),
            Self::ExpiringHash(fields) => fields.len(),
            Self::List(elements) | Self::Set(elements) => elements.len(),
            Self::SortedSet(members) => members.len(),
            Self::Stream(items) => items.len(),
        }
    }

    /// The size of all strings, plus a few bytes for each element of a collection.
    pub fn n_bytes(&self) -> usize {
        (0..self.n_elements()).filter_map(|index| self.element_bytes(index)).sum()
    }

    /// What an element counts towards [`Self::n_bytes`], or `None` if there is no such element.
    pub fn element_bytes(&self, index: usize) -> Option<usize> {
        Some(match self {
            Self::String(string) | Self::Json(string) => (index == 0).then_some(string.len())?,
            Self::Hash(fields) => field_bytes(fields.get(index)?),
            Self::ExpiringHash(fields) => {
                fields.get(index).map(|it| 2 * ELEMENT_BYTES + it.name.len() + it.value.len())?
            }
            Self::List(elements) | Self::Set(elements) => {
                ELEMENT_BYTES + elements.get(index)?.len()
            }
            Self::SortedSet(members) => 2 * ELEMENT_BYTES + members.get(index)?.0.len(),
            Self::Stream(items) => STREAM_ITEM_BYTES + items.get(index)?.string_bytes(),
        })
    }

    /// Removes and returns the elements from `index` on, which must be at most their number. A
    /// string or a document stays as it is.
    pub fn split_off(&mut self, index: usize) -> Self {
        match self {
            Self::String(_) | Self::Json(_) => Self::empty(self.data_type()),
            Self::Hash(fields) => Self::Hash(fields.split_off(index)),
            Self::ExpiringHash(fields) => Self::ExpiringHash(fields.split_off(index)),
            Self::List(elements) => Self::List(elements.split_off(index)),
            Self::Set(members) => Self::Set(members.split_off(index)),
            Self::SortedSet(members) => Self::SortedSet(members.split_off(index)),
            Self::Stream(items) => Self::Stream(items.split_off(index)),
        }
    }

    /// Turns an expiring hash in which no field has a TTL into a plain one.
    #[must_use]
    pub fn simplified(self) -> Self {
        match self {
            Self::ExpiringHash(fields) if fields.iter().all(|it| it.expiry_ms.is_none()) => {
                Self::Hash(fields.into_iter().map(|it| (it.name, it.value)).collect())
            }
            other => other,
        }
    }

    /// Whether a field of a hash, or a member of a set or sorted set, occurs twice.
    pub(crate) fn has_duplicates(&self) -> bool {
        let mut names: Vec<&[u8]> = match self {
            Self::String(_) | Self::List(_) | Self::Stream(_) | Self::Json(_) => return false,
            Self::Hash(fields) => fields.iter().map(|(name, _)| &name[..]).collect(),
            Self::ExpiringHash(fields) => fields.iter().map(|field| &field.name[..]).collect(),
            Self::Set(members) => members.iter().map(|member| &member[..]).collect(),
            Self::SortedSet(members) => members.iter().map(|(member, _)| &member[..]).collect(),
        };
        names.sort_unstable();
        !names.is_sorted_by(|left, right| left < right)
    }
}

impl StreamItem {
    fn string_bytes(&self) -> usize {
        match self {
            Self::Entry { fields, .. } => fields.iter().map(field_bytes).sum(),
            Self::Metadata { .. } => 0,
            Self::Group { name: group, .. } | Self::Pending { group, .. } => group.len(),
            Self::Consumer { group, name, .. } | Self::Owner { group, consumer: name, .. } => {
                group.len() + name.len()
            }
        }
    }
}

pub(crate) fn field_bytes((name, value): &(Bytes, Bytes)) -> usize {
    ELEMENT_BYTES + name.len() + value.len()
}
