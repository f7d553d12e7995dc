//! Pure. SETBIT, GETBIT, BITCOUNT, BITPOS and BITOP. Bits are numbered from the most significant
//! bit of the first byte.

use std::ops::{BitAnd as _, BitOr as _, BitXor as _, ControlFlow, Range};

use bytes::Bytes;
use resp::is_keyword;

use super::stored_string::{StoredString, WholeStrings};
use super::{CommandError, CommandResult, Context, Reply, SYNTAX_ERROR, parse_integer};

/// Limits the bytes that one BITOP processes, to keep it within tens of milliseconds.
const MAX_OPERATION_BYTES: usize = 64 << 20;
const MAX_BITS: usize = 1 << 32;
const WORD_BITS: usize = u64::BITS as usize;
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
    let (string, index) = (StoredString::open(ctx)?.unwrap_or_default(), offset / 8);
    let mut byte = string.read(ctx.keyspace, index..index + 1)?;
    let old = bit_at(&byte, offset % 8);
    // A write that changes nothing would abort WATCH and send events, unlike in Redis.
    if old != bit || index >= string.len() {
        put_bit(&mut byte, offset % 8, bit);
        string.write(ctx, &[(index, &byte)], index + 1)?;
    }
    Ok(Reply::flag(old))
}

pub(super) fn get_bit(ctx: &mut Context<'_>) -> CommandResult {
    let offset = read_offset(ctx.arg(2), 1)?;
    let (string, index) = (StoredString::open(ctx)?.unwrap_or_default(), offset / 8);
    Ok(Reply::flag(bit_at(&string.read(ctx.keyspace, index..index + 1)?, offset % 8)))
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

/// Splits a range of bits into the whole words that it covers, and the bits before and after them.
fn split_words(bytes: &[u8], bits: Range<usize>) -> (Range<usize>, &[[u8; 8]], Range<usize>) {
    let start = bits.start.next_multiple_of(8).min(bits.end);
    let (words, _) = bytes.get(start.div_ceil(8)..bits.end / 8).unwrap_or_default().as_chunks();
    (bits.start..start, words, start + words.len() * WORD_BITS..bits.end)
}

fn count_ones(bytes: &[u8], bits: Range<usize>) -> usize {
    let (before, words, after) = split_words(bytes, bits);
    let in_words = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones() as usize);
    before.chain(after).filter(|bit| bit_at(bytes, *bit)).count() + in_words.sum::<usize>()
}

/// Finds the first bit in a range that has the `wanted` value.
fn find_bit(bytes: &[u8], bits: Range<usize>, wanted: bool) -> Option<usize> {
    let (before, words, after) = split_words(bytes, bits);
    let skipped = [if wanted { 0 } else { u8::MAX }; 8];
    let n_skipped = words.iter().take_while(|word| **word == skipped).count();
    let rest = before.end + n_skipped * WORD_BITS..after.end;
    before.chain(rest).find(|bit| bit_at(bytes, *bit) == wanted)
}

/// The bytes that a range of bits touches.
const fn bytes_of(bits: &Range<usize>) -> Range<usize> {
    bits.start / 8..bits.end.div_ceil(8)
}

/// Those of `bits` that lie in `piece`, relative to its `offset` in bytes. There must be some.
fn bits_within(bits: &Range<usize>, offset: usize, piece: &[u8]) -> Range<usize> {
    bits.start.saturating_sub(offset * 8)..(bits.end - offset * 8).min(piece.len() * 8)
}

/// Combines `result` with `other`. The shorter of the two is padded with zeros.
fn combine(result: &mut Vec<u8>, other: &[u8], operation: impl Fn(u8, u8) -> u8) {
    result.resize(other.len().max(result.len()), 0);
    let (shared, rest) = result.split_at_mut(other.len());
    // The compiler turns these loops into vector instructions.
    shared.iter_mut().zip(other).for_each(|(byte, other)| *byte = operation(*byte, *other));
    rest.iter_mut().for_each(|byte| *byte = operation(*byte, 0));
}

