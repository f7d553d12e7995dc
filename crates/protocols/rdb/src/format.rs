//! Pure. The versions, opcodes, type numbers and checksum of the RDB format.

use crc_fast::CrcAlgorithm;

use crate::packed::Packing;
use crate::value::Value;

/// More than the numbers and the length prefixes of a part.
pub(crate) const MAX_PART_FRAMING_BYTES: usize = 1 << 20;

/// The version of Redis 8.12, the latest whose types are all known.
pub(crate) const MAX_REDIS_VERSION: u16 = 17;
/// Likewise, the version of Valkey 9.2.
pub(crate) const MAX_VALKEY_VERSION: u16 = 81;
/// The version of Valkey 9.0 and 9.1. Earlier releases write Redis' header.
pub(crate) const VALKEY_VERSION: u16 = 80;

/// The checksum of files and of DUMP payloads.
pub(crate) const CRC: CrcAlgorithm = CrcAlgorithm::Crc64Redis;

pub(crate) const STRING: u8 = 0;
pub(crate) const LIST: u8 = 1;
pub(crate) const SET: u8 = 2;
pub(crate) const HASH: u8 = 4;
pub(crate) const SORTED_SET: u8 = 5;
pub(crate) const MODULE: u8 = 7;
/// The encoding of Redis 7.0. The earlier one lacks the counters behind a group's lag.
pub(crate) const STREAM: u8 = 19;
/// The encoding of Redis 7.4 for a hash with field TTLs.
pub(crate) const EXPIRING_HASH: u8 = 24;
pub(crate) const VALKEY_EXPIRING_HASH: u8 = 22;

/// In Redis, says that the next key must not be evicted.
pub(crate) const NO_EVICTION: u8 = 241;
/// `HASH_TEMPLATE` in Redis, but a command for a replica to run in Valkey.
pub(crate) const HASH_TEMPLATE: u8 = 242;
/// `KEY_METADATA` in Redis, but an unfinished slot import in Valkey.
pub(crate) const KEY_METADATA: u8 = 243;
pub(crate) const SLOT_INFO: u8 = 244;
pub(crate) const FUNCTION: u8 = 245;
pub(crate) const MODULE_AUX: u8 = 247;
pub(crate) const IDLE: u8 = 248;
pub(crate) const FREQUENCY: u8 = 249;
pub(crate) const AUX: u8 = 250;
pub(crate) const RESIZE_DATABASE: u8 = 251;
pub(crate) const EXPIRY_MS: u8 = 252;
pub(crate) const EXPIRY_SECONDS: u8 = 253;
pub(crate) const SELECT_DATABASE: u8 = 254;
pub(crate) const END: u8 = 255;

/// The name of the aux field that holds a script.
pub(crate) const SCRIPT_FIELD: &[u8] = b"lua";
/// The name of the aux field that holds a part of a collection. Redis ignores it.
pub(crate) const PART_FIELD: &[u8] = b"ringkv-part";

/// Whose numbering applies. Redis and Valkey agree only on the types up to 21.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// Redis, and Valkey before 9.0.
    Redis,
    /// Valkey 9.0 and later.
    Valkey,
}

/// How a value is serialized.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Encoding {
    String,
    /// A string whose bits are compressed.
    Bitmap,
    Collection(Shape, Container),
    /// A hash whose field names are in a template.
    TemplateHash {
        /// Whether the values are in a listpack, after the ID of the template.
        is_packed: bool,
        /// Whether the template is one of the file's. Otherwise it precedes the values.
        is_shared: bool,
    },
    /// A type of Redis that ringkv does not store.
    Array,
    /// Likewise, of Valkey.
    PathHash,
    /// Of the types of modules, ringkv stores only JSON documents.
    Module,
}

