//! Pure. Finds the numbers in a JSON text whose value normalization would change.
//!
//! Valkey's JSON module keeps the text of a number, which may have more digits than a 64-bit
//! integer or float.

use crate::normalize::normalize;

/// Whether every number in this valid JSON text keeps its value when it is normalized, and every
/// integer stays an integer. The spelling may change, as from `19.90` to `19.9`.
pub fn keeps_numbers(text: &[u8]) -> bool {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let ends_number = |byte: &u8| {
        let is_quote = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string ^= is_quote;
        is_in_string || !matches!(byte, b'0'..=b'9' | b'+' | b'-' | b'.' | b'e' | b'E')
    };
    // The other pieces are empty, or the last letter of `true` or `false`.
    let is_number = |piece: &&[u8]| piece.last().is_some_and(u8::is_ascii_digit);
    text.split(ends_number).filter(is_number).all(is_kept)
}

fn is_kept(number: &[u8]) -> bool {
    let Ok(stored) = normalize(number) else { return false };
    let is_integer = number != b"-0" && !number.iter().any(|it| matches!(it, b'.' | b'e' | b'E'));
    stored == number || !is_integer && magnitude(number) == magnitude(&stored)
}

/// The significant digits, and the power of ten of the last one. Returns `None` if that overflows.
fn magnitude(number: &[u8]) -> Option<(String, i64)> {
    let number = str::from_utf8(number).ok()?.trim_start_matches('-');
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let digits = all.trim_end_matches('0');
    if digits.is_empty() {
        return Some((String::new(), 0));
    }
    let shift = i64::try_from(whole.len()).ok()? - i64::try_from(digits.len()).ok()?;
    let power = exponent.parse::<i64>().ok()?.checked_add(shift)?;
    Some((digits.trim_start_matches('0').to_owned(), power))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_may_change_its_spelling_but_not_its_value() {
        let kept = "0 -0 0.000 0e99999999999999999999 19.90 1E2 1.5e+3 0.000001 -1200.0e-2 5e-324 \
            0.30000000000000004 18446744073709551615 -9223372036854775808 1.7976931348623157e308";
        let changed = "123456789012345678901 100000000000000000000 18446744073709551616 \
            -9223372036854775809 0.1234567890123456789 9007199254740993.0 1e-400 4e-324 \
            1e-99999999999999999999";
        for (numbers, expected) in [(kept, true), (changed, false)] {
            for number in numbers.split(' ') {
                let text = format!(r#"{{"a\\":[true,{number},false]}}"#);
                assert_eq!(keeps_numbers(text.as_bytes()), expected, "{number}");
            }
        }
    }

    #[test]
    fn digits_in_a_string_are_not_a_number() {
        assert!(keeps_numbers(br#"{"123456789012345678901":"\" 123456789012345678901"}"#));
    }
}
