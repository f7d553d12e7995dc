//! Pure. The contents of an RDB file, and the limits on their size.

use std::fmt;

use bytes::Bytes;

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

/// A value of a type that ringkv stores.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A string.
    String(Bytes),
    /// The fields of a hash and their values. A decoded hash has at least one field, and no field
    /// twice.
    Hash(Vec<(Bytes, Bytes)>),
}

/// One element of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// A key that ringkv can store.
    Entry(Entry),
    /// The source of a Lua script, from a `lua` aux field.
    Script(Bytes),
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
            SkipReason::Function | SkipReason::ModuleData => {
                write!(f, "\"{}\": {reason}", key.escape_ascii())
            }
            _ => write!(f, "key \"{}\" in database {database}: {reason}", key.escape_ascii()),
        }
    }
}

/// Why ringkv cannot store something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
pub enum SkipReason {
    /// The key has the named type, such as `list`.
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
    /// The value exceeds [`Limits::hash_bytes`].
    #[error("the hash is over the limit of {limit} bytes")]
    HashTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// A script exceeds [`Limits::string_bytes`].
    #[error("a Lua script is over the limit of {limit} bytes")]
    ScriptTooLarge {
        /// The limit, in bytes.
        limit: usize,
    },
    /// At least one field of the hash has a TTL.
    #[error("hash fields with a TTL are not supported")]
    FieldExpiry,
    /// A module has attached metadata to the key.
    #[error("module metadata on a key is not supported")]
    KeyMetadata,
    /// A library of Redis functions.
    #[error("function libraries are not supported")]
    Function,
    /// Module data that belongs to no key, such as the definition of a search index.
    #[error("module data is not supported")]
    ModuleData,
}

/// The largest keys and values that are decoded. Larger ones are skipped without being buffered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of a key. Default: 65,519.
    pub key_bytes: usize,
    /// Maximum size of a string or a script. Default: 16 MiB.
    pub string_bytes: usize,
    /// Maximum size of a hash: its fields and values, plus [`Self::FIELD_BYTES`] per field.
    /// Default: 1 MiB.
    pub hash_bytes: usize,
}

impl Limits {
    /// The overhead of each field in a stored hash.
    pub const FIELD_BYTES: usize = 8;
}

impl Default for Limits {
    fn default() -> Self {
        Self { key_bytes: 65_519, string_bytes: 16 << 20, hash_bytes: 1 << 20 }
    }
}
