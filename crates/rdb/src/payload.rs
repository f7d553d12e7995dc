//! Pure. The payloads of DUMP and RESTORE: a type number, a value as in a file, the RDB version
//! (2 bytes, little-endian) and a CRC-64 of everything before it (8 bytes, little-endian).

use std::io;

use bytes::{BufMut as _, Bytes};

use crate::decode::Decoder;
use crate::encode;
use crate::error::{Error, ErrorKind};
use crate::format::{self, CRC, Dialect, Encoding, VALKEY_VERSION};
use crate::input::Input;
use crate::item::{Limits, SkipReason};
use crate::value::Value;

pub use crate::item::MAX_ELEMENTS;

/// The RDB version of Redis 7.0.
const VERSION: u16 = 10;
/// The RDB version of Redis 7.4, which has introduced field TTLs.
const FIELD_TTL_VERSION: u16 = 12;
/// The type number, the longest length, the version and the checksum.
const MAX_FRAMING_BYTES: usize = 1 + 9 + 2 + 8;

/// Encodes a value as a payload that Redis 7.0 and later and Valkey accept. Only Redis 7.4 and
/// later accept a hash with field TTLs.
///
/// # Errors
/// The value is a stream whose items are not in the order of a file.
pub fn encode(value: &Value) -> Result<Bytes, ErrorKind> {
    let mut bytes = Vec::with_capacity(value.n_bytes() + MAX_FRAMING_BYTES);
    bytes.put_u8(encode::type_number(value));
    encode::put_value(&mut bytes, value)?;
    let has_field_ttls = matches!(value, Value::ExpiringHash(_));
    bytes.put_u16_le(if has_field_ttls { FIELD_TTL_VERSION } else { VERSION });
    bytes.put_u64_le(crc_fast::checksum(CRC, &bytes));
    Ok(bytes.into())
}

/// Decodes a payload without copying its uncompressed strings. Any version is accepted, because a
/// type number never changes its meaning. A collection may have [`MAX_ELEMENTS`], and the size of a
/// string.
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
    let (input, limit) = (&mut Input::from_bytes(payload.slice(..body.len())), limits.string_bytes);
    let number = input.byte()?;
    let reason = match Encoding::of(number, dialect) {
        Some(Encoding::String) => match input.string(limit)? {
            Some(string) => return check_end(input).map(|()| Value::String(string)),
            None => SkipReason::StringTooLarge { limit },
        },
        Some(Encoding::Collection(shape, container)) => {
            let decoder = Decoder::start(input, shape, container, limit)?;
            return match read_all(input, decoder, shape.empty(), limit)? {
                value if value.n_elements() == 0 => Err(input.corrupt("empty collection")),
                value if value.has_duplicates() => Err(input.corrupt("duplicate element")),
                value => Ok(value.simplified()),
            };
        }
        Some(Encoding::Array) => SkipReason::OtherType("array"),
        Some(Encoding::Module) => SkipReason::OtherType("module"),
        None if number == format::KEY_METADATA => SkipReason::KeyMetadata,
        None => return Err(input.error(ErrorKind::UnknownType(number))),
    };
    Err(input.error(ErrorKind::Unsupported(reason)))
}

/// Reads a collection of at most `max_bytes` into the empty `value`. It must end with the input.
pub(crate) fn read_all(
    input: &mut Input<io::Empty>,
    mut decoder: Decoder,
    mut value: Value,
    max_bytes: usize,
) -> Result<Value, Error> {
    decoder.strings.collection_limit = max_bytes;
    let mut n_bytes = 0;
    while decoder.strings.skipped.is_none() && decoder.next(input, &mut value)? {
        n_bytes += value.element_bytes(value.n_elements() - 1).unwrap_or(0);
        if n_bytes > max_bytes || value.n_elements() > MAX_ELEMENTS {
            decoder.strings.skip(SkipReason::CollectionTooLarge { limit: max_bytes });
        }
    }
    match decoder.strings.skipped {
        Some(reason) => Err(input.error(ErrorKind::Unsupported(reason))),
        None => check_end(input).map(|()| value),
    }
}

fn check_end(input: &Input<io::Empty>) -> Result<(), Error> {
    if input.is_exhausted() { Ok(()) } else { Err(input.corrupt("data after the value")) }
}
