//! Pure. The timeouts of blocking commands. A timeout of zero means to wait without limit.

use std::time::Duration;

use super::parse_integer;

const NEGATIVE: &str = "ERR timeout is negative";
const NOT_A_FLOAT: &str = "ERR timeout is not a float or out of range";

/// Parses a timeout in seconds, which may have a fraction, and rounds it up to milliseconds.
///
/// # Errors
/// Returns the text of the error reply.
pub fn parse_timeout_seconds(word: &[u8]) -> Result<Duration, &'static str> {
    let seconds = std::str::from_utf8(word).ok().and_then(|text| text.parse::<f64>().ok());
    let ms = (seconds.filter(|seconds| !seconds.is_nan()).ok_or(NOT_A_FLOAT)? * 1e3).ceil();
    if ms < 0.0 {
        Err(NEGATIVE)
    } else if ms >= i64::MAX as f64 {
        Err("ERR timeout is out of range")
    } else {
        Ok(Duration::from_millis(ms as u64))
    }
}

/// Parses a timeout in whole milliseconds.
///
/// # Errors
/// Returns the text of the error reply.
pub fn parse_timeout_ms(word: &[u8]) -> Result<Duration, &'static str> {
    let ms = parse_integer(word).ok_or("ERR timeout is not an integer or out of range")?;
    u64::try_from(ms).map(Duration::from_millis).map_err(|_| NEGATIVE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_zero_waits_without_limit() {
        assert_eq!(parse_timeout_seconds(b"0.0"), Ok(Duration::ZERO));
        assert_eq!(parse_timeout_seconds(b"0.0001"), Ok(Duration::from_millis(1)));
        assert_eq!(parse_timeout_ms(b"1500"), parse_timeout_seconds(b"1.5"));
        assert_eq!(parse_timeout_ms(b"-1"), parse_timeout_seconds(b"-1"));
        assert!(parse_timeout_seconds(b"nan").is_err() && parse_timeout_seconds(b"inf").is_err());
    }
}
