//! Pure. Parses scores.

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

#[cfg(test)]
mod tests {
    use super::*;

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
