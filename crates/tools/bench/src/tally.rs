//! Pure. Accumulates measurements on each thread and merges them at the end of a phase.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

use crate::mix::{KINDS, Kind};
use crate::timeline::Intervals;

/// Longer latencies are recorded as this value.
const MAX_LATENCY: Duration = Duration::from_secs(1_000);
/// Gives latencies a precision of 0.1%.
const SIGNIFICANT_DIGITS: u8 = 3;
/// Limit on the error kinds that are counted separately.
pub(crate) const MAX_ERROR_KINDS: usize = 16;
/// Limit on the length of an error kind, in bytes.
const MAX_ERROR_NAME: usize = 32;
/// Limit on the violations that are reported in full.
pub(crate) const MAX_EXAMPLES: usize = 5;
/// The kind for errors without a code, and for new codes once [`MAX_ERROR_KINDS`] is reached.
pub(crate) const OTHER_ERRORS: &str = "other";

/// The measurements of one phase. Latencies are in nanoseconds, and times are measured from the
/// start of the phase.
#[derive(Debug)]
pub(crate) struct Tally {
    latencies: [Histogram<u64>; KINDS],
    pub(crate) errors: Errors,
    pub(crate) violations: Violations,
    pub(crate) bytes_sent: u64,
    pub(crate) bytes_received: u64,
    pub(crate) intervals: Option<Intervals>,
    /// When the first request was sent, or `Duration::MAX` if none was.
    first_send: Duration,
    /// When the last successful reply arrived.
    last_reply: Duration,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Errors {
    pub(crate) kinds: BTreeMap<String, u64>,
    pub(crate) total: u64,
}

/// The way in which a reply was incorrect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Violation {
    /// The reply has the wrong type, or the value fails its checksum.
    Damaged,
    /// The value was written for another key.
    OtherKey,
    /// The value is older than one whose write was acknowledged.
    Stale,
    /// The value was never written.
    NeverWritten,
    /// The key is missing after an acknowledged write.
    Lost,
    /// The key exists after an acknowledged deletion.
    Undeleted,
    /// A counter did not increase, so an increment was lost.
    IncrementLost,
    /// A counter increased too much, so an increment was applied twice.
    IncrementTwice,
}

impl Violation {
    /// The name used in reports.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Damaged => "damaged",
            Self::OtherKey => "other-key",
            Self::Stale => "stale",
            Self::NeverWritten => "never-written",
            Self::Lost => "lost",
            Self::Undeleted => "undeleted",
            Self::IncrementLost => "increment-lost",
            Self::IncrementTwice => "increment-twice",
        }
    }
}

/// Violation counts by kind, with a few examples.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Violations {
    pub(crate) kinds: BTreeMap<Violation, u64>,
    pub(crate) examples: Vec<String>,
}

impl Tally {
    pub(crate) fn new(interval: Option<Duration>) -> Self {
        Self {
            latencies: [(); KINDS].map(|()| histogram()),
            errors: Errors::default(),
            violations: Violations::default(),
            bytes_sent: 0,
            bytes_received: 0,
            intervals: interval.map(Intervals::new),
            first_send: Duration::MAX,
            last_reply: Duration::ZERO,
        }
    }

    #[inline]
    pub(crate) fn record_send(&mut self, at: Duration, bytes: usize) {
        self.bytes_sent += bytes as u64;
        self.first_send = self.first_send.min(at);
    }

    /// The time from the first request to the last successful reply.
    pub(crate) fn elapsed(&self) -> Duration {
        self.last_reply.saturating_sub(self.first_send)
    }

    /// Records a successful reply.
    #[inline]
    pub(crate) fn record(&mut self, kind: Kind, latency: Duration, at: Duration) {
        let nanos = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX).max(1);
        self.latencies[kind.index()].saturating_record(nanos);
        if let Some(intervals) = &mut self.intervals {
            intervals.record(latency, at);
        }
        self.last_reply = at;
    }

    /// Records `count` requests that got an error or no reply.
    pub(crate) fn record_error(&mut self, kind: &str, count: u64, at: Duration) {
        self.errors.add(kind, count);
        if let Some(intervals) = &mut self.intervals {
            intervals.record_errors(count, at);
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (mine, theirs) in self.latencies.iter_mut().zip(&other.latencies) {
            // This cannot fail, because both histograms have the same range.
            let _ = mine.add(theirs);
        }
        for (kind, count) in &other.errors.kinds {
            self.errors.add(kind, *count);
        }
        self.violations.extend(&other.violations);
        self.bytes_sent += other.bytes_sent;
        self.bytes_received += other.bytes_received;
        self.first_send = self.first_send.min(other.first_send);
        self.last_reply = self.last_reply.max(other.last_reply);
        if let (Some(mine), Some(theirs)) = (&mut self.intervals, &other.intervals) {
            mine.merge(theirs);
        }
    }

    pub(crate) const fn latencies(&self, kind: Kind) -> &Histogram<u64> {
        &self.latencies[kind.index()]
    }

    /// Merges the latencies of all commands.
    pub(crate) fn all_latencies(&self) -> Histogram<u64> {
        let mut all = histogram();
        for one in &self.latencies {
            let _ = all.add(one);
        }
        all
    }
}