/// What an element of a collection consists of.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    List,
    Set,
    /// A member and its TTL, which is where [`FieldTtl::Redis`] has that of a field.
    ExpiringSet,
    /// A member and a score. A packed score is always text.
    SortedSet {
        has_text_scores: bool,
    },
    Hash(FieldTtl),
    /// A stream in the given revision of the encoding, from 1 to 5.
    Stream {
        revision: u8,
    },
    /// The items of a stream in a part.
    StreamItems,
}

/// Where a hash keeps the TTL of each field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldTtl {
    Absent,
    /// After the value in a listpack. In a table it precedes the field, and counts from 1 at the
    /// time with which the hash starts. 0 for no TTL.
    Redis,
    /// In 8 bytes after the value. -1 for no TTL.
    Valkey,
}

/// What holds the elements of a collection.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Container {
    /// A count, and that many elements, or nodes of a stream.
    Table,
    /// One string.
    Packed(Packing),
    /// A count, and that many ziplists.
    Ziplists,
    /// A count, and that many listpacks or single elements, each after its container type.
    Quicklist,
}

impl Shape {
    /// A collection of this type without elements.
    pub(crate) const fn empty(self) -> Value {
        match self {
            Self::List => Value::List(Vec::new()),
            Self::Set | Self::ExpiringSet => Value::Set(Vec::new()),
            Self::SortedSet { .. } => Value::SortedSet(Vec::new()),
            Self::Hash(FieldTtl::Absent) => Value::Hash(Vec::new()),
            Self::Hash(_) => Value::ExpiringHash(Vec::new()),
            Self::Stream { .. } | Self::StreamItems => Value::Stream(Vec::new()),
        }
    }
}

impl Encoding {
    /// Returns the encoding of a type number, or `None` if it is unknown.
    pub(crate) fn of(number: u8, dialect: Dialect) -> Option<Self> {
        use Container::{Packed, Table};
        use Packing::{Intset, Listpack, Ziplist, Zipmap};
        let sorted_set = |has_text_scores| Shape::SortedSet { has_text_scores };
        let stream = |revision| (Shape::Stream { revision }, Table);
        let hash = Shape::Hash(FieldTtl::Absent);
        let (shape, container) = match number {
            STRING => return Some(Self::String),
            LIST => (Shape::List, Table),
            SET => (Shape::Set, Table),
            3 => (sorted_set(true), Table),
            HASH => (hash, Table),
            SORTED_SET => (sorted_set(false), Table),
            MODULE => return Some(Self::Module),
            9 => (hash, Packed(Zipmap)),
            10 => (Shape::List, Packed(Ziplist)),
            11 => (Shape::Set, Packed(Intset)),
            12 => (sorted_set(true), Packed(Ziplist)),
            13 => (hash, Packed(Ziplist)),
            14 => (Shape::List, Container::Ziplists),
            15 => stream(1),
            16 => (hash, Packed(Listpack)),
            17 => (sorted_set(true), Packed(Listpack)),
            18 => (Shape::List, Container::Quicklist),
            STREAM => stream(2),
            20 => (Shape::Set, Packed(Listpack)),
            21 => stream(3),
            VALKEY_EXPIRING_HASH if dialect == Dialect::Valkey => {
                (Shape::Hash(FieldTtl::Valkey), Table)
            }
            23 if dialect == Dialect::Valkey => return Some(Self::PathHash),
            _ if dialect == Dialect::Valkey => return None,
            EXPIRING_HASH => (Shape::Hash(FieldTtl::Redis), Table),
            25 => (Shape::Hash(FieldTtl::Redis), Packed(Listpack)),
            26 => stream(4),
            27 => stream(5),
            28 => return Some(Self::Array),
            29..=32 => {
                let (is_packed, is_shared) = (number <= 30, matches!(number, 30 | 32));
                return Some(Self::TemplateHash { is_packed, is_shared });
            }
            33 => return Some(Self::Bitmap),
            34 => (Shape::ExpiringSet, Packed(Listpack)),
            35 => (Shape::ExpiringSet, Table),
            _ => return None,
        };
        Some(Self::Collection(shape, container))
    }
}
