//! Pure. The Redis commands that operate on keys. [`run`] executes a command against a [`Keyspace`]
//! and returns its reply. The executor decides whether a command may run and when its reply may be
//! sent.

mod available;
mod bit_field;
mod bits;
mod chunk;
pub mod collection;
mod connection;
mod counter;
mod dispatch;
mod dump;
mod error;
mod events;
mod expiry;
mod hash;
mod hyperloglog;
mod json;
mod keys;
mod lcs;
mod list;
mod number;
mod object;
mod set;
mod slice;
mod sort;
mod sorted_set;
mod stored_string;
mod stream;
mod string;
mod versioned;

use bytes::Bytes;
use handoff::Version;
use resp::Command;
use resp::commands::Id;
use resp::redis::{EventClasses, KeyEvent, NOT_AN_INTEGER, Reply, SYNTAX_ERROR, parse_integer};
use ring::PageRange;
use store::{Kind, RecordHeader, RecordKey, StoreError};

use stored_string::{put_string, whole_string};

pub use available::count_available;
pub use chunk::{Chunk, ChunkKind};
pub use connection::ShardSession;
pub use dispatch::run;
pub use dump::Elements;
pub use error::CommandError;
pub use events::{EventName, client_database, notify};
pub use hash::hash_fields;
pub use hash::ttl::{ExpiredFields, expire_fields};
pub use keys::destination;
pub use object::KeyAccess;
pub use resp::commands::{Change, Growth};
pub use stored_string::stored_string_bytes;

/// The remedy in every error about the size of a value.
const RAISE_VALUE_LIMIT: &str = "raise --max-value-bytes";

/// The records that a command operates on. Expired records and tombstones appear as missing.
pub trait Keyspace {
    /// Returns the live record of a key.
    fn get(&mut self, key: &RecordKey) -> Result<Option<Entry>, CommandError>;
    /// Like [`Self::get`], but does not read a large value.
    fn header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, CommandError>;
    /// Returns a number that changes whenever the key does: its version, or a stand-in if the key
    /// is missing.
    fn watch(&mut self, key: &RecordKey) -> Result<i64, CommandError>;
    /// Writes a record under a new version, which it returns.
    fn put(&mut self, key: &RecordKey, value: Value, expiry_ms: Option<u64>) -> Version;
    /// Changes the expiry of a live record, which also gives it a new version. Fails, without
    /// writing, if that needs the value and the value cannot be read.
    fn set_expiry(
        &mut self,
        key: &RecordKey,
        header: RecordHeader,
        expiry_ms: Option<u64>,
    ) -> Result<(), StoreError>;
    /// Removes the record of a key. WATCH sees this as a change even if the key was missing.
    fn remove(&mut self, key: &RecordKey);
    /// Returns a page of a collection. Pages are written and removed like other records.
    fn page(&mut self, key: &RecordKey) -> Result<Option<Bytes>, CommandError>;
    /// The memory that a command may use for the changed pages of a collection, or for sorting.
    fn max_buffer_bytes(&self) -> usize;
    /// Whether [`Self::spill`] can succeed. If not, a command's pages must fit into the buffer.
    fn can_spill(&self) -> bool {
        false
    }
    /// Writes numbered pages that no head reaches yet, and frees their memory. They become garbage
    /// unless the command goes on to write such a head. It must not have written anything else.
    fn spill(&mut self, range: PageRange, pages: Vec<(u64, Bytes)>) -> Result<(), CommandError>;
    /// Records that the collection at `key` frees its own pages. Otherwise, replacing or removing
    /// its head [nominates](collection::nominate) them.
    fn forget_pages(&mut self, key: &RecordKey);
    /// Whether the command has stopped at a record that is not in memory, and should pass the
    /// others that it will need to [`Self::list_read`].
    fn is_listing_reads(&self) -> bool {
        false
    }
    /// Has a record read from disk before the command runs again.
    fn list_read(&mut self, _key: RecordKey) {}
    /// Fails if the command has run for too long. Reading records does this too.
    fn check_time(&mut self) -> Result<(), CommandError>;
    /// Returns a number other than 0 that no collection on this shard's ranges has used before.
    fn new_generation(&mut self) -> u64;
    /// Returns what is remembered of the accesses to a key, which may be only a sample.
    fn access(&self, key: &RecordKey) -> Option<KeyAccess>;
    /// The setting `notify-keyspace-events`.
    fn notified_classes(&self) -> EventClasses {
        EventClasses::default()
    }
    /// Publishes an event once the writes so far are committed. Call it through [`notify`].
    fn emit(&mut self, _event: KeyEvent) {}
    /// Returns 64 random bits.
    fn random(&mut self) -> u64;
    /// The current time for expiry, in Unix milliseconds. Constant during a command.
    fn now_ms(&self) -> u64;
    /// Like [`Self::now_ms`], but also records that the command sets a TTL relative to this time.
    fn ttl_base_ms(&mut self) -> u64;
}

