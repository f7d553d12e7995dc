//! Pure. SETBIT, GETBIT, BITCOUNT, BITPOS and BITOP. Bits are numbered from the most significant
//! bit of the first byte.

use std::ops::Range;

use resp::is_keyword;

use super::{CommandError, CommandResult, Context, Kind, Reply, SYNTAX_ERROR, parse_integer};

/// Limits the bytes that one BITOP processes, to keep it within tens of milliseconds.
const MAX_OPERATION_BYTES: usize = 64 << 20;
const MAX_BITS: usize = 1 << 32;
const BAD_OFFSET: &str = "ERR bit offset is not an integer or out of range";

/// Parses an offset in multiples of `unit` bits. It must lie within Redis' maximum string size.
pub(super) fn read_offset(arg: &[u8], unit: usize) -> Result<usize, CommandError> {
    let number = parse_integer(arg).and_then(|number| usize::try_from(number).ok());
    let offset = number.and_then(|number| number.checked_mul(unit));
    Ok(offset.filter(|offset| *offset < MAX_BITS).ok_or(BAD_OFFSET)?)
}

pub(super) fn bit_at(bytes: &[u8], offset: usize) -> bool {
    bytes.get(offset / 8).is_some_and(|byte| byte & bit_in_byte(offset) != 0)
}

/// Sets or clears a bit. Does nothing if `offset` is out of bounds.
pub(super) fn put_bit(bytes: &mut [u8], offset: usize, bit: bool) {
    let mask = bit_in_byte(offset);
    if let Some(byte) = bytes.get_mut(offset / 8) {
        *byte = if bit { *byte | mask } else { *byte & !mask };
    }
}

const fn bit_in_byte(offset: usize) -> u8 {
    0b1000_0000 >> (offset % 8)
}

pub(super) fn set_bit(ctx: &mut Context<'_>) -> CommandResult {
    let offset = read_offset(ctx.arg(2), 1)?;
    let bit = match ctx.arg(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err("ERR bit is not an integer or out of range".into()),
    };
    ctx.check_length(offset / 8 + 1)?;
    let (value, expiry_ms) = ctx.get_string_or("")?;
    let old = bit_at(&value, offset);
    // A write that changes nothing would abort WATCH and send events, unlike in Redis.
    if old == bit && offset / 8 < value.len() {
        return Ok(Reply::flag(old));
    }
    let mut new = value.to_vec();
    new.resize(value.len().max(offset / 8 + 1), 0);
    put_bit(&mut new, offset, bit);
    ctx.put(new, expiry_ms);
    Ok(Reply::flag(old))
}

pub(super) fn get_bit(ctx: &mut Context<'_>) -> CommandResult {
    let offset = read_offset(ctx.arg(2), 1)?;
    Ok(Reply::flag(bit_at(&ctx.get_string_or("")?.0, offset)))
}

/// Converts inclusive byte or bit indexes to a bit range. Negative indexes count from the end.
fn bits_between(n_bytes: usize, start: i64, end: i64, in_bits: bool) -> Range<usize> {
    let (n_units, width) = if in_bits { (n_bytes * 8, 1) } else { (n_bytes, 8) };
    let length = i64::try_from(n_units).unwrap_or(i64::MAX);
    let from_end = |index: i64| if index < 0 { length.saturating_add(index).max(0) } else { index };
    let (start, end) = (from_end(start), from_end(end).min(length - 1));
    match (usize::try_from(start), usize::try_from(end)) {
        (Ok(start), Ok(end)) if start <= end => start * width..(end + 1) * width,
        _ => 0..0,
    }
}

/// Parses the optional `BIT` or `BYTE` argument.
fn is_in_bits(arg: Option<&[u8]>) -> Result<bool, CommandError> {
    match arg {
        Some(arg) if is_keyword(arg, "BIT") => Ok(true),
        Some(arg) if !is_keyword(arg, "BYTE") => Err(SYNTAX_ERROR.into()),
        _ => Ok(false),
    }
}