pub(super) fn bit_count(ctx: &mut Context<'_>) -> CommandResult {
    let [start, end] = match ctx.command.len() {
        2 => [0, -1],
        3 => [ctx.integer(2)?, -1],
        4 | 5 => [ctx.integer(2)?, ctx.integer(3)?],
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let in_bits = is_in_bits(ctx.command.arg(4))?;
    let string = StoredString::open(ctx)?.unwrap_or_default();
    if start < 0 && end < 0 && start > end {
        return Ok(Reply::Integer(0));
    }
    let (bits, mut n_ones) = (bits_between(string.len(), start, end, in_bits), 0);
    string.visit(ctx.keyspace, bytes_of(&bits), |offset, piece| {
        n_ones += count_ones(piece, bits_within(&bits, offset, piece));
        ControlFlow::Continue(())
    })?;
    Ok(Reply::count(n_ones))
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
    let Some(string) = StoredString::open(ctx)? else {
        return Ok(Reply::Integer(if wanted { -1 } else { 0 }));
    };
    let bits = bits_between(string.len(), start, end, in_bits);
    let Range { start, end } = bits;
    // The first bit that has not been examined. If no piece starts there, it is a zero.
    let (mut found, mut next) = (None, start);
    string.visit(ctx.keyspace, bytes_of(&bits), |offset, piece| {
        if !wanted && next < offset * 8 {
            return ControlFlow::Break(());
        }
        let within = bits_within(&bits, offset, piece);
        next = offset * 8 + within.end;
        found = find_bit(piece, within, wanted).map(|bit| offset * 8 + bit);
        if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    if let Some(index) = found.or_else(|| (!wanted && next < end).then_some(next)) {
        return Ok(Reply::count(index));
    }
    // Without an explicit end, the value is treated as padded with zeros.
    let is_zero_padded = !wanted && n_args <= 4 && start < end;
    Ok(if is_zero_padded { Reply::count(end) } else { Reply::Integer(-1) })
}

pub(super) fn bit_op(ctx: &mut Context<'_>) -> CommandResult {
    let apply: fn(&mut Vec<u8>, &[u8]) = match ctx.arg(1).to_ascii_uppercase().as_slice() {
        b"AND" => |result, other| combine(result, other, u8::bitand),
        b"OR" => |result, other| combine(result, other, u8::bitor),
        b"XOR" => |result, other| combine(result, other, u8::bitxor),
        b"NOT" if ctx.keys.len() > 2 => {
            return Err("ERR BITOP NOT must be called with a single source key.".into());
        }
        b"NOT" => |_, _| {},
        _ => return Err(SYNTAX_ERROR.into()),
    };
    let Some((target, sources)) = ctx.keys.split_first() else { return Err(SYNTAX_ERROR.into()) };
    let (mut result, mut n_processed_bytes) = (Vec::new(), 0);
    let mut strings = WholeStrings::default();
    for (number, key) in sources.iter().enumerate() {
        let value = match ctx.keyspace.get(key)? {
            Some(entry) => strings.read(ctx.keyspace, key, entry)?,
            None => Bytes::new(),
        };
        n_processed_bytes += value.len().max(result.len());
        if n_processed_bytes > MAX_OPERATION_BYTES {
            let text = format!("ERR BITOP input exceeds the limit of {MAX_OPERATION_BYTES} bytes");
            return Err(CommandError::limit(text));
        }
        if number == 0 {
            result = value.into();
        } else {
            apply(&mut result, &value);
        }
    }
    strings.finish()?;
    if ctx.command.arg_is(1, "NOT") {
        result.iter_mut().for_each(|byte| *byte = !*byte);
    }
    let length = result.len();
    if length > 0 {
        crate::put_string(ctx, target, result.into(), None)?;
    } else if ctx.exists(target)? {
        ctx.keyspace.remove(target);
    }
    Ok(Reply::count(length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_give_the_results_of_single_bits_in_every_range() {
        let runs = [&[0; 9][..], &[0x10], &[u8::MAX; 9], &[0xfb, 0x5a, 0]].concat();
        let n_bits = runs.len() * 8;
        for bits in (0..=n_bits).flat_map(|start| (start..=n_bits).map(move |end| start..end)) {
            let with = |wanted| bits.clone().filter(|bit| bit_at(&runs, *bit) == wanted).collect();
            let [zeros, ones]: [Vec<usize>; 2] = [false, true].map(with);
            assert_eq!(count_ones(&runs, bits.clone()), ones.len(), "{bits:?}");
            assert_eq!(find_bit(&runs, bits.clone(), true), ones.first().copied(), "{bits:?}");
            assert_eq!(find_bit(&runs, bits.clone(), false), zeros.first().copied(), "{bits:?}");
        }
    }

    #[test]
    fn the_shorter_operand_is_padded_with_zeros() {
        for (one, other) in [(&[3, 5][..], &[6][..]), (&[6], &[3, 5])] {
            let (mut both, mut either) = (one.to_vec(), one.to_vec());
            combine(&mut both, other, u8::bitand);
            combine(&mut either, other, u8::bitor);
            assert_eq!((both, either), (vec![2, 0], vec![7, 5]));
        }
    }
}
