//! Pure. The `cmsgpack` library, which converts between Lua values and MessagePack.

use mlua::{MultiValue, Table, Value};

use super::{Call, Library};
use crate::convert::entries;
use crate::failure::{Abort, LibraryError};
use crate::limits::MAX_NESTING;
use crate::meter::{Buffer, Meter};
use crate::number::{as_number, to_i64};

/// Tables deeper than this are packed as nil, as in Redis.
const MAX_PACKED_DEPTH: usize = 16;
/// A map with at most this many entries is traversed only once. Each kept string or table takes one
/// of Lua's few thousand stack slots.
const MAX_KEPT_PAIRS: usize = 32;
const BAD: &str = "Bad data format in input.";
const MISSING: &str = "Missing bytes in input.";

pub(super) fn install(cmsgpack: &Library<'_>) -> mlua::Result<()> {
    cmsgpack.add("pack", |call| {
        if call.arguments.is_empty() {
            return Err(LibraryError::bad_argument(0, "MessagePack pack needs input."));
        }
        call.build_string(|out| {
            Ok(call.arguments.iter().try_for_each(|value| write(out, value, 0, call.meter))?)
        })
    })?;
    cmsgpack.add("unpack", |call| unpack(call, 0, 0))?;
    cmsgpack.add("unpack_one", |call| unpack(call, 1, call.integer_or(2, 0)?))?;
    cmsgpack.add("unpack_limit", |call| unpack(call, call.integer(2)?, call.integer_or(3, 0)?))?;
    cmsgpack.table.set("_NAME", "cmsgpack")?;
    cmsgpack.table.set("_VERSION", "lua-cmsgpack 0.4.0")
}

/// Writes a format byte, followed by the low `n_bytes` of `bits` in big-endian order.
fn write_number(out: &mut Buffer<'_>, head: u8, bits: u64, n_bytes: usize) -> Result<(), Abort> {
    out.push(&[head])?;
    out.push(bits.to_be_bytes().split_at(8 - n_bytes).1)
}

/// Writes a format byte with the length in its low bits, or in the next one, two or four bytes.
fn write_length(
    out: &mut Buffer<'_>,
    length: usize,
    (short, max): (u8, usize),
    [one, two, four]: [u8; 3],
) -> Result<(), Abort> {
    let (head, n_bytes) = match length {
        _ if length <= max => (short | length as u8, 0),
        ..=0xff if one != 0 => (one, 1),
        ..=0xffff => (two, 2),
        _ => (four, 4),
    };
    write_number(out, head, length as u64, n_bytes)
}

/// Writes a number in the shortest form that preserves its value.
fn write_float(out: &mut Buffer<'_>, number: f64) -> Result<(), Abort> {
    let (whole, single) = (to_i64(number), number as f32);
    let (head, n_bytes) = match whole {
        _ if whole as f64 != number && f64::from(single) == number => {
            return write_number(out, 0xca, single.to_bits().into(), 4);
        }
        _ if whole as f64 != number => return write_number(out, 0xcb, number.to_bits(), 8),
        -0x20..=0x7f => (whole as u8, 0),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..=-0x21 => (0xd0, 1),
        -0x8000..=-0x81 => (0xd1, 2),
        -0x8000_0000..=-0x8001 => (0xd2, 4),
        _ => (0xd3, 8),
    };
    write_number(out, head, whole.cast_unsigned(), n_bytes)
}

fn write(out: &mut Buffer<'_>, value: &Value, depth: usize, meter: &Meter) -> Result<(), Abort> {
    match (value, as_number(value)) {
        (_, Some(number)) => write_float(out, number),
        (Value::Boolean(value), _) => out.push(&[0xc2 + u8::from(*value)]),
        (Value::String(text), _) => {
            write_length(out, text.as_bytes().len(), (0xa0, 31), [0xd9, 0xda, 0xdb])?;
            out.push(&text.as_bytes())
        }
        (Value::Table(table), _) if depth < MAX_PACKED_DEPTH => {
            write_table(out, table, depth + 1, meter)
        }
        _ => out.push(&[0xc0]),
    }
}

/// Writes a table as an array if its keys are exactly 1 to n, and as a map otherwise.
fn write_table(
    out: &mut Buffer<'_>,
    table: &Table,
    depth: usize,
    meter: &Meter,
) -> Result<(), Abort> {
    let (mut n_values, mut highest) = (0, Some(0));
    let mut pairs = Vec::new();
    for pair in entries(table, meter)? {
        meter.charge(0)?;
        let pair = pair?;
        let index = pair.0.as_usize().filter(|index| *index > 0);
        highest = highest.zip(index).map(|(highest, index)| index.max(highest));
        n_values += 1;
        pairs.extend((n_values <= MAX_KEPT_PAIRS).then_some(pair));
    }
    if highest == Some(n_values) {
        write_length(out, n_values, (0x90, 15), [0, 0xdc, 0xdd])?;
        return (1..=n_values).try_for_each(|at| write(out, &table.raw_get(at)?, depth, meter));
    }
    write_length(out, n_values, (0x80, 15), [0, 0xde, 0xdf])?;
    let mut write_pair = |(key, value)| {
        write(out, &key, depth, meter)?;
        write(out, &value, depth, meter)
    };
    if n_values <= MAX_KEPT_PAIRS {
        return pairs.into_iter().try_for_each(write_pair);
    }
    entries(table, meter)?.try_for_each(|pair| write_pair(pair?))
}