fn count_ones(bytes: &[u8], bits: Range<usize>) -> usize {
    let is_whole = bits.start.is_multiple_of(8) && bits.end.is_multiple_of(8);
    let bytes_between = bytes.get(bits.start / 8..bits.end / 8).filter(|_| is_whole);
    match bytes_between {
        Some(bytes) => bytes.iter().map(|byte| byte.count_ones() as usize).sum(),
        None => {
            let edge = |bit: &usize| bit.is_multiple_of(8);
            let inner = bits.clone().find(edge).unwrap_or(bits.end)..bits.end / 8 * 8;
            if inner.start >= inner.end {
                return bits.filter(|bit| bit_at(bytes, *bit)).count();
            }
            let edges = (bits.start..inner.start).chain(inner.end..bits.end);
            edges.filter(|bit| bit_at(bytes, *bit)).count() + count_ones(bytes, inner)
        }
    }
}

pub(super) fn bit_count(ctx: &mut Context<'_>) -> CommandResult {
    let [start, end] = match ctx.command.len() {
        2 => [0, -1],
        3 => [ctx.integer(2)?, -1],
        4 | 5 => [ctx.integer(2)?, ctx.integer(3)?],
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let in_bits = is_in_bits(ctx.command.arg(4))?;
    let (value, _) = ctx.get_string_or("")?;
    if start < 0 && end < 0 && start > end {
        return Ok(Reply::Integer(0));
    }
    Ok(Reply::count(count_ones(&value, bits_between(value.len(), start, end, in_bits))))
}

pub(super) fn bit_pos(ctx: &mut Context<'_>) -> CommandResult {
    let wanted = match ctx.integer(2)? {
        0 => false,
        1 => true,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let n_args = ctx.command.len();
    if n_args > 6 {
        return Err(SYNTAX_ERROR.into());
    }
    let start = if n_args > 3 { ctx.integer(3)? } else { 0 };
    let in_bits = is_in_bits(ctx.command.arg(5))?;
    let end = if n_args > 4 { ctx.integer(4)? } else { -1 };
    let Some(value) = ctx.get_string()?.map(|entry| entry.value) else {
        return Ok(Reply::Integer(if wanted { -1 } else { 0 }));
    };
    let bits = bits_between(value.len(), start, end, in_bits);
    let Range { start, end } = bits;
    // Skip whole bytes that cannot contain the requested bit.
    let skippable = if wanted { 0 } else { u8::MAX };
    let mut index = start;
    while index < end {
        if index.is_multiple_of(8) && value.get(index / 8) == Some(&skippable) {
            index += 8;
        } else if bit_at(&value, index) == wanted {
            return Ok(Reply::count(index));
        } else {
            index += 1;
        }
    }
    // Without an explicit end, the value is treated as padded with zeros.
    let is_zero_padded = !wanted && n_args <= 4 && start < end;
    Ok(if is_zero_padded { Reply::count(end) } else { Reply::Integer(-1) })
}

pub(super) fn bit_op(ctx: &mut Context<'_>) -> CommandResult {
    let operation: fn(u8, u8) -> u8 = match ctx.arg(1).to_ascii_uppercase().as_slice() {
        b"AND" => |one, other| one & other,
        b"OR" => |one, other| one | other,
        b"XOR" => |one, other| one ^ other,
        b"NOT" if ctx.keys.len() > 2 => {
            return Err("ERR BITOP NOT must be called with a single source key.".into());
        }
        b"NOT" => |one, _| one,
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let Some((target, sources)) = ctx.keys.split_first() else { return Err(SYNTAX_ERROR.into()) };
    let (mut result, mut n_processed_bytes) = (Vec::new(), 0);
    for (number, key) in sources.iter().enumerate() {
        let value = match ctx.keyspace.get(key)? {
            Some(entry) if entry.kind != Kind::String => return Err(CommandError::WrongType),
            entry => entry.map(|entry| entry.value).unwrap_or_default(),
        };
        n_processed_bytes += value.len().max(result.len());
        if n_processed_bytes > MAX_OPERATION_BYTES {
            let text = format!("ERR BITOP input exceeds the limit of {MAX_OPERATION_BYTES} bytes");
            return Err(CommandError::limit(text));
        }
        if number == 0 {
            result = value.to_vec();
            continue;
        }
        result.resize(value.len().max(result.len()), 0);
        let others = value.iter().copied().chain(std::iter::repeat(0));
        result.iter_mut().zip(others).for_each(|(byte, other)| *byte = operation(*byte, other));
    }
    if ctx.command.arg_is(1, "NOT") {
        result.iter_mut().for_each(|byte| *byte = !*byte);
    }
    let length = result.len();
    if length > 0 {
        ctx.keyspace.put(target, result.into(), None);
    } else if ctx.exists(target)? {
        ctx.keyspace.remove(target);
    }
    Ok(Reply::count(length))
}
