//! Pure. A running JSON command: its arguments, its documents and its budget.

use bytes::Bytes;
use json::{Budget, Edit, Exhausted, Fragment, Number, Path, Value};
use resp::commands::Id;
use resp::redis::{Reply, format_double, parse_integer};
use store::{Kind, RecordKey};

use crate::collection::MAX_ELEMENTS;
use crate::events::{json_event, notify};
use crate::{CommandError, CommandResult, Context, Entry, RAISE_VALUE_LIMIT};

pub(super) const WRONG_KIND: &str = "Existing key has wrong Redis type";
pub(super) const NO_SUCH_KEY: &str =
    "ERR could not perform this operation on a key that doesn't exist";

/// The time is checked after this much work, in bytes scanned.
const UNCHECKED_BYTES: usize = 64 << 10;
/// The memory that a match may need: in the lists of a search, in an edit and in the reply.
const MATCH_BYTES: usize = 256;

pub(super) struct Call<'c, 'a> {
    id: Id,
    pub(super) ctx: &'c mut Context<'a>,
    unchecked_bytes: usize,
    reply_bytes: usize,
    /// Why the budget has stopped the work.
    stopped: Option<CommandError>,
}

impl Budget for Call<'_, '_> {
    fn spend(&mut self, n_bytes: usize) -> Result<(), Exhausted> {
        self.unchecked_bytes += n_bytes;
        if self.unchecked_bytes < UNCHECKED_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        self.ctx.keyspace.check_time().map_err(|error| {
            self.stopped = Some(error);
            Exhausted
        })
    }

    fn max_document_bytes(&self) -> usize {
        self.ctx.max_value_bytes
    }

    /// Matches get the memory that the old and the new version of a document leave.
    fn max_matches(&self) -> usize {
        let n_bytes = self.ctx.work.max_memory_bytes().saturating_sub(2 * self.ctx.max_value_bytes);
        (n_bytes / MATCH_BYTES).clamp(1, MAX_ELEMENTS)
    }
}

impl<'c, 'a> Call<'c, 'a> {
    pub(super) const fn new(id: Id, ctx: &'c mut Context<'a>) -> Self {
        Self { id, ctx, unchecked_bytes: 0, reply_bytes: 0, stopped: None }
    }

    /// Returns the command's result, with the keyspace's own error if that has stopped it.
    pub(super) fn finish(&mut self, result: CommandResult) -> CommandResult {
        result.map_err(|error| self.stopped.take().unwrap_or(error))
    }

    pub(super) fn integer(&self, index: usize) -> Result<i64, CommandError> {
        Ok(parse_integer(self.ctx.arg(index)).ok_or("Couldn't parse as integer")?)
    }

    pub(super) fn integer_or(&self, index: usize, default: i64) -> Result<i64, CommandError> {
        if index < self.ctx.command.len() { self.integer(index) } else { Ok(default) }
    }

    /// Parses a path argument. The default is the root in the legacy syntax.
    pub(super) fn path(&mut self, index: usize) -> Result<Path, CommandError> {
        Ok(Path::parse(self.ctx.command.arg(index).unwrap_or(b"."), self)?)
    }

    pub(super) fn fragment(&mut self, index: usize) -> Result<Fragment, CommandError> {
        Ok(Fragment::parse(self.ctx.arg(index), self)?)
    }

    pub(super) fn read(&mut self, key: &RecordKey) -> Result<Option<Entry>, CommandError> {
        let Some(entry) = self.ctx.keyspace.get(key)? else { return Ok(None) };
        self.ctx.work.admit_value(entry.value.len());
        if entry.kind == Kind::Json { Ok(Some(entry)) } else { Err(WRONG_KIND.into()) }
    }

    /// Reads the document at the first key.
    pub(super) fn document(&mut self) -> Result<Option<Entry>, CommandError> {
        self.read(self.ctx.key)
    }

    /// Like [`Self::document`], for a command that fails without one.
    pub(super) fn existing_document(&mut self) -> Result<Entry, CommandError> {
        Ok(self.document()?.ok_or(NO_SUCH_KEY)?)
    }

    pub(super) fn select<'d>(
        &mut self,
        document: &'d [u8],
        path: &Path,
    ) -> Result<Vec<Value<'d>>, CommandError> {
        Ok(json::select(document, path, self)?)
    }

    /// Counts a scan of a value. Matches may overlap, so their total size has no limit.
    pub(super) fn visit(&mut self, value: Value<'_>) -> Result<(), CommandError> {
        Ok(self.spend(value.text().len()).map_err(json::Error::from)?)
    }

    /// Counts bytes that are about to be allocated for the reply.
    pub(super) fn reserve_reply(&mut self, n_bytes: usize) -> Result<(), CommandError> {
        self.reply_bytes = self.reply_bytes.saturating_add(n_bytes);
        self.ctx.check_reply(self.reply_bytes, "values")
    }

    /// Copies a part of a document into the reply, which would otherwise keep all of it in memory.
    pub(super) fn bulk(&mut self, text: &[u8]) -> CommandResult {
        self.reserve_reply(size_of::<Reply>() + text.len())?;
        Ok(Reply::Bulk(Bytes::copy_from_slice(text)))
    }

    pub(super) fn put(&mut self, key: &RecordKey, text: Bytes, expiry_ms: Option<u64>) {
        self.ctx.keyspace.put(key, crate::Value { kind: Kind::Json, bytes: text }, expiry_ms);
    }

    /// Writes the result of an edit to the first key, unless it equals the old document.
    pub(super) fn save(&mut self, old: &Entry, edit: Edit<'_>) -> Result<(), CommandError> {
        if edit.is_empty() {
            return Ok(());
        }
        let text = edit.apply(self)?;
        if text != old.value {
            self.put(self.ctx.key, text.into(), old.expiry_ms);
        } else if let Some(event) = json_event(self.id) {
            notify(self.ctx.keyspace, event, self.ctx.key);
        }
        Ok(())
    }
}

/// An integer or a double.
pub(super) fn number_reply(number: Number) -> Reply {
    match number {
        Number::Integer(integer) => Reply::Integer(integer),
        Number::Float(float) => Reply::Double(format_double(float).into()),
    }
}

/// The error for a legacy path without a match. `alternative` is empty, or starts with " or".
pub(super) fn no_match(alternative: &str) -> CommandError {
    format!("ERR Path does not exist{alternative}").into()
}

pub(super) fn wrong_type(expected: &str) -> CommandError {
    format!("WRONGTYPE wrong type of path value - expected {expected}").into()
}

impl From<json::Error> for CommandError {
    fn from(error: json::Error) -> Self {
        use json::Error;
        match error {
            // RedisJSON sends these without a code.
            Error::Syntax { .. } | Error::Path { .. } | Error::NotANumber => {
                error.to_string().into()
            }
            Error::NotStatic => format!("Err {error}").into(),
            Error::TooDeep | Error::NoSuchElement | Error::OutOfBounds | Error::Overflow => {
                format!("ERR {error}").into()
            }
            Error::TooLarge(_) => {
                Self::limit(format!("ERR {error}; split it or {RAISE_VALUE_LIMIT}"))
            }
            Error::PathTooComplex
            | Error::PatternTooCostly
            | Error::TooManyMatches(_)
            | Error::Exhausted => Self::limit(format!("ERR {error}")),
        }
    }
}