/// A typed value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// The Redis data type.
    pub kind: Kind,
    /// The encoded content.
    pub bytes: Bytes,
}

impl<T: Into<Bytes>> From<T> for Value {
    fn from(string: T) -> Self {
        Self { kind: Kind::String, bytes: string.into() }
    }
}

/// A live record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The Redis data type.
    pub kind: Kind,
    /// The encoded value.
    pub value: Bytes,
    /// The expiry time, in Unix milliseconds.
    pub expiry_ms: Option<u64>,
    /// The version of the last write.
    pub version: Version,
}

impl Entry {
    /// Returns the record's header.
    pub const fn header(&self) -> RecordHeader {
        let Self { kind, expiry_ms, version, .. } = *self;
        RecordHeader {
            version,
            expiry_ms,
            kind,
            value_bytes: self.value.len(),
            is_tombstone: false,
        }
    }
}

type CommandResult = Result<Reply, CommandError>;

/// Returns the record key for a name that a pattern of SORT has formed, if the command may read it.
pub type ResolveKey<'a> = &'a dyn Fn(&[u8]) -> Result<RecordKey, CommandError>;

/// The inputs of one key command.
pub struct Context<'a> {
    /// The command as sent.
    pub command: &'a Command,
    /// The command's first key.
    pub key: &'a RecordKey,
    /// All of the command's keys, including the first.
    pub keys: &'a [RecordKey],
    /// `None` if the command may use no other keys.
    pub resolve_key: Option<ResolveKey<'a>>,
    /// The records to operate on.
    pub keyspace: &'a mut dyn Keyspace,
    /// Maximum size of a written value, in bytes.
    pub max_value_bytes: usize,
    /// Maximum size of the reply, in bytes.
    pub max_reply_bytes: usize,
    /// Whether a read of a stream may return only its first entries, if the others would exceed a
    /// limit. That is wrong in a script or MULTI, which goes on as if it had them all.
    pub allows_prefix: bool,
    /// Whether the cluster version allows turning a string into a paged one.
    pub pages_strings: bool,
    /// The work on collections that the command has done so far.
    pub work: collection::Work,
}

#[cold]
fn reply_too_large(limit: usize, noun: &str) -> CommandError {
    CommandError::too_large(format!(
        "ERR reply is over the limit of {limit} bytes; request fewer {noun}"
    ))
}

