//! Pure. Records throughput and latency for each interval of a run.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Maximum number of intervals in a timeline. Later ones are left out.
const MAX_INTERVALS: u64 = 20_000;
/// Latencies are truncated to this many bits of precision, so an interval has few distinct values.
const PRECISION_BITS: u32 = 7;

/// One interval of a timeline, which is one row of its CSV.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IntervalRow {
    /// The start of the interval, in seconds from the start of the measurement.
    pub seconds: f64,
    /// Successful replies per second.
    pub throughput: f64,
    /// The median latency in microseconds, or 0 if there were no replies.
    pub p50_us: f64,
    /// The 99th percentile latency in microseconds.
    pub p99_us: f64,
    /// The maximum latency in microseconds.
    pub max_us: f64,
    /// The number of errors in the interval.
    pub errors: u64,
    /// The highest number of concurrent handoffs observed in the interval.
    pub handoffs: u64,
}

/// Latencies grouped by the interval in which the reply arrived.
#[derive(Debug)]
pub(crate) struct Intervals {
    interval: Duration,
    samples: BTreeMap<u64, IntervalSamples>,
}

#[derive(Debug, Default)]
struct IntervalSamples {
    /// The number of samples for each latency in microseconds.
    latencies: BTreeMap<u64, u64>,
    errors: u64,
}

impl Intervals {
    pub(crate) const fn new(interval: Duration) -> Self {
        Self { interval, samples: BTreeMap::new() }
    }

    pub(crate) fn record(&mut self, latency: Duration, at: Duration) {
        let micros = u64::try_from(latency.as_micros()).unwrap_or(u64::MAX).max(1);
        let dropped = micros.ilog2().saturating_sub(PRECISION_BITS);
        if let Some(samples) = self.samples_at(at) {
            *samples.latencies.entry(micros >> dropped << dropped).or_default() += 1;
        }
    }

    pub(crate) fn record_errors(&mut self, count: u64, at: Duration) {
        if let Some(samples) = self.samples_at(at) {
            samples.errors += count;
        }
    }

    fn samples_at(&mut self, at: Duration) -> Option<&mut IntervalSamples> {
        let index = at.as_nanos() / self.interval.as_nanos().max(1);
        let index = u64::try_from(index).ok().filter(|index| *index < MAX_INTERVALS)?;
        Some(self.samples.entry(index).or_default())
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (index, theirs) in &other.samples {
            let samples = self.samples.entry(*index).or_default();
            samples.errors += theirs.errors;
            for (micros, count) in &theirs.latencies {
                *samples.latencies.entry(*micros).or_default() += count;
            }
        }
    }

    /// Returns a row for every interval up to the last one with activity, including empty ones. The
    /// last interval is treated as full-length, so throughput appears to drop at the end of a run.
    pub(crate) fn rows(&self) -> Vec<IntervalRow> {
        let count = self.samples.last_key_value().map_or(0, |(last, _)| last + 1);
        let none = IntervalSamples::default();
        let rows = (0..count).map(|index| (index, self.samples.get(&index).unwrap_or(&none)));
        rows.map(|(index, samples)| samples.row(index, self.interval)).collect()
    }
}

impl IntervalSamples {
    fn row(&self, index: u64, interval: Duration) -> IntervalRow {
        let (seconds, replies) = (interval.as_secs_f64(), self.latencies.values().sum::<u64>());
        let quantile = |share: f64| {
            let mut passed = 0;
            let found = self.latencies.iter().find(|(_, count)| {
                passed += **count;
                passed as f64 >= replies as f64 * share
            });
            found.map_or(0.0, |(micros, _)| *micros as f64)
        };
        IntervalRow {
            seconds: (index as f64 * seconds * 1e6).round() / 1e6,
            throughput: (replies as f64 / seconds * 10.0).round() / 10.0,
            p50_us: quantile(0.5),
            p99_us: quantile(0.99),
            max_us: quantile(1.0),
            errors: self.errors,
            handoffs: 0,
        }
    }
}

/// Fills in each row's handoff count from samples of `(time, handoffs in progress)`. The samples in
/// `seen` must be in chronological order, and use the same clock as `started`.
pub fn mark_handoffs(
    rows: &mut [IntervalRow],
    interval: Duration,
    started: Duration,
    seen: &[(Duration, u64)],
) {
    let mut in_progress = 0;
    let mut seen = seen.iter().peekable();
    for row in rows {
        let end = started.as_secs_f64() + row.seconds + interval.as_secs_f64();
        row.handoffs = in_progress;
        while let Some((_, count)) = seen.next_if(|(at, _)| at.as_secs_f64() < end) {
            row.handoffs = row.handoffs.max(*count);
            in_progress = *count;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{IntervalRow, Intervals, mark_handoffs};

    const MS: fn(u64) -> Duration = Duration::from_millis;

    #[test]
    fn rows_merge_all_threads_and_have_no_gaps() {
        let (mut one, mut other) = (Intervals::new(MS(100)), Intervals::new(MS(100)));
        one.record(MS(1), MS(5));
        one.record(MS(3), MS(350));
        other.record(MS(2), MS(50));
        other.record_errors(2, MS(350));
        one.merge(&other);
        let rows = one.rows();
        let figures: Vec<_> = rows.iter().map(|r| (r.seconds, r.throughput, r.errors)).collect();
        assert_eq!(figures, [(0.0, 20.0, 0), (0.1, 0.0, 0), (0.2, 0.0, 0), (0.3, 10.0, 2)]);
        let (p50, max) = (rows[0].p50_us, rows[0].max_us);
        assert!((990.0..=1_000.0).contains(&p50) && (1_980.0..=2_000.0).contains(&max));
        assert_eq!(Intervals::new(MS(100)).rows(), []);
    }

    #[test]
    fn a_handoff_marks_the_intervals_that_it_touches() {
        let row = |tenth: f64| IntervalRow { seconds: tenth / 10.0, ..IntervalRow::default() };
        let mut rows = [0.0, 1.0, 2.0, 3.0].map(row);
        mark_handoffs(&mut rows, MS(100), MS(5), &[(MS(115), 2), (MS(135), 1), (MS(215), 0)]);
        assert_eq!(rows.map(|row| row.handoffs), [0, 2, 1, 0]);
    }
}
