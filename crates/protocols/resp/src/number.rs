//! Pure. Parses integers in frame headers and arguments, accepting only Redis' canonical form.

/// 9 decimal digits cannot overflow a u32, and are enough for nearly every length.
const SHORT_DIGITS: usize = 9;
/// The length of the longest 64-bit integer, `i64::MIN`.
const MAX_NUMBER_BYTES: usize = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NumberLine {
    /// More bytes are needed.
    Partial,
    /// The number is not in canonical form, or is not followed by CRLF.
    Invalid,
    /// A number whose line takes `size` bytes, including the CRLF.
    Number { value: i64, size: usize },
}

/// Parses a 64-bit integer in canonical form: no plus sign, leading zeros or whitespace.
pub fn parse_integer(text: &[u8]) -> Option<i64> {
    match text {
        [b'+', ..] | [b'0', _, ..] | [b'-', b'0', ..] => None,
        _ => std::str::from_utf8(text).ok()?.parse().ok(),
    }
}

/// Reads the number at the start of `bytes`, up to and including its CRLF.
#[inline]
pub(crate) fn read_line(bytes: &[u8]) -> NumberLine {
    let mut value = 0_u32;
    for (count, byte) in bytes.iter().take(SHORT_DIGITS + 1).enumerate() {
        let digit = byte.wrapping_sub(b'0');
        if digit <= 9 && count < SHORT_DIGITS {
            value = value * 10 + u32::from(digit);
            continue;
        }
        let canonical = count == 1 || (count > 1 && bytes.first() != Some(&b'0'));
        if canonical && *byte == b'\r' && bytes.get(count + 1) == Some(&b'\n') {
            return NumberLine::Number { value: i64::from(value), size: count + 2 };
        }
        break;
    }
    read_long_line(bytes)
}

/// The slow path, for numbers that are long, negative, incomplete or invalid.
#[cold]
fn read_long_line(bytes: &[u8]) -> NumberLine {
    let is_part = |byte: &u8| byte.is_ascii_digit() || *byte == b'-';
    let length = bytes.iter().position(|byte| !is_part(byte)).unwrap_or(bytes.len());
    let (text, rest) = bytes.split_at_checked(length).unwrap_or_default();
    match (parse_integer(text), rest) {
        (_, []) if length <= MAX_NUMBER_BYTES => NumberLine::Partial,
        (Some(_), [b'\r']) => NumberLine::Partial,
        (Some(value), [b'\r', b'\n', ..]) => NumberLine::Number { value, size: length + 2 },
        _ => NumberLine::Invalid,
    }
}
