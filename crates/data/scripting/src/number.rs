//! Pure. Formats and casts Lua numbers exactly as Redis' C code does.

use mlua::Value;

/// The significant digits with which Lua prints a number.
pub(crate) const LUA_DIGITS: usize = 14;

/// An overflowing cast is undefined in C: x86 yields the minimum integer, while ARM saturates as
/// Rust does. Lua's built-in functions follow the CPU, so these casts do too.
const IS_X86: bool = cfg!(target_arch = "x86_64");
const TWO_TO_63: f64 = (1_u64 << 63) as f64;

/// Returns `value` if it is a number. Lua 5.1 has only doubles; mlua calls whole ones integers.
pub(crate) fn as_number(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(number) => Some(number as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// `(int64_t) number`.
pub(crate) fn to_i64(number: f64) -> i64 {
    if IS_X86 && (number.is_nan() || number >= TWO_TO_63) { i64::MIN } else { number as i64 }
}

/// `(int) number`.
pub(crate) fn to_i32(number: f64) -> i32 {
    let overflows = number.is_nan() || number >= -f64::from(i32::MIN);
    if IS_X86 && overflows { i32::MIN } else { number as i32 }
}

/// `(uint64_t) number`, but negative numbers wrap.
pub(crate) fn to_u64(number: f64) -> u64 {
    if number.is_nan() || number < 0.0 {
        to_i64(number).cast_unsigned()
    } else if IS_X86 && number >= 2.0 * TWO_TO_63 {
        0
    } else {
        number as u64
    }
}

/// `printf("%.*g", n_digits, number)`, for 1 to 17 digits.
pub(crate) fn number_text(number: f64, n_digits: usize) -> String {
    if !number.is_finite() {
        let sign = if number.is_sign_negative() { "-" } else { "" };
        return format!("{sign}{}", if number.is_nan() { "nan" } else { "inf" });
    }
    let whole = number as i64;
    let is_whole = (whole as f64).to_bits() == number.to_bits();
    if is_whole && whole.unsigned_abs() < 10_u64.pow(n_digits as u32) {
        return whole.to_string();
    }
    let scientific = format!("{number:.*e}", n_digits - 1);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let without_zeros = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let n_digits = i32::try_from(n_digits).unwrap_or(i32::MAX);
    if (-4..n_digits).contains(&exponent) {
        let n_decimals = usize::try_from(n_digits - 1 - exponent).unwrap_or(0);
        return without_zeros(&format!("{number:.n_decimals$}"));
    }
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{}e{sign}{:02}", without_zeros(mantissa), exponent.abs())
}
