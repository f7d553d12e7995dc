//! Pure. ringkv's own encoding of some elements of a collection, in snapshots, in backups and in
//! RINGKV.LOAD: a type number, a count, and the elements.
//!
//! The elements are encoded as in a file, except for those of a stream. A stream cannot be cut at
//! any item in its usual encoding, so here each item has a tag and names its group and consumer.

use bytes::Bytes;

use crate::decode::Decoder;
use crate::encode;
use crate::error::Error;
use crate::format::{self, Container, Dialect, Encoding, Shape};
use crate::input::Input;
use crate::item::{Entry, Limits, Part};
use crate::output::{put_length, put_string};
use crate::payload;
use crate::value::Value;

/// The maximum number of elements in a decoded part. Any hash of 1 MiB is within this limit.
pub(crate) const MAX_ELEMENTS: usize = 1 << 17;

/// Encodes elements of a collection, or a whole document.
pub fn encode(value: &Value) -> Bytes {
    let mut out = Vec::with_capacity(value.n_bytes() + 16);
    put_elements(&mut out, value);
    out.into()
}

/// Reverses [`encode()`], without copying. The elements may include duplicates.
///
/// # Errors
/// The input is malformed, or larger than any part within `limits`.
pub fn decode(bytes: &Bytes, limits: &Limits) -> Result<Value, Error> {
    let input = &mut Input::from_bytes(bytes.clone());
    if bytes.first() == Some(&format::MODULE) {
        input.skip(1)?;
        return payload::read_document(input, limits.string_bytes);
    }
    read_elements(input, limits)
}

/// The size of the largest part: one with a hash field and its value, or one of several elements.
pub(crate) fn max_bytes(limits: &Limits) -> usize {
    let elements = limits.string_bytes.saturating_mul(2).max(limits.part_bytes);
    elements.saturating_add(format::MAX_PART_FRAMING_BYTES)
}

fn put_elements(out: &mut Vec<u8>, value: &Value) {
    out.push(encode::type_number(value, Dialect::Redis));
    encode::put_counted(out, value, Dialect::Redis);
}

fn read_elements(input: &mut Input<std::io::Empty>, limits: &Limits) -> Result<Value, Error> {
    let shape = match input.byte()? {
        format::STREAM => Shape::StreamItems,
        number => match Encoding::of(number, Dialect::Redis) {
            Some(Encoding::Collection(shape, Container::Table)) => shape,
            _ => return Err(input.corrupt("invalid type of a part")),
        },
    };
    let mut decoder = Decoder::start(input, shape, Container::Table, limits.string_bytes)?;
    decoder.strings.collection_limit = max_bytes(limits);
    let mut value = shape.empty();
    while payload::read_element(input, &mut decoder, &mut value)? {
        if value.n_elements() > MAX_ELEMENTS {
            return Err(input.corrupt("too many elements in a part"));
        }
    }
    Ok(value)
}

/// Encodes a part with its key, as the value of an aux field.
pub(crate) fn encode_with_key(Part { entry, offset, is_last }: &Part) -> Vec<u8> {
    let mut out = Vec::with_capacity(entry.key.len() + entry.value.n_bytes() + 64);
    put_length(&mut out, entry.database.into());
    put_string(&mut out, &entry.key);
    put_length(&mut out, entry.expiry_ms.map_or(0, |expiry_ms| expiry_ms.saturating_add(1)));
    put_length(&mut out, *offset);
    out.push(u8::from(*is_last));
    put_elements(&mut out, &entry.value);
    out
}

pub(crate) fn decode_with_key(bytes: Bytes, limits: &Limits) -> Result<Part, Error> {
    let input = &mut Input::from_bytes(bytes);
    let (database, key) = (u32::try_from(input.length()?).ok(), input.string(limits.key_bytes)?);
    let (database, key) =
        database.zip(key).ok_or_else(|| input.corrupt("invalid key of a part"))?;
    let (expiry_ms, offset) = (input.length()?.checked_sub(1), input.length()?);
    let (is_last, value) = (input.byte()? != 0, read_elements(input, limits)?);
    Ok(Part { entry: Entry { database, key, expiry_ms, value }, offset, is_last })
}
