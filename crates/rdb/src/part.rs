//! Pure. ringkv's own encoding of some elements of a collection, in snapshots, in backups and in
//! RINGKV.LOAD: a type number, a count, and the elements.
//!
//! The elements are encoded as in a file, except for those of a stream. A stream cannot be cut at
//! any item in its usual encoding, so here each item has a tag and names its group and consumer.

use std::io::Read;

use bytes::{BufMut as _, Bytes};

use crate::decode::{Decoder, Strings};
use crate::encode::{self, put_length, put_string};
use crate::error::Error;
use crate::format::{self, Container, Dialect, Encoding, Shape};
use crate::input::Input;
use crate::item::{Entry, Limits, Part};
use crate::payload;
use crate::stream::UNKNOWN;
use crate::value::{StreamId, StreamItem, Value, field_bytes};

/// More than the numbers and the length prefixes of a part.
const MAX_FRAMING_BYTES: usize = 1 << 20;

/// Encodes elements of a collection.
pub fn encode(value: &Value) -> Bytes {
    let mut out = Vec::with_capacity(value.n_bytes() + 16);
    put_elements(&mut out, value);
    out.into()
}

/// Decodes elements of a collection, without copying them. They may include duplicates.
///
/// # Errors
/// The input is malformed, or larger than any part within `limits`.
pub fn decode(bytes: &Bytes, limits: &Limits) -> Result<Value, Error> {
    read_elements(&mut Input::from_bytes(bytes.clone()), limits)
}

/// The size of the largest part: one with a hash field and its value, or one of several elements.
pub(crate) fn max_bytes(limits: &Limits) -> usize {
    let elements = limits.string_bytes.saturating_mul(2).max(limits.part_bytes);
    elements.saturating_add(MAX_FRAMING_BYTES)
}

fn put_elements(out: &mut Vec<u8>, value: &Value) {
    out.push(encode::type_number(value));
    encode::put_counted(out, value);
}

fn read_elements(input: &mut Input<std::io::Empty>, limits: &Limits) -> Result<Value, Error> {
    let shape = match input.byte()? {
        format::STREAM => Shape::StreamItems,
        number => match Encoding::of(number, Dialect::Redis) {
            Some(Encoding::Collection(shape, Container::Table)) => shape,
            _ => return Err(input.corrupt("invalid type of a part")),
        },
    };
    let decoder = Decoder::start(input, shape, Container::Table, limits.string_bytes)?;
    payload::read_all(input, decoder, shape.empty(), max_bytes(limits))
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

/// Appends a tag, the item's names, and its numbers. The fields of an entry come last.
pub(crate) fn put_item(out: &mut Vec<u8>, item: &StreamItem) {
    let mut put = |tag: u8, names: &[&Bytes], ids: &[&StreamId], numbers: &[u64]| {
        out.put_u8(tag);
        names.iter().for_each(|name| put_string(out, name));
        ids.iter().for_each(|id| out.put_u128(id.0));
        numbers.iter().for_each(|number| put_length(out, *number));
    };
    match item {
        StreamItem::Entry { id, fields } => {
            put(0, &[], &[id], &[fields.len() as u64]);
            for (name, value) in fields {
                put_string(out, name);
                put_string(out, value);
            }
        }
        StreamItem::Metadata { last_id, max_deleted_id, entries_added } => {
            put(1, &[], &[last_id, max_deleted_id], &[*entries_added]);
        }
        StreamItem::Group { name, last_id, entries_read } => {
            put(2, &[name], &[last_id], &[entries_read.unwrap_or(UNKNOWN)]);
        }
        StreamItem::Pending { group, id, delivered_ms, deliveries } => {
            put(3, &[group], &[id], &[*delivered_ms, *deliveries]);
        }
        StreamItem::Consumer { group, name, seen_ms } => put(4, &[group, name], &[], &[*seen_ms]),
        StreamItem::Owner { group, consumer, id } => put(5, &[group, consumer], &[id], &[]),
    }
}

pub(crate) fn read_item<S: Read>(
    input: &mut Input<S>,
    strings: &mut Strings,
) -> Result<StreamItem, Error> {
    let id = |input: &mut Input<S>| input.array().map(u128::from_be_bytes).map(StreamId);
    Ok(match input.byte()? {
        0 => {
            let (id, mut fields, mut n_bytes) = (id(input)?, Vec::new(), 0);
            for _ in 0..input.length()? {
                let field = (strings.read(input)?, strings.read(input)?);
                n_bytes += field_bytes(&field);
                strings.check_size(n_bytes.saturating_sub(MAX_FRAMING_BYTES));
                fields.extend(strings.skipped.is_none().then_some(field));
            }
            if n_bytes == 0 {
                return Err(input.corrupt("a stream entry has no fields"));
            }
            StreamItem::Entry { id, fields }
        }
        1 => StreamItem::Metadata {
            last_id: id(input)?,
            max_deleted_id: id(input)?,
            entries_added: input.length()?,
        },
        2 => StreamItem::Group {
            name: strings.read(input)?,
            last_id: id(input)?,
            entries_read: Some(input.length()?).filter(|count| *count != UNKNOWN),
        },
        3 => StreamItem::Pending {
            group: strings.read(input)?,
            id: id(input)?,
            delivered_ms: input.length()?,
            deliveries: input.length()?,
        },
        4 => StreamItem::Consumer {
            group: strings.read(input)?,
            name: strings.read(input)?,
            seen_ms: input.length()?,
        },
        5 => StreamItem::Owner {
            group: strings.read(input)?,
            consumer: strings.read(input)?,
            id: id(input)?,
        },
        _ => return Err(input.corrupt("invalid stream item")),
    })
}
