//! Pure. DUMP and RESTORE, using Redis' serialization format.
//!
//! Both handle a collection in parts, because short elements take many times their size once they
//! are decoded.

mod load;
mod read;
mod write;

use btree::Corrupt;
use bytes::Bytes;
use rdb::payload::{self, Encoder};
use rdb::{ErrorKind, SkipReason};
use resp::is_keyword;

pub(super) use self::load::load;
pub use self::read::Elements;
use super::collection::Collection;
use super::hash::tree;
use super::{
    CommandError, CommandResult, Context, Entry, Kind, NOT_AN_INTEGER, RAISE_VALUE_LIMIT, Reply,
    SYNTAX_ERROR, Value, hash, parse_integer, put_string, whole_string,
};

const BAD_CHECKSUM: &str = "ERR DUMP payload version or checksum are wrong";
const BAD_DATA: &str = "ERR Bad data format";
const BUSY_KEY: &str = "BUSYKEY Target key name already exists.";

pub(super) fn dump(ctx: &mut Context<'_>) -> CommandResult {
    let Some(entry) = ctx.entry()? else { return Ok(Reply::Null) };
    let value = match entry.kind {
        Kind::String | Kind::PagedString => {
            rdb::Value::String(whole_string(ctx.keyspace, ctx.key, entry)?)
        }
        Kind::Hash => rdb::Value::Hash(hash::decode(&entry.value).ok_or(hash::DAMAGED)?),
        Kind::Json => rdb::Value::Json(entry.value),
        Kind::LargeHash
        | Kind::ExpiringHash
        | Kind::List
        | Kind::Set
        | Kind::SortedSet
        | Kind::Stream => {
            let dumped = dump_tree(ctx, &entry);
            if dumped.is_err() && ctx.keyspace.is_listing_reads() {
                let collection = Collection::of(ctx.key, &entry)?;
                collection.list_reads(ctx.keyspace, 0..collection.len())?;
            }
            return dumped.map(Reply::value);
        }
    };
    Ok(Reply::Bulk(payload::encode(&value).map_err(|_| Corrupt)?))
}

/// Encodes a collection if it is small enough for RESTORE. Returns `None` if it has only expired
/// fields.
fn dump_tree(ctx: &mut Context<'_>, entry: &Entry) -> Result<Option<Bytes>, CommandError> {
    let elements = Elements::new(ctx.key, entry.kind, &entry.value)?;
    let count = elements.count();
    let mut n_live = count;
    let mut has_ttls = false;
    if entry.kind == Kind::ExpiringHash {
        let hash = Collection::of(ctx.key, entry)?;
        n_live = tree::n_live(ctx, &hash)?;
        has_ttls = tree::has_live_ttls(ctx, &hash)?;
    }
    let rdb::Limits { string_bytes: max_bytes, part_bytes, .. } = limits(ctx);
    let mut encoder = None;
    let mut offset = 0;
    let mut n_bytes = 0;
    while offset < count && n_live > 0 {
        let mut part = elements.read(offset..count, part_bytes, |key| ctx.keyspace.page(key))?;
        offset += part.n_elements() as u64;
        if let rdb::Value::ExpiringHash(fields) = &mut part {
            fields.retain(|field| !ctx.is_past(field.expiry_ms));
        }
        let part = if has_ttls { part } else { part.simplified() };
        n_bytes += part.n_bytes();
        if n_bytes > max_bytes {
            return Err(CommandError::limit(format!(
                "ERR DUMP is limited to collections of {max_bytes} bytes; {RAISE_VALUE_LIMIT}, or \
                 use `ringkv export` or `ringkv backup`"
            )));
        }
        match &mut encoder {
            None => encoder = Some(Encoder::start(&part, n_live).map_err(|_| Corrupt)?),
            Some(encoder) => encoder.put(&part).map_err(|_| Corrupt)?,
        }
    }
    Ok(encoder.map(Encoder::finish).transpose().map_err(|_| Corrupt)?)
}

