//! Pure. Key introspection: OBJECT and MEMORY USAGE.

use bytes::Bytes;
use resp::commands::unknown_subcommand_error;
use store::{RecordHeader, unix_ms_of};

use super::collection::{Collection, Direction};
use super::{
    CommandError, CommandResult, Context, Entry, Kind, Reply, SYNTAX_ERROR, hash, parse_integer,
};

/// Strings up to this length are `embstr` in Redis.
const MAX_EMBEDDED_BYTES: usize = 44;
/// Maximum field count and field size of a hash that Redis encodes as a `listpack`.
const LISTPACK_LIMITS: (usize, usize) = (128, 64);
/// Approximate storage overhead of a record, in addition to its key and value.
const RECORD_OVERHEAD_BYTES: usize = 48;
/// The number of entries from which the size of a collection is estimated.
const SIZE_SAMPLES: u64 = 16;
/// Sampling ends early once it has read this many bytes.
const MAX_SAMPLED_BYTES: u64 = 16 << 20;
/// OBJECT FREQ grows by this much when the accesses double. It is at most 255, as in Redis.
const FREQUENCY_PER_DOUBLING: f64 = 8.0;

/// When and how often a key has been used.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct KeyAccess {
    /// The time of the last known access, in Unix milliseconds.
    pub last_ms: u64,
    /// The estimated number of accesses, of which the older ones count less.
    pub count: f64,
}

pub(super) fn object(ctx: &mut Context<'_>) -> CommandResult {
    let subcommand = ctx.arg(1).to_ascii_lowercase();
    if !matches!(subcommand.as_slice(), b"encoding" | b"refcount" | b"idletime" | b"freq")
        || ctx.command.len() != 3
    {
        return Err(unknown_subcommand_error("object", ctx.arg(1)).into());
    }
    let Some(header) = ctx.header()? else { return Ok(Reply::Null) };
    match subcommand.as_slice() {
        b"encoding" => Ok(Reply::text(encoding(ctx, header)?)),
        b"refcount" => Ok(Reply::Integer(1)),
        b"idletime" => {
            let read_ms = ctx.keyspace.access(ctx.key).map_or(0, |access| access.last_ms);
            let used_ms = read_ms.max(unix_ms_of(header.version));
            let idle_ms = ctx.keyspace.now_ms().saturating_sub(used_ms);
            Ok(Reply::Integer(i64::try_from(idle_ms / 1_000).unwrap_or(i64::MAX)))
        }
        _ => {
            let count = ctx.keyspace.access(ctx.key).map_or(0.0, |access| access.count);
            let frequency = (FREQUENCY_PER_DOUBLING * (1.0 + count).log2()).round() as u8;
            Ok(Reply::Integer(frequency.into()))
        }
    }
}

/// The encoding that Redis would report for this value, or for a large collection of its type.
fn encoding(ctx: &mut Context<'_>, header: RecordHeader) -> Result<&'static str, CommandError> {
    let mut value = || ctx.entry().map(|entry| entry.map(|it| it.value).unwrap_or_default());
    Ok(match header.kind {
        Kind::String if header.value_bytes > MAX_EMBEDDED_BYTES => "raw",
        Kind::String => parse_integer(&value()?).map_or("embstr", |_| "int"),
        Kind::LargeHash | Kind::ExpiringHash | Kind::Set => "hashtable",
        Kind::List => "quicklist",
        Kind::SortedSet => "skiplist",
        Kind::Stream => "stream",
        Kind::Json | Kind::PagedString => "raw",
        Kind::Hash => {
            let fields = hash::decode(&value()?).unwrap_or_default();
            let (max_fields, max_field_bytes) = LISTPACK_LIMITS;
            let is_short =
                |(field, value): &(Bytes, Bytes)| field.len().max(value.len()) <= max_field_bytes;
            let is_packed = fields.len() <= max_fields && fields.iter().all(is_short);
            if is_packed { "listpack" } else { "hashtable" }
        }
    })
}

pub(super) fn memory(ctx: &mut Context<'_>) -> CommandResult {
    if !ctx.command.arg_is(1, "USAGE") {
        return Err(unknown_subcommand_error("memory", ctx.arg(1)).into());
    }
    match ctx.command.len() {
        3 => {}
        5 if ctx.command.arg_is(3, "SAMPLES") => drop(ctx.integer(4)?),
        _ => return Err(SYNTAX_ERROR.into()),
    }
    let Some(header) = ctx.header()? else { return Ok(Reply::Null) };
    let head = if header.kind.is_tree() { ctx.entry()? } else { None };
    let value_bytes = head.map_or(Ok(0), |head| tree_bytes(ctx, &head))?.max(header.value_bytes);
    Ok(Reply::count(RECORD_OVERHEAD_BYTES + ctx.arg(2).len() + value_bytes))
}

/// Estimates the size of a tree from entries at regular intervals.
fn tree_bytes(ctx: &mut Context<'_>, entry: &Entry) -> Result<usize, CommandError> {
    let tree = Collection::of(ctx.key, entry)?;
    let n_samples = SIZE_SAMPLES.min(tree.len());
    let mut n_read = 0_u64;
    let mut n_bytes = 0_u64;
    while n_read < n_samples && n_bytes < MAX_SAMPLED_BYTES {
        let rank = tree.len().saturating_mul(n_read) / n_samples;
        n_read += 1;
        let size = |key: Bytes, value: Bytes| Ok((2 + key.len() + value.len()) as u64);
        n_bytes += tree.read(ctx, rank..rank + 1, Direction::Forward, size)?.iter().sum::<u64>();
    }
    Ok((n_bytes.saturating_mul(tree.len()) / n_read.max(1)) as usize)
}
