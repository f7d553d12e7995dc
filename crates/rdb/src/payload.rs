//! Pure. The payloads of DUMP and RESTORE: a type number, a value as in a file, the RDB version
//! (2 bytes, little-endian) and a CRC-64 of everything before it (8 bytes, little-endian).

use bytes::{BufMut as _, Bytes};

use crate::error::{Error, ErrorKind};
use crate::format::{self, CRC, Dialect, Encoding, VALKEY_VERSION};
use crate::input::Input;
use crate::item::{Limits, SkipReason, Value};
use crate::{value, writer};

/// The RDB version of Redis 7.0.
const VERSION: u16 = 10;
/// The type number, the longest length, the version and the checksum.
const MAX_FRAMING_BYTES: usize = 1 + 9 + 2 + 8;

/// Encodes a value as a payload that Redis 7.0 and later and Valkey accept.
pub fn encode(value: &Value) -> Bytes {
    let n_bytes = match value {
        Value::String(string) => string.len(),
        Value::Hash(fields) => {
            fields.iter().map(|(name, value)| Limits::FIELD_BYTES + name.len() + value.len()).sum()
        }
    };
    let mut bytes = Vec::with_capacity(n_bytes + MAX_FRAMING_BYTES);
    bytes.put_u8(writer::type_number(value));
    writer::put_value(&mut bytes, value);
    bytes.put_u16_le(VERSION);
    bytes.put_u64_le(crc_fast::checksum(CRC, &bytes));
    bytes.into()
}

/// Decodes a payload without copying its uncompressed strings. Any version is accepted, because a
/// type number never changes its meaning.
///
/// # Errors
///
/// [`ErrorKind::Checksum`] if the footer is missing or wrong, [`ErrorKind::Unsupported`] or
/// [`ErrorKind::UnknownType`] if ringkv cannot store the value, and another kind if the value is
/// malformed.
pub fn decode(payload: &Bytes, limits: &Limits) -> Result<Value, Error> {
    let footer = payload
        .split_last_chunk()
        .filter(|(checked, checksum)| {
            crc_fast::checksum(CRC, checked) == u64::from_le_bytes(**checksum)
        })
        .and_then(|(checked, _)| checked.split_last_chunk());
    let Some((body, version)) = footer else {
        return Err(Error { offset: payload.len() as u64, kind: ErrorKind::Checksum });
    };
    let is_valkey = u16::from_le_bytes(*version) >= VALKEY_VERSION;
    let dialect = if is_valkey { Dialect::Valkey } else { Dialect::Redis };
    let mut input = Input::from_bytes(payload.slice(..body.len()));
    let number = input.byte()?;
    let decoded = match Encoding::of(number, dialect) {
        Some(encoding) => value::read(&mut input, encoding, limits)?,
        None if number == format::KEY_METADATA => Err(SkipReason::KeyMetadata),
        None => return Err(input.error(ErrorKind::UnknownType(number))),
    };
    match decoded {
        Err(reason) => Err(input.error(ErrorKind::Unsupported(reason))),
        Ok(Value::Hash(fields)) if fields.is_empty() => Err(input.corrupt("empty hash")),
        Ok(_) if !input.is_exhausted() => Err(input.corrupt("data after the value")),
        Ok(value) => Ok(value),
    }
}
