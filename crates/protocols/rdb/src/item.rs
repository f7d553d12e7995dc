//! Pure. The contents of an RDB file, and the limits on their size.

use std::fmt;

use bytes::Bytes;

use crate::value::Value;

/// The maximum size of a function library's source. A [`Reader`](crate::Reader) skips larger ones.
pub const MAX_LIBRARY_BYTES: usize = 2 << 20;

/// A key with its value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The database number. A file may use more databases than ringkv has.
    pub database: u32,
    /// The name of the key.
    pub key: Bytes,
    /// When the key expires, in Unix milliseconds. This may be in the past.
    pub expiry_ms: Option<u64>,
    /// The value of the key.
    pub value: Value,
}

impl Entry {
    /// When the key expires, or the last of these fields if that is earlier, in Unix milliseconds.
    pub fn end_ms(&self) -> Option<u64> {
        let Value::ExpiringHash(fields) = &self.value else { return self.expiry_ms };
        let last_ms = fields.iter().try_fold(0, |last_ms, it| Some(it.expiry_ms?.max(last_ms)));
        self.expiry_ms.into_iter().chain(last_ms).min()
    }
}

/// Consecutive elements of a large collection. The parts of a key come in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Part {
    /// The key, with these elements as its value.
    pub entry: Entry,
    /// The number of elements in the earlier parts.
    pub offset: u64,
    /// Whether this part completes the collection.
    pub is_last: bool,
}

/// One element of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A whole key. A collection has at least one element, and no field or member twice.
    Entry(Entry),
    /// A part of a key. If a later element cannot be stored, [`Self::Skipped`] takes the place of
    /// the last part.
    Part(Part),
    /// The source of a Lua script, from a `lua` aux field.
    Script(Bytes),
    /// The source of a library of functions.
    Library(Bytes),
    /// Something that ringkv cannot store.
    Skipped(Skipped),
}

/// A key, script, function library or piece of module data that ringkv cannot store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The database that was selected at this point of the file.
    pub database: u32,
    /// The name of the key, function library or module type. Only the start of an oversized key,
    /// and empty for a script.
    pub key: Bytes,
    /// Why it was skipped.
    pub reason: SkipReason,
}

impl fmt::Display for Skipped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { database, key, reason } = self;
        match reason {
            SkipReason::ScriptTooLarge { .. } => write!(f, "{reason}"),
            SkipReason::Function | SkipReason::ModuleData | SkipReason::SearchIndexes => {
                write!(f, "\"{}\": {reason}", key.escape_ascii())
            }
            _ => write!(f, "key \"{}\" in database {database}: {reason}", key.escape_ascii()),
        }
    }
}

/// Why ringkv cannot store something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum SkipReason {
    /// The key has the named type, such as `module`.
    #[error("the type {0} is not supported")]
    OtherType(&'static str),
    /// The key exceeds [`Limits::key_bytes`].
    #[error("the key is over the limit of {limit} bytes")]
    KeyTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// The value exceeds [`Limits::string_bytes`].
    #[error("the string is over the limit of {limit} bytes")]
    StringTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// The text of a JSON document exceeds [`Limits::string_bytes`].
    #[error("the JSON document is over the limit of {limit} bytes")]
    DocumentTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// A JSON document has an encoding that the reader does not know.
    #[error(
        "the JSON document has an unknown encoding, from RedisJSON 1.x or a Redis after 8.12; \
         import it from a running server instead"
    )]
    DocumentEncoding,
    /// A JSON document cannot be decoded or normalized.
    #[error("the JSON document is invalid, or nested more than {max_depth} levels deep")]
    InvalidDocument {
        /// The limit on nesting.
        max_depth: usize,
    },
    /// An element of a collection exceeds [`Limits::string_bytes`].
    #[error("an element is over the limit of {limit} bytes")]
    ElementTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// The collection in a payload is too large to be stored in one step.
    #[error("the collection is over the limit of {limit} bytes")]
    CollectionTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// A script exceeds [`Limits::string_bytes`].
    #[error("a Lua script is over the limit of {limit} bytes")]
    ScriptTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// A module has attached metadata to the key.
    #[error("module metadata on a key is not supported")]
    KeyMetadata,
    /// A member of a set has a TTL.
    #[error("the TTL of a set's member is not supported")]
    MemberTtl,
    /// The key is marked with `BLESS SET key NO-EVICT`.
    #[error("a mark against eviction is not supported (BLESS CLEAR removes it)")]
    NoEviction,
    /// A stream remembers the IDs of `XADD IDMP`, to recognize an entry that is added again.
    #[error("the IDs that a stream remembers for XADD IDMP are not supported (they expire)")]
    IdempotentIds,
    /// A library of functions exceeds [`MAX_LIBRARY_BYTES`].
    #[error("the function library is over the limit of {} bytes", MAX_LIBRARY_BYTES)]
    Function,
    /// Module data that belongs to no key.
    #[error("module data is not supported")]
    ModuleData,
    /// The definitions of the search module's indexes. The indexed keys are not affected.
    #[error("search indexes are not supported")]
    SearchIndexes,
}

/// The largest keys and values that are decoded. Larger ones are skipped without being buffered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a key. Default: 65,519.
    pub key_bytes: usize,
    /// Maximum size of a string, a document, a script, or a collection's element. Default: 16 MiB.
    pub string_bytes: usize,
    /// A collection above this [size](Value::n_bytes) is read in parts. Default: 1 MiB.
    pub part_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { key_bytes: 65_519, string_bytes: 16 << 20, part_bytes: 1 << 20 }
    }
}