impl<'a> Context<'a> {
    fn arg(&self, index: usize) -> &'a [u8] {
        self.command.arg(index).unwrap_or_default()
    }

    fn integer(&self, index: usize) -> Result<i64, CommandError> {
        Ok(parse_integer(self.arg(index)).ok_or(NOT_AN_INTEGER)?)
    }

    /// Returns an argument as a zero-copy slice of the frame. Fails if it is too large for a value.
    fn value(&self, index: usize) -> Result<Bytes, CommandError> {
        let value = self.command.arg_bytes(index).unwrap_or_default();
        if value.len() <= self.max_value_bytes {
            Ok(value)
        } else {
            Err(self.too_long(value.len()))
        }
    }

    /// Fails if a string of `n_bytes` would exceed the value size limit.
    fn check_length(&self, n_bytes: usize) -> Result<(), CommandError> {
        let limit = self.max_value_bytes;
        if n_bytes <= limit {
            return Ok(());
        }
        let text = format!(
            "ERR string exceeds maximum allowed size (proto-max-bulk-len): {limit} bytes; split it \
             or {RAISE_VALUE_LIMIT}"
        );
        // Above `MAX_BULK_BYTES`, Redis rejects the string too, so this is not a ringkv limit.
        Err(if n_bytes > resp::MAX_BULK_BYTES { text.into() } else { CommandError::limit(text) })
    }

    fn too_long(&self, n_bytes: usize) -> CommandError {
        let limit = self.max_value_bytes;
        let text = format!(
            "ERR value of {n_bytes} bytes is over the limit of {limit} bytes (max value size); \
             split it or {RAISE_VALUE_LIMIT}"
        );
        CommandError::limit(text)
    }

    /// Fails if `n_bytes` of values would exceed the reply size limit.
    fn check_reply(&self, n_bytes: usize, noun: &str) -> Result<(), CommandError> {
        let limit = self.max_reply_bytes;
        if n_bytes <= limit.saturating_add(self.work.large_value_bytes()) {
            return Ok(());
        }
        Err(reply_too_large(limit, noun))
    }

    /// Counts a lookup or a change in a collection. One that involves a long element can be slow
    /// even if it reads no record, so this also checks the time.
    fn count_lookup(&mut self) -> Result<(), CommandError> {
        self.work.look_up(1)?;
        self.keyspace.check_time()
    }

    /// Reads the first key, regardless of its type.
    fn entry(&mut self) -> Result<Option<Entry>, CommandError> {
        self.keyspace.get(self.key)
    }

    /// Reads the header of the first key.
    fn header(&mut self) -> Result<Option<RecordHeader>, CommandError> {
        self.keyspace.header(self.key)
    }

    fn exists(&mut self, key: &RecordKey) -> Result<bool, CommandError> {
        Ok(self.keyspace.header(key)?.is_some())
    }

    /// Reads the version of a key that is about to be deleted or overwritten. That is the remedy
    /// for a damaged record, which therefore counts as present, with version 0.
    fn replaced_version(&mut self, key: &RecordKey) -> Result<Option<Version>, CommandError> {
        match self.keyspace.header(key) {
            Err(CommandError::Store(error)) if error.is_damage() => Ok(Some(0)),
            header => Ok(header?.map(|header| header.version)),
        }
    }

    /// Reads the first key, which must hold a string. A paged one is returned as an ordinary one,
    /// so the entry's header may not be the stored one.
    fn get_string(&mut self) -> Result<Option<Entry>, CommandError> {
        match self.entry()? {
            Some(entry) if entry.kind != Kind::String => self.ordinary_string(entry).map(Some),
            entry => Ok(entry),
        }
    }

    /// Turns the first key's record into that of an ordinary string. Fails if it has another type.
    fn ordinary_string(&mut self, entry: Entry) -> Result<Entry, CommandError> {
        let Entry { expiry_ms, version, .. } = entry;
        let value = whole_string(self.keyspace, self.key, entry)?;
        Ok(Entry { kind: Kind::String, value, expiry_ms, version })
    }

    /// Reads the first key's string value and expiry, with a default value if the key is missing.
    fn get_string_or(
        &mut self,
        absent: &'static str,
    ) -> Result<(Bytes, Option<u64>), CommandError> {
        let entry = self.get_string()?.map(|entry| (entry.value, entry.expiry_ms));
        Ok(entry.unwrap_or((absent.into(), None)))
    }

    fn put(&mut self, value: impl Into<Value>, expiry_ms: Option<u64>) -> Version {
        self.keyspace.put(self.key, value.into(), expiry_ms)
    }

    /// Writes a value, or removes the key if the expiry is in the past.
    fn put_unless_expired(&mut self, value: impl Into<Value>, expiry_ms: Option<u64>) {
        if self.is_past(expiry_ms) {
            self.keyspace.remove(self.key);
        } else {
            self.put(value, expiry_ms);
        }
    }

    /// Changes the expiry, or removes the key if the new expiry is in the past.
    fn set_expiry(
        &mut self,
        header: RecordHeader,
        expiry_ms: Option<u64>,
    ) -> Result<(), StoreError> {
        if self.is_past(expiry_ms) {
            self.keyspace.remove(self.key);
            return Ok(());
        }
        self.keyspace.set_expiry(self.key, header, expiry_ms)
    }

    fn is_past(&self, expiry_ms: Option<u64>) -> bool {
        expiry_ms.is_some_and(|expiry| expiry <= self.keyspace.now_ms())
    }
}

/// The error for a command that a module was asked to run, but does not implement.
fn not_a_command(id: Id) -> CommandError {
    format!("ERR {id:?} is not a command on keys").into()
}
