//! Pure. DUMP and RESTORE, using Redis' serialization format.

use bytes::Bytes;
use rdb::ErrorKind;
use resp::is_keyword;

use super::{
    CommandError, CommandResult, Context, Entry, Kind, NOT_AN_INTEGER, Reply, SYNTAX_ERROR, Value,
    hash, parse_integer,
};

const BAD_CHECKSUM: &str = "ERR DUMP payload version or checksum are wrong";
const BAD_DATA: &str = "ERR Bad data format";

pub(super) fn dump(ctx: &mut Context<'_>) -> CommandResult {
    let Some(Entry { kind, value, .. }) = ctx.entry()? else { return Ok(Reply::Null) };
    let value = match kind {
        Kind::String => rdb::Value::String(value),
        Kind::Hash => rdb::Value::Hash(hash::decode(&value).ok_or(hash::DAMAGED)?),
        _ => return Err(CommandError::limit("ERR DUMP supports only strings and small hashes")),
    };
    Ok(Reply::Bulk(rdb::payload::encode(&value)))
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
            // ringkv never evicts, so access statistics are validated and ignored.
            let number = parse_integer(args.next().ok_or(SYNTAX_ERROR)?).ok_or(NOT_AN_INTEGER)?;
            if number < 0 {
                let option = String::from_utf8_lossy(arg).to_ascii_uppercase();
                return Err(format!("ERR Invalid {option} value, must be >= 0").into());
            }
        } else {
            return Err(SYNTAX_ERROR.into());
        }
    }
    if !replace && ctx.entry()?.is_some() {
        return Err("BUSYKEY Target key name already exists.".into());
    }
    let ttl = u64::try_from(ctx.integer(2)?);
    let ttl = ttl.map_err(|_| "ERR Invalid TTL value, must be >= 0")?;
    let payload = ctx.command.arg_bytes(3).unwrap_or_default();
    let value = decode(&payload, ctx.max_value_bytes)?;
    let from_ms = if is_absolute || ttl == 0 { 0 } else { ctx.keyspace.ttl_base_ms() };
    ctx.put_unless_expired(value, (ttl > 0).then(|| from_ms.saturating_add(ttl)));
    Ok(Reply::Ok)
}

/// Decodes a payload into a value of at most `max_bytes`.
fn decode(payload: &Bytes, max_bytes: usize) -> Result<Value, CommandError> {
    let hash_bytes = max_bytes.min(hash::MAX_BYTES);
    let limits = rdb::Limits { string_bytes: max_bytes, hash_bytes, ..rdb::Limits::default() };
    // Redis may well accept such a payload, so the failure counts as a ringkv limit.
    let unsupported = |reason: String| {
        CommandError::limit(format!(
            "{BAD_DATA}: {reason}; restore only strings and hashes within ringkv's limits"
        ))
    };
    match rdb::payload::decode(payload, &limits).map_err(|error| error.kind) {
        Ok(rdb::Value::String(bytes)) => Ok(bytes.into()),
        Ok(rdb::Value::Hash(fields)) => {
            Ok(Value { kind: Kind::Hash, bytes: hash::encode(&fields) })
        }
        Err(ErrorKind::Checksum) => Err(BAD_CHECKSUM.into()),
        Err(ErrorKind::Unsupported(reason)) => Err(unsupported(reason.to_string())),
        Err(ErrorKind::UnknownType(number)) => Err(unsupported(format!("unknown type {number}"))),
        Err(_) => Err(BAD_DATA.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_limits_of_rdb_files_are_those_of_a_shard() {
        let expected = rdb::Limits {
            key_bytes: resp::commands::MAX_KEY_BYTES,
            string_bytes: resp::Limits::default().max_bulk_bytes,
            hash_bytes: hash::MAX_BYTES,
        };
        assert_eq!(rdb::Limits::default(), expected);
        assert_eq!(rdb::Limits::FIELD_BYTES, hash::FIELD_BYTES);
    }
}