pub(super) fn restore(ctx: &mut Context<'_>) -> CommandResult {
    let (mut replace, mut is_absolute) = (false, false);
    let mut args = ctx.command.args().skip(4);
    while let Some(arg) = args.next() {
        if is_keyword(arg, "REPLACE") {
            replace = true;
        } else if is_keyword(arg, "ABSTTL") {
            is_absolute = true;
        } else if is_keyword(arg, "IDLETIME") || is_keyword(arg, "FREQ") {
            // A restored key counts as just used, so these are only validated.
            let number = parse_integer(args.next().ok_or(SYNTAX_ERROR)?).ok_or(NOT_AN_INTEGER)?;
            if number < 0 {
                let option = String::from_utf8_lossy(arg).to_ascii_uppercase();
                return Err(format!("ERR Invalid {option} value, must be >= 0").into());
            }
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    if !replace && ctx.exists(ctx.key)? {
        return Err(BUSY_KEY.into());
    }
    let ttl = u64::try_from(ctx.integer(2)?);
    let ttl = ttl.map_err(|_| "ERR Invalid TTL value, must be >= 0")?;
    let payload = ctx.command.arg_bytes(3).unwrap_or_default();
    let (value, remainder) =
        payload::decode_start(&payload, &limits(ctx)).map_err(|it| rejected(&it.kind))?;
    let from_ms = if is_absolute || ttl == 0 { 0 } else { ctx.keyspace.ttl_base_ms() };
    let expiry_ms = (ttl > 0).then(|| from_ms.saturating_add(ttl));
    let n_bytes = value.n_bytes();
    let is_small =
        n_bytes <= hash::MAX_BYTES && !hash::should_be_collection(ctx, value.n_elements(), n_bytes);
    match value {
        rdb::Value::String(bytes) => put_string(ctx, ctx.key, bytes, expiry_ms)?,
        rdb::Value::Json(text) => store_document(ctx, &text, expiry_ms)?,
        rdb::Value::Hash(fields) if is_small && remainder.is_none() => {
            let value = Value { kind: Kind::Hash, bytes: hash::encode(&fields) };
            ctx.put_unless_expired(value, expiry_ms);
        }
        value => {
            let collection = write::build(ctx, value, remainder)?;
            load::store(ctx, collection, expiry_ms)?;
        }
    }
    Ok(Reply::Ok)
}

/// Validates and normalizes a JSON document, and saves it at the command's key.
fn store_document(
    ctx: &mut Context<'_>,
    sent: &[u8],
    expiry_ms: Option<u64>,
) -> Result<(), CommandError> {
    let text = json::normalize(sent).map_err(|error| format!("{BAD_DATA}: {error}"))?;
    if text != sent && !json::keeps_numbers(sent) {
        let cause = "a number does not fit a 64-bit integer or float; store it as a string";
        return Err(format!("{BAD_DATA}: {cause}").into());
    }
    // A number can become longer.
    if text.len() > ctx.max_value_bytes {
        return Err(ctx.too_long(text.len()));
    }
    ctx.put_unless_expired(Value { kind: Kind::Json, bytes: text.into() }, expiry_ms);
    Ok(())
}

fn limits(ctx: &Context<'_>) -> rdb::Limits {
    rdb::Limits { string_bytes: ctx.max_value_bytes, ..rdb::Limits::default() }
}

/// The error for a payload that cannot be decoded.
fn rejected(kind: &ErrorKind) -> CommandError {
    let reason = match kind {
        ErrorKind::Checksum => return BAD_CHECKSUM.into(),
        ErrorKind::Unsupported(
            reason @ (SkipReason::StringTooLarge { .. }
            | SkipReason::DocumentTooLarge { .. }
            | SkipReason::ElementTooLarge { .. }
            | SkipReason::CollectionTooLarge { .. }),
        ) => format!("{reason}; {RAISE_VALUE_LIMIT}"),
        ErrorKind::Unsupported(reason) => reason.to_string(),
        ErrorKind::UnknownType(number) => format!("unknown type {number}"),
        _ => return BAD_DATA.into(),
    };
    // Redis may well accept such a payload, so the failure counts as a ringkv limit.
    CommandError::limit(format!(
        "{BAD_DATA}: {reason}; `ringkv import` copies collections of any size, and its --check \
         lists what does not fit"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_limits_of_rdb_files_are_those_of_a_shard() {
        let expected = rdb::Limits {
            key_bytes: resp::commands::MAX_KEY_BYTES,
            string_bytes: resp::Limits::default().max_bulk_bytes,
            part_bytes: hash::MAX_BYTES,
        };
        assert_eq!(rdb::Limits::default(), expected);
        assert_eq!(rdb::Value::Hash(vec![Default::default()]).n_bytes(), hash::FIELD_BYTES);
    }
}
