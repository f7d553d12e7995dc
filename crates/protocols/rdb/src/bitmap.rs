//! Pure. Converts a compressed bitmap of Redis 8.12 to the string that has the same bits.
//!
//! The bitmap is its length in bytes, and a string in the portable format of 64-bit Roaring
//! bitmaps. That has a bucket for each 2^32 bits, which has a container for each 2^16 bits. A
//! container lists its set bits, or their runs, or has all its bits. Numbers are little-endian.

use std::io::Read;

use bytes::{Buf as _, Bytes};

use crate::error::Error;
use crate::input::Input;

/// The start of a bucket without containers of runs. The number of containers follows.
const COOKIE_WITHOUT_RUNS: u32 = 12_346;
/// The low half of the start of any other bucket. The high half counts its containers from 0.
const COOKIE_WITH_RUNS: u32 = 12_347;
/// A bucket with runs has the offsets of its containers only if it has this many.
const MIN_CONTAINERS_WITH_OFFSETS: usize = 4;
/// A container with more set bits has all its bits instead of a list.
const MAX_LISTED_BITS: usize = 4_096;
const CONTAINER_BYTES: usize = 8 << 10;
/// How much the encoding may exceed twice the limit: by one container of the most runs.
const MAX_EXCESS_BYTES: usize = 17 * CONTAINER_BYTES;

/// Consumes a bitmap. Returns `None` if its string would exceed `limit` bytes.
pub(crate) fn read<S: Read>(input: &mut Input<S>, limit: usize) -> Result<Option<Bytes>, Error> {
    let Some(length) = usize::try_from(input.length()?).ok().filter(|it| *it <= limit) else {
        return input.skip_string().map(|()| None);
    };
    let max_bytes = limit.saturating_mul(2).saturating_add(MAX_EXCESS_BYTES);
    let Some(encoded) = input.string(max_bytes)? else { return Ok(None) };
    let mut string = vec![0; length];
    fill(&mut string, &encoded).ok_or_else(|| input.corrupt("invalid bitmap"))?;
    Ok(Some(string.into()))
}

/// Sets the bits. Returns `None` if the encoding is malformed, or has a bit beyond the string.
/// Containers and runs must ascend, which bounds the work by the length of the string.
fn fill(string: &mut [u8], mut rest: &[u8]) -> Option<()> {
    let mut previous = None;
    for _ in 0..rest.try_get_u64_le().ok()? {
        let (bucket, cookie) = (rest.try_get_u32_le().ok()?, rest.try_get_u32_le().ok()?);
        let (count, run_flags) = if cookie == COOKIE_WITHOUT_RUNS {
            (rest.try_get_u32_le().ok()? as usize, &[][..])
        } else {
            let count = (cookie & 0xffff == COOKIE_WITH_RUNS).then_some(cookie >> 16)? as usize + 1;
            (count, rest.split_off(..count.div_ceil(8))?)
        };
        let headers = rest.split_off(..count.checked_mul(4)?)?;
        if run_flags.is_empty() || count >= MIN_CONTAINERS_WITH_OFFSETS {
            rest.split_off(..headers.len())?;
        }
        for (index, mut header) in headers.chunks(4).enumerate() {
            let number = u64::from(bucket) << 16 | u64::from(header.try_get_u16_le().ok()?);
            let n_bits = usize::from(header.try_get_u16_le().ok()?) + 1;
            if previous.replace(number) >= Some(number) {
                return None;
            }
            let start = usize::try_from(number).ok()?.checked_mul(CONTAINER_BYTES)?;
            let has_runs = run_flags.get(index / 8).is_some_and(|it| it >> (index % 8) & 1 != 0);
            let container = string.get_mut(start..)?.chunks_mut(CONTAINER_BYTES).next()?;
            fill_container(container, &mut rest, n_bits, has_runs)?;
        }
    }
    rest.is_empty().then_some(())
}

fn fill_container(bytes: &mut [u8], rest: &mut &[u8], n_bits: usize, has_runs: bool) -> Option<()> {
    if !has_runs && n_bits > MAX_LISTED_BITS {
        let (bits, beyond) = rest.split_off(..CONTAINER_BYTES)?.split_at_checked(bytes.len())?;
        // In a string, bit 0 is the most significant one of its byte.
        bytes.iter_mut().zip(bits).for_each(|(byte, bits)| *byte = bits.reverse_bits());
        return beyond.iter().all(|byte| *byte == 0).then_some(());
    }
    let mut number = || rest.try_get_u16_le().ok().map(usize::from);
    let mut next = 0;
    for _ in 0..if has_runs { number()? } else { n_bits } {
        let first = number().filter(|first| *first >= next)?;
        let last = if has_runs { first + number()? } else { first };
        let (head, tail) = (0xff_u8 >> (first % 8), 0xff_u8 << (7 - last % 8));
        match bytes.get_mut(first / 8..=last / 8)? {
            [start, middle @ .., end] => {
                middle.fill(0xff);
                (*start, *end) = (*start | head, tail);
            }
            only => *only.first_mut()? |= head & tail,
        }
        next = last + 1;
    }
    Some(())
}
