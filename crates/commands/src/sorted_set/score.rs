//! Pure. Scores as text.

use bytes::Bytes;

/// The number of significant digits in a formatted score, which is enough to restore it exactly.
const PRECISION: i32 = 17;

/// Parses a score or a weight. Rejects NaN, and numbers that round to infinity or to zero.
pub(crate) fn parse_score(text: &[u8]) -> Option<f64> {
    let score = parse_float(text)?;
    let mut mantissa = text.iter().take_while(|byte| !byte.eq_ignore_ascii_case(&b'e'));
    let is_out_of_range =
        (score.is_infinite() || score == 0.0) && mantissa.any(|byte| matches!(byte, b'1'..=b'9'));
    (!is_out_of_range).then_some(score)
}

/// Parses one end of a range of scores. Redis is more lenient here than in [`parse_score`].
pub(super) fn parse_limit(text: &[u8]) -> Option<f64> {
    if text.is_empty() { Some(0.0) } else { parse_float(text.trim_ascii_start()) }
}

fn parse_float(text: &[u8]) -> Option<f64> {
    std::str::from_utf8(text).ok()?.parse().ok().filter(|number: &f64| !number.is_nan())
}

/// Formats a score like Redis 7.0, which uses `%.17g`.
pub(crate) fn format_score(score: f64) -> Bytes {
    let integer = score as i64;
    // Most scores are counts or timestamps, and integers are much faster to format.
    if (integer as f64).to_bits() == score.to_bits() && score.abs() < 1e17 {
        return integer.to_string().into();
    }
    let scientific = format!("{score:.*e}", PRECISION as usize - 1);
    let Some((mantissa, exponent)) = scientific.split_once('e') else {
        return scientific.into();
    };
    let exponent: i32 = exponent.parse().unwrap_or_default();
    let (sign, mantissa) = mantissa.split_at(usize::from(score.is_sign_negative()));
    let mut digits = mantissa.replace('.', "");
    let is_fixed = (-4..PRECISION).contains(&exponent);
    let shift = if is_fixed { exponent } else { 0 };
    digits.insert_str(0, &"0".repeat(shift.min(0).unsigned_abs() as usize));
    digits.insert(1 + shift.max(0) as usize, '.');
    let digits = digits.trim_end_matches('0').trim_end_matches('.');
    if is_fixed { [sign, digits].concat() } else { format!("{sign}{digits}e{exponent:+03}") }.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_are_formatted_like_printf() {
        for text in [
            "0",
            "-0",
            "inf",
            "-inf",
            "-1.5",
            "100",
            "0.10000000000000001",
            "0.0001",
            "1.0000000000000001e-05",
            "1766868000.123456",
            "99999999999999984",
            "1e+17",
            "-9.2233720368547758e+18",
            "4.9406564584124654e-324",
            "1.7976931348623157e+308",
        ] {
            assert_eq!(format_score(parse_score(text.as_bytes()).unwrap()), text);
        }
    }

    #[test]
    fn limits_are_parsed_more_leniently_than_scores() {
        for (text, limit) in [("", 0.0), (" 1", 1.0), ("1e999", f64::INFINITY), ("1e-999", 0.0)] {
            assert_eq!(parse_score(text.as_bytes()), None);
            assert_eq!(parse_limit(text.as_bytes()), Some(limit));
        }
        assert!(["nan", " ", "1 ", "x"].iter().all(|text| parse_limit(text.as_bytes()).is_none()));
        assert_eq!(parse_score(b"0e5"), Some(0.0));
    }
}
