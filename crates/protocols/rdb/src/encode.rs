//! Pure. Encodes values. Strings are stored as they are, and collections other than streams as a
//! count and their elements, which every version of Redis loads. Field TTLs need Redis 7.4.

use bytes::BufMut as _;

use crate::document;
use crate::error::ErrorKind;
use crate::format::{self, Dialect};
use crate::output::{put_length, put_string};
use crate::stream::{StreamEncoder, put_item};
use crate::value::{HashField, Value};

pub(crate) fn type_number(value: &Value, dialect: Dialect) -> u8 {
    match value {
        Value::String(_) => format::STRING,
        Value::Hash(_) => format::HASH,
        Value::ExpiringHash(_) if dialect == Dialect::Valkey => format::VALKEY_EXPIRING_HASH,
        Value::ExpiringHash(_) => format::EXPIRING_HASH,
        Value::List(_) => format::LIST,
        Value::Set(_) => format::SET,
        Value::SortedSet(_) => format::SORTED_SET,
        Value::Stream(_) => format::STREAM,
        Value::Json(_) => format::MODULE,
    }
}

/// Appends a whole value. Fails if it is a stream whose items are not in the order of a file.
pub(crate) fn put_value(
    out: &mut Vec<u8>,
    value: &Value,
    dialect: Dialect,
) -> Result<(), ErrorKind> {
    let Value::Stream(items) = value else {
        put_counted(out, value, dialect);
        return Ok(());
    };
    let mut encoder = StreamEncoder::start(out, 0);
    encoder.put(out, 0, items)?;
    encoder.finish_in_place(out)
}

/// Appends what precedes the number of elements. Only a hash with field TTLs has anything: the time
/// from which they count. The earliest is not known before the last part, so this is always 1,
/// which makes them Unix times.
pub(crate) fn put_prefix(out: &mut Vec<u8>, value: &Value, dialect: Dialect) {
    if let (Value::ExpiringHash(_), Dialect::Redis) = (value, dialect) {
        out.put_u64_le(1);
    }
}

/// Appends the number of elements of a collection, and the elements.
pub(crate) fn put_counted(out: &mut Vec<u8>, value: &Value, dialect: Dialect) {
    put_prefix(out, value, dialect);
    if value.data_type().is_collection() {
        put_length(out, value.n_elements() as u64);
    }
    put_elements(out, value, dialect);
}

/// Appends elements. Those of a stream have the encoding of a part, not that of a file.
pub(crate) fn put_elements(out: &mut Vec<u8>, value: &Value, dialect: Dialect) {
    match value {
        Value::String(string) => put_string(out, string),
        Value::List(elements) | Value::Set(elements) => {
            elements.iter().for_each(|element| put_string(out, element));
        }
        Value::Hash(fields) => {
            for (name, value) in fields {
                put_string(out, name);
                put_string(out, value);
            }
        }
        Value::ExpiringHash(fields) if dialect == Dialect::Valkey => {
            for HashField { name, value, expiry_ms } in fields {
                put_string(out, name);
                put_string(out, value);
                out.put_i64_le(expiry_ms.map_or(-1, |ms| i64::try_from(ms).unwrap_or(i64::MAX)));
            }
        }
        Value::ExpiringHash(fields) => {
            for HashField { name, value, expiry_ms } in fields {
                put_length(out, expiry_ms.unwrap_or(0));
                put_string(out, name);
                put_string(out, value);
            }
        }
        Value::SortedSet(members) => {
            for (member, score) in members {
                put_string(out, member);
                out.put_f64_le(*score);
            }
        }
        Value::Stream(items) => items.iter().for_each(|item| put_item(out, item)),
        Value::Json(text) => document::put(out, text),
    }
}
