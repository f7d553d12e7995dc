//! Pure. The versions, opcodes, type numbers and checksum of the RDB format.

use crc_fast::CrcAlgorithm;

/// The version of Redis 8.8.
pub(crate) const MAX_REDIS_VERSION: u16 = 14;
/// The version of Valkey 9.0 and 9.1. Earlier releases write Redis' header.
pub(crate) const VALKEY_VERSION: u16 = 80;

/// The checksum of files and of DUMP payloads.
pub(crate) const CRC: CrcAlgorithm = CrcAlgorithm::Crc64Redis;

pub(crate) const STRING: u8 = 0;
pub(crate) const HASH: u8 = 4;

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

/// Whose numbering applies. Redis and Valkey agree only on the types up to 21.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    Redis,
    Valkey,
}

/// How a value is serialized.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Encoding {
    String,
    /// A hash as a count, followed by each field and value.
    HashTable(FieldTtl),
    /// A hash as one string that holds a ziplist.
    HashZiplist,
    /// A hash as one string that holds a listpack, possibly with a TTL after each value.
    HashListpack {
        has_ttls: bool,
    },
    /// A type that ringkv does not store, with its name.
    Other(&'static str, Layout),
}

/// Where a hash table keeps the TTL of each field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldTtl {
    Absent,
    /// Redis: a length before the field, 0 for no TTL.
    Before,
    /// Valkey: 8 bytes after the value, -1 for no TTL.
    After,
}

/// The structure of a value that is only skipped.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Layout {
    /// One string.
    Packed,
    /// A count, and that many strings.
    Strings,
    /// A count, and that many members with a score in text.
    TextScores,
    /// A count, and that many members with a binary score.
    BinaryScores,
    /// A count, and that many strings, each after its container type.
    Quicklist,
    /// A stream in the given revision of the encoding, from 1 to 5.
    Stream(u8),
    Array,
    Module,
}

impl Encoding {
    /// Returns the encoding of a type number, or `None` if it is unknown.
    pub(crate) fn of(number: u8, dialect: Dialect) -> Option<Self> {
        Some(match number {
            STRING => Self::String,
            1 | 14 => Self::Other("list", Layout::Strings),
            2 => Self::Other("set", Layout::Strings),
            3 => Self::Other("zset", Layout::TextScores),
            HASH => Self::HashTable(FieldTtl::Absent),
            5 => Self::Other("zset", Layout::BinaryScores),
            7 => Self::Other("module", Layout::Module),
            // The encoding of small hashes before Redis 2.6.
            9 => Self::Other("zipmap", Layout::Packed),
            10 => Self::Other("list", Layout::Packed),
            11 | 20 => Self::Other("set", Layout::Packed),
            12 | 17 => Self::Other("zset", Layout::Packed),
            13 => Self::HashZiplist,
            15 => Self::Other("stream", Layout::Stream(1)),
            16 => Self::HashListpack { has_ttls: false },
            18 => Self::Other("list", Layout::Quicklist),
            19 => Self::Other("stream", Layout::Stream(2)),
            21 => Self::Other("stream", Layout::Stream(3)),
            22 if dialect == Dialect::Valkey => Self::HashTable(FieldTtl::After),
            _ if dialect == Dialect::Valkey => return None,
            24 => Self::HashTable(FieldTtl::Before),
            25 => Self::HashListpack { has_ttls: true },
            26 => Self::Other("stream", Layout::Stream(4)),
            27 => Self::Other("stream", Layout::Stream(5)),
            28 => Self::Other("array", Layout::Array),
            _ => return None,
        })
    }
}
