//! Pure. DUMP and RESTORE, using Redis' serialization format.

mod load;
mod read;
mod write;

use rdb::ErrorKind;
use rdb::payload::MAX_ELEMENTS;
use resp::is_keyword;

pub(super) use self::load::load;
pub use self::read::Elements;
use self::write::{Draft, kind_of};
use super::collection::{Builder, Collection};
use super::{
    CommandError, CommandResult, Context, Entry, Kind, NOT_AN_INTEGER, Reply, SYNTAX_ERROR, Value,
    hash, parse_integer,
};

const BAD_CHECKSUM: &str = "ERR DUMP payload version or checksum are wrong";
const BAD_DATA: &str = "ERR Bad data format";
const BUSY_KEY: &str = "BUSYKEY Target key name already exists.";

pub(super) fn dump(ctx: &mut Context<'_>) -> CommandResult {
    let Some(Entry { kind, value, .. }) = ctx.entry()? else { return Ok(Reply::Null) };
    let mut value = match kind {
        Kind::String => rdb::Value::String(value),
        Kind::Hash => rdb::Value::Hash(hash::decode(&value).ok_or(hash::DAMAGED)?),
        _ => {
            let elements = Elements::new(ctx.key, kind, &value)?;
            read_all(ctx, &elements)?
        }
    };
    if let rdb::Value::ExpiringHash(fields) = &mut value {
        fields.retain(|field| !ctx.is_past(field.expiry_ms));
    }
    if value.n_elements() == 0 {
        return Ok(Reply::Null);
    }
    Ok(Reply::Bulk(rdb::payload::encode(&value.simplified()).map_err(|_| btree::Corrupt)?))
}

/// Reads a collection if it is small enough for RESTORE.
fn read_all(ctx: &mut Context<'_>, elements: &Elements) -> Result<rdb::Value, CommandError> {
    let (count, max_bytes) = (elements.count(), ctx.max_value_bytes);
    if count <= MAX_ELEMENTS as u64 {
        let value = elements.read(0..count, max_bytes, |key| ctx.keyspace.page(key))?;
        ctx.work.read(value.n_elements(), value.n_bytes())?;
        if value.n_elements() as u64 == count && value.n_bytes() <= max_bytes {
            return Ok(value);
        }
    }
    Err(CommandError::limit(format!(
        "ERR DUMP is limited to collections of {MAX_ELEMENTS} elements and {max_bytes} bytes; use \
         `ringkv export` or `ringkv backup` for a larger one"
    )))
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
    let value = rdb::payload::decode(&payload, &limits(ctx)).map_err(|it| rejected(&it.kind))?;
    let from_ms = if is_absolute || ttl == 0 { 0 } else { ctx.keyspace.ttl_base_ms() };
    let expiry_ms = (ttl > 0).then(|| from_ms.saturating_add(ttl));
    let n_bytes = value.n_bytes();
    let is_small =
        n_bytes <= hash::MAX_BYTES && !hash::should_be_collection(ctx, value.n_elements(), n_bytes);
    match value {
        rdb::Value::String(bytes) => ctx.put_unless_expired(bytes, expiry_ms),
        rdb::Value::Hash(fields) if is_small => {
            let value = Value { kind: Kind::Hash, bytes: hash::encode(&fields) };
            ctx.put_unless_expired(value, expiry_ms);
        }
        value => {
            let key = ctx.key;
            let mut draft =
                Draft::new(Collection::new(key, kind_of(&value)?, Builder::default()), 0);
            draft.extend(ctx, key, value)?;
            load::store(ctx, draft.collection, expiry_ms)?;
        }
    }
    Ok(Reply::Ok)
}

fn limits(ctx: &Context<'_>) -> rdb::Limits {
    rdb::Limits { string_bytes: ctx.max_value_bytes, ..rdb::Limits::default() }
}

/// The error for a payload that cannot be decoded.
fn rejected(kind: &ErrorKind) -> CommandError {
    let reason = match kind {
        ErrorKind::Checksum => return BAD_CHECKSUM.into(),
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
