//! Pure. Floating-point numbers as text.

/// Whole numbers up to this magnitude are printed with all their digits.
const MAX_EXACT_INTEGER: u64 = 1 << 62;

/// Formats a number in the notation of Redis 7.4, with the fewest digits that identify it. Redis
/// only approximates those digits, and so prints a few numbers with more.
pub fn format_double(number: f64) -> String {
    let integer = number as i64;
    let is_whole = (integer as f64).to_bits() == number.to_bits();
    if is_whole && integer.unsigned_abs() <= MAX_EXACT_INTEGER {
        return integer.to_string();
    }
    let scientific = format!("{number:e}");
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.to_ascii_lowercase();
    };
    let exponent: isize = exponent.parse().unwrap_or_default();
    let n_decimals = mantissa.split_once('.').map_or(0, |(_, decimals)| decimals.len());
    let last_digit_exponent = exponent - n_decimals.cast_signed();
    if (-6..=7).contains(&last_digit_exponent) || exponent.abs() < 4 {
        number.to_string()
    } else {
        format!("{mantissa}e{exponent:+}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_notation_is_that_of_redis() {
        let replies = "0 -0 inf -inf nan 100 -1.5 19.99 0.1 0.30000000000000004 0.000001 1e-7 \
            1.5e-6 1.234e-4 0.0012345678 1234.1234567 1.23451234567e+4 1766868000.123456 \
            100000000000000000 4611686018427387904 4611686018427389000 5e+18 \
            12345678901230000000 1.2345678901234568e+24 5e-324 -1.7976931348623157e+308";
        for text in replies.split(' ') {
            assert_eq!(format_double(text.parse().unwrap()), text);
        }
    }
}