/// Returns the next offset (-1 at the end), followed by up to `limit` values read from `offset`. If
/// both arguments are 0, returns all values and no offset.
fn unpack(call: &Call<'_>, limit: i64, offset: i64) -> Result<MultiValue, LibraryError> {
    let bytes = call.string(1)?;
    let bytes = bytes.as_bytes();
    let (shown_offset, length) = (offset as i32, bytes.len());
    let (Ok(limit), Ok(offset)) = (usize::try_from(limit), usize::try_from(offset)) else {
        return Err(LibraryError::error(format!(
            "Invalid request to unpack with offset of {shown_offset} and limit of {length}."
        )));
    };
    let rest = bytes.get(offset..).ok_or_else(|| {
        LibraryError::error(format!(
            "Start offset {shown_offset} greater than input length {length}."
        ))
    })?;
    let takes_all = (limit, offset) == (0, 0);
    let (mut reader, mut values) = (Reader { call, rest }, MultiValue::new());
    while !reader.rest.is_empty() && (takes_all || values.len() < limit) {
        call.push_result(&mut values, call.decode(reader.rest, || reader.value(0))?)?;
    }
    if !takes_all {
        let next = if reader.rest.is_empty() { -1 } else { (length - reader.rest.len()) as i64 };
        values.push_front(Value::Integer(next));
    }
    Ok(values)
}

/// A complete scalar, or the header of an array or map.
enum Item {
    Scalar(Value),
    Table { table: Table, length: u64, is_map: bool },
}

/// Decodes MessagePack into Lua values.
struct Reader<'a> {
    call: &'a Call<'a>,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    /// Keeps its stack frame small, so that the deepest value fits on the stack.
    fn value(&mut self, depth: usize) -> Result<Value, LibraryError> {
        let (table, length, is_map) = match self.item(depth)? {
            Item::Scalar(value) => return Ok(value),
            Item::Table { table, length, is_map } => (table, length, is_map),
        };
        for index in 1..=length {
            let key = if is_map { self.value(depth + 1)? } else { Value::Number(index as f64) };
            insert(&table, key, self.value(depth + 1)?)?;
        }
        Ok(Value::Table(table))
    }

    fn item(&mut self, depth: usize) -> Result<Item, LibraryError> {
        self.call.meter.charge(0)?;
        if depth > MAX_NESTING {
            return Err(Abort::Nesting.into());
        }
        let head = self.number(1)? as u8;
        let (length, is_map) = match head {
            0x80..=0x9f => (u64::from(head & 15), head < 0x90),
            0xdc..=0xdf => (self.number(2 << (head & 1))?, head >= 0xde),
            _ => return self.scalar(head).map(Item::Scalar),
        };
        Ok(Item::Table { table: self.call.lua.create_table()?, length, is_map })
    }

    fn scalar(&mut self, head: u8) -> Result<Value, LibraryError> {
        let length = match head {
            0xc0 => return Ok(Value::Nil),
            0xc2 | 0xc3 => return Ok(Value::Boolean(head == 0xc3)),
            0xa0..=0xbf => u64::from(head & 31),
            0xd9..=0xdb => self.number(1 << (head - 0xd9))?,
            _ => return self.float(head).map(Value::Number),
        };
        Ok(self.call.new_string(self.take(length as usize)?)?)
    }

    fn float(&mut self, head: u8) -> Result<f64, LibraryError> {
        Ok(match head {
            0x00..=0x7f | 0xe0..=0xff => head.cast_signed().into(),
            0xca => f32::from_bits(self.number(4)? as u32).into(),
            0xcb => f64::from_bits(self.number(8)?),
            0xcc..=0xce => self.number(1 << (head - 0xcc))? as f64,
            0xd0 => (self.number(1)? as i8).into(),
            0xd1 => (self.number(2)? as i16).into(),
            0xd2 => (self.number(4)? as i32).into(),
            // Redis reads uint 64 (0xcf) as signed, like int 64 (0xd3).
            0xcf | 0xd3 => self.number(8)?.cast_signed() as f64,
            _ => return Err(LibraryError::error(BAD)),
        })
    }

    fn take(&mut self, n_bytes: usize) -> Result<&'a [u8], LibraryError> {
        self.rest.split_off(..n_bytes).ok_or_else(|| LibraryError::error(MISSING))
    }

    /// Reads a big-endian number of `n_bytes` bytes.
    fn number(&mut self, n_bytes: usize) -> Result<u64, LibraryError> {
        Ok(self.take(n_bytes)?.iter().fold(0, |number, byte| number << 8 | u64::from(*byte)))
    }
}

fn insert(table: &Table, key: Value, value: Value) -> Result<(), LibraryError> {
    match key {
        Value::Nil => Err(LibraryError::error("table index is nil")),
        Value::Number(number) if number.is_nan() => Err(LibraryError::error("table index is NaN")),
        key => Ok(table.raw_set(key, value)?),
    }
}
