//! Pure. The encoding of the items of a stream in a part, in which each stands on its own.

use std::io::Read;

use bytes::{BufMut as _, Bytes};

use super::UNKNOWN;
use crate::error::Error;
use crate::format::MAX_PART_FRAMING_BYTES;
use crate::input::Input;
use crate::output::{put_length, put_string};
use crate::strings::Strings;
use crate::value::{StreamId, StreamItem, field_bytes};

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
                strings.check_size(n_bytes.saturating_sub(MAX_PART_FRAMING_BYTES));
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