impl Errors {
    /// `kind` is the first word of an error reply, or a client-side kind such as `connection`.
    pub(crate) fn add(&mut self, kind: &str, count: u64) {
        self.total += count;
        if let Some(known) = self.kinds.get_mut(kind) {
            *known += count;
        } else {
            // The last entry is reserved for `OTHER_ERRORS`.
            let full = self.kinds.len() >= MAX_ERROR_KINDS - 1;
            let kind = if full { OTHER_ERRORS } else { kind };
            *self.kinds.entry(kind.to_owned()).or_default() += count;
        }
    }
}

impl Violations {
    pub(crate) fn extend(&mut self, other: &Self) {
        for (kind, count) in &other.kinds {
            *self.kinds.entry(*kind).or_default() += count;
        }
        let room = MAX_EXAMPLES.saturating_sub(self.examples.len());
        self.examples.extend(other.examples.iter().take(room).cloned());
    }

    pub(crate) fn add(&mut self, violation: Violation, example: impl FnOnce() -> String) {
        *self.kinds.entry(violation).or_default() += 1;
        if self.examples.len() < MAX_EXAMPLES {
            self.examples.push(format!("{}: {}", violation.name(), example()));
        }
    }
}

/// Extracts the error code from a reply without its leading `-`, and sanitizes it for display.
pub(crate) fn error_kind(reply: &[u8]) -> String {
    let word = reply.split(|byte| matches!(byte, b' ' | b'\r' | b'\n')).next().unwrap_or_default();
    let shown = word.iter().take(MAX_ERROR_NAME).map(|byte| match byte {
        b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' => char::from(*byte),
        _ => '?',
    });
    let kind: String = shown.collect();
    if kind.is_empty() { OTHER_ERRORS.to_owned() } else { kind }
}

fn histogram() -> Histogram<u64> {
    let max = u64::try_from(MAX_LATENCY.as_nanos()).unwrap_or(u64::MAX);
    match Histogram::new_with_bounds(1, max, SIGNIFICANT_DIGITS) {
        Ok(histogram) => histogram,
        Err(_) => unreachable!("the histogram parameters are valid"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_recorded_per_command_and_merged() {
        let ms = Duration::from_millis;
        let (mut one, mut other) = (Tally::new(None), Tally::new(None));
        one.record(Kind::Get, ms(1), ms(10));
        other.record(Kind::Get, ms(3), ms(7));
        other.record(Kind::Set, Duration::from_secs(1_000_000), ms(20));
        one.merge(&other);
        let gets = one.latencies(Kind::Get);
        assert_eq!((gets.len(), one.all_latencies().len()), (2, 3));
        assert!(gets.max() >= 3_000_000 && gets.max() < 3_010_000);
        one.record_send(ms(4), 10);
        other.record_send(ms(2), 10);
        one.merge(&Tally::new(None));
        assert_eq!(one.elapsed(), ms(16));
        one.merge(&other);
        assert_eq!((one.elapsed(), one.bytes_sent), (ms(18), 20));
        assert!(one.all_latencies().max() >= 1_000_000_000_000, "clamped, not dropped");
    }

    #[test]
    fn kinds_of_errors_are_bounded() {
        let mut errors = Errors::default();
        for number in 0..100 {
            errors.add(&format!("E{number}"), 2);
        }
        assert_eq!((errors.kinds.len(), errors.total), (MAX_ERROR_KINDS, 200));
        assert_eq!(errors.kinds.get("E0"), Some(&2));
        assert_eq!(errors.kinds.get("other"), Some(&(200 - 2 * 15)));
    }

    #[test]
    fn the_kind_of_an_error_is_its_code() {
        assert_eq!(error_kind(b"MOVED 1 127.0.0.1:1\r\n"), "MOVED");
        assert_eq!(error_kind(b"ERR"), "ERR");
        assert_eq!(error_kind(b"\x1b[31m,\r\n"), "??31m?");
        assert_eq!(error_kind(b""), "other");
        assert_eq!(error_kind(&[b'A'; 100]).len(), 32);
    }

    #[test]
    fn all_violations_are_counted_but_examples_are_limited() {
        let mut tally = Tally::new(None);
        for number in 0..10 {
            tally.violations.add(Violation::Stale, || format!("key {number}"));
        }
        assert_eq!(tally.violations.kinds.get(&Violation::Stale), Some(&10));
        assert_eq!(tally.violations.examples.len(), MAX_EXAMPLES);
        assert_eq!(tally.violations.examples.first().map(String::as_str), Some("stale: key 0"));
    }
}
