//! Pure. The moment to restore, as people type it.

use std::str::FromStr;

use jiff::civil::{DateTime, Time};
use jiff::{Span, SpanRelativeTo, Timestamp};

/// Unix times from 2001 on have this many digits, in seconds and in milliseconds.
const SECONDS_DIGITS: usize = 10;
const MILLISECONDS_DIGITS: usize = 13;
/// How `date -u` prints a time, with 24 or 12 hours, and how `git log` does.
const OTHER_FORMATS: [&str; 3] =
    ["%a %b %d %H:%M:%S %z %Y", "%a %b %d %I:%M:%S %p %z %Y", "%a %b %d %H:%M:%S %Y %z"];

/// Selects a restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The newest point, or the newest backup if that is later.
    Latest,
    /// The newest point at or before this time, in Unix milliseconds.
    At(u64),
    /// The same for the time this many milliseconds ago.
    Ago(u64),
    /// Like [`Self::At`], but the time may be in a gap or after the end of the archive.
    Until(u64),
    /// The last point before the newest flush of a selected database.
    BeforeFlush,
}

impl FromStr for Moment {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = Vec::from_iter(text.split_whitespace()).join(" ").to_ascii_uppercase();
        if text == "LATEST" || text == "NOW" {
            return Ok(Self::Latest);
        }
        if let Some(moment) = absolute(&text).map(Self::At).or_else(|| ago(&text).map(Self::Ago)) {
            return Ok(moment);
        }
        Err(if text.parse::<DateTime>().is_ok() || text.parse::<Time>().is_ok() {
            "a date, a time and a zone are all required, as in '2026-03-14 14:02:55 UTC' or \
             '2026-03-14 15:02:55 +01:00'"
        } else {
            "expected a time such as 2026-03-14T14:02:55Z, '2026-03-14 15:02 +01:00', \
             '10 minutes ago', a Unix time, or latest; write other zones than UTC as offsets"
        })
    }
}

fn absolute(text: &str) -> Option<u64> {
    let digits = text.strip_prefix('@').unwrap_or(text);
    match (digits.parse::<u64>(), digits.len()) {
        (Ok(seconds), SECONDS_DIGITS) => return Some(seconds * 1_000),
        (Ok(ms), MILLISECONDS_DIGITS) => return Some(ms),
        _ => {}
    }
    // MONITOR prints Unix times with a fraction.
    if let Some((seconds, fraction)) = digits.split_once('.')
        && seconds.len() == SECONDS_DIGITS
        && seconds.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit())
    {
        return format!("{seconds}{fraction:0<3.3}").parse().ok();
    }
    let text = text.replace("GMT", "UTC").replace("UTC+", "+").replace("UTC-", "-");
    // Go, and so much of Kubernetes, prints both the offset and the name.
    let text = text.replace("+0000 UTC", "UTC").replace("UTC", "+0000");
    let joined = text.replace(" +", "+").replace(" -", "-").replace(" Z", "Z");
    let mail = || jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(&text).ok();
    let other = || OTHER_FORMATS.iter().find_map(|format| Timestamp::strptime(format, &text).ok());
    // RFC 2822 takes the name of any unknown zone for UTC.
    let has_offset = joined != text;
    let time = joined.parse::<Timestamp>().ok();
    let time = time.or_else(|| mail().filter(|_| has_offset)).or_else(other)?;
    time.as_millisecond().try_into().ok()
}

fn ago(text: &str) -> Option<u64> {
    let span = text.to_ascii_lowercase().parse::<Span>().ok().filter(|span| span.is_negative())?;
    let duration = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    duration.unsigned_abs().as_millis().try_into().ok()
}

/// Formats a Unix time as in RFC 3339, with its milliseconds, so that it selects its own point.
pub fn format_time(unix_ms: u64) -> String {
    let time = i64::try_from(unix_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format!("{:.3}", time.unwrap_or(Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_many_spellings() {
        let unix_ms = 1_773_496_920_000;
        for text in [
            &format_time(unix_ms),
            "2026-03-14t14:02:00z",
            " 2026-03-14  14:02 utc\n",
            "2026-03-14 15:02:00 +01:00",
            "2026-03-14 09:02:00-05",
            "2026-03-14 15:02 GMT+0100",
            "2026-03-14 14:02:00 +0000 UTC",
            "20260314T140200.000Z",
            "Sat, 14 Mar 2026 14:02:00 GMT",
            "Sat Mar 14 14:02:00 UTC 2026",
            "Sat Mar 14 15:02:00 2026 +0100",
            "Sat Mar 14 02:02:00 PM UTC 2026",
            "@1773496920",
            "1773496920.0",
            "1773496920.000999",
            "1773496920000",
        ] {
            assert_eq!(text.parse(), Ok(Moment::At(unix_ms)), "{text}");
        }
        for text in ["1 day 90 minutes ago", "25h30m ago", "-1530m"] {
            assert_eq!(text.parse(), Ok(Moment::Ago(91_800_000)), "{text}");
        }
    }

    #[test]
    fn an_ambiguous_time_is_refused() {
        for text in
            ["2026-03-14 14:02:55", "2026-03-14", "14:02", "14 Mar 2026 15:02 CET", "10m", ""]
        {
            assert!(text.parse::<Moment>().unwrap_err().contains("zone"), "{text}");
        }
    }
}
