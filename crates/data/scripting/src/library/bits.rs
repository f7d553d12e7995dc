//! Pure. The `bit` library: bitwise operations on the low 32 bits of numbers.

use super::{Call, Library};
use crate::failure::LibraryError;

/// Adding this rounds a number and leaves its low 32 bits at the end of the mantissa.
const ROUNDER: f64 = (3_u64 << 51) as f64;

pub(super) fn install(bit: &Library<'_>) -> mlua::Result<()> {
    let one = |name: &str, operation: fn(i32) -> i32| {
        bit.add(name, move |call| Ok(operation(bits(call, 1)?)))
    };
    one("tobit", |x| x)?;
    one("bnot", |x| !x)?;
    one("bswap", i32::swap_bytes)?;
    let many = |name: &str, operation: fn(i32, i32) -> i32| {
        bit.add(name, move |call| {
            let mut others = (2..=call.arguments.len()).rev();
            others.try_fold(bits(call, 1)?, |x, position| Ok(operation(x, bits(call, position)?)))
        })
    };
    many("band", |a, b| a & b)?;
    many("bor", |a, b| a | b)?;
    many("bxor", |a, b| a ^ b)?;
    let shift = |name: &str, operation: fn(i32, u32) -> i32| {
        bit.add(name, move |call| {
            Ok(operation(bits(call, 1)?, bits(call, 2)?.cast_unsigned() & 31))
        })
    };
    shift("lshift", |x, by| x << by)?;
    shift("rshift", |x, by| (x.cast_unsigned() >> by).cast_signed())?;
    shift("arshift", |x, by| x >> by)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;
    bit.add("tohex", |call| {
        let digits = format!("{:08x}", bits(call, 1)?);
        let n_digits = if call.arguments.len() < 2 { 8 } else { bits(call, 2)? };
        let n_left_out = 8 - n_digits.unsigned_abs().min(8) as usize;
        let digits = digits.get(n_left_out..).unwrap_or_default();
        Ok(if n_digits < 0 { digits.to_ascii_uppercase() } else { digits.to_owned() })
    })
}

fn bits(call: &Call<'_>, position: usize) -> Result<i32, LibraryError> {
    Ok((call.number(position)? + ROUNDER).to_bits() as i32)
}
