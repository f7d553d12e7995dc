//! Pure. The results of a benchmark run.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::mix::Kind;
use crate::tally::Tally;
use crate::timeline::IntervalRow;

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct RunResult {
    /// Seconds from the first request to the last reply.
    pub elapsed_s: f64,
    /// The number of successful replies.
    pub operations: u64,
    /// Successful replies per second.
    pub throughput: f64,
    /// Latency across all commands.
    pub latency: Latency,
    /// Latency of each command that occurred, keyed by its name.
    pub kinds: BTreeMap<&'static str, Latency>,
    /// The number of error replies and lost requests.
    pub errors: u64,
    /// Error counts keyed by the reply's error code. `connection` counts requests lost with their
    /// connection, and `not-sent` counts open-loop requests that could not be sent in time.
    pub error_kinds: BTreeMap<String, u64>,
    /// The number of incorrect replies that `--verify` found.
    pub violations: u64,
    /// Violation counts keyed by kind.
    pub violation_kinds: BTreeMap<&'static str, u64>,
    /// Descriptions of the first few violations.
    pub violation_examples: Vec<String>,
    /// Total size of the requests.
    pub bytes_sent: u64,
    /// Total size of the replies.
    pub bytes_received: u64,
    /// When measurement started, on the monotonic clock passed to the run.
    #[serde(skip)]
    pub started: Duration,
    /// Per-interval results. Empty unless a timeline was requested.
    #[serde(skip)]
    pub timeline: Vec<IntervalRow>,
}

/// A latency distribution, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Latency {
    /// The number of samples.
    pub operations: u64,
    /// The minimum.
    pub min_us: f64,
    /// The median.
    pub p50_us: f64,
    /// The 90th percentile.
    pub p90_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The 99.9th percentile.
    pub p999_us: f64,
    /// The maximum.
    pub max_us: f64,
}

impl Latency {
    fn of(nanos: &Histogram<u64>) -> Self {
        let at = |quantile| micros(nanos.value_at_quantile(quantile));
        Self {
            operations: nanos.len(),
            min_us: micros(nanos.min()),
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            max_us: micros(nanos.max()),
        }
    }
}

impl RunResult {
    pub(crate) fn new(tally: Tally, started: Duration) -> Self {
        let elapsed_s = tally.elapsed().as_secs_f64();
        let latency = Latency::of(&tally.all_latencies());
        let of_kind = |kind: Kind| {
            let latencies = tally.latencies(kind);
            (!latencies.is_empty()).then(|| (kind.name(), Latency::of(latencies)))
        };
        let violations = tally.violations.kinds.iter();
        Self {
            elapsed_s,
            operations: latency.operations,
            throughput: per_second(latency.operations, elapsed_s),
            latency,
            kinds: Kind::ALL.into_iter().filter_map(of_kind).collect(),
            errors: tally.errors.total,
            violations: tally.violations.kinds.values().sum(),
            violation_kinds: violations.map(|(kind, count)| (kind.name(), *count)).collect(),
            error_kinds: tally.errors.kinds,
            violation_examples: tally.violations.examples,
            bytes_sent: tally.bytes_sent,
            bytes_received: tally.bytes_received,
            started,
            timeline: tally.intervals.map(|intervals| intervals.rows()).unwrap_or_default(),
        }
    }
}

fn per_second(operations: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { (operations as f64 / seconds * 10.0).round() / 10.0 } else { 0.0 }
}

fn micros(nanos: u64) -> f64 {
    (nanos as f64 / 100.0).round() / 10.0
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::RunResult;
    use crate::mix::Kind;
    use crate::tally::Tally;

    #[test]
    fn result_summarizes_the_measurements() {
        let mut tally = Tally::new(None);
        tally.record_send(Duration::ZERO, 10);
        for number in 1..=1_000_u64 {
            tally.record(Kind::Set, Duration::from_micros(number), Duration::from_millis(number));
        }
        tally.record_error("MOVED", 3, Duration::from_millis(1));
        let result = RunResult::new(tally, Duration::from_secs(5));
        assert_eq!((result.operations, result.elapsed_s, result.throughput), (1_000, 1.0, 1e3));
        let set = result.kinds["set"];
        assert_eq!((result.kinds.len(), set), (1, result.latency));
        for (figure, expected) in
            [(set.min_us, 1.0), (set.p50_us, 500.0), (set.p99_us, 990.0), (set.max_us, 1_000.0)]
        {
            assert!((figure - expected).abs() <= expected / 500.0, "{figure} for {expected}");
        }
        assert_eq!(result.error_kinds["MOVED"], 3);
        let nothing = RunResult::new(Tally::new(None), Duration::ZERO);
        assert_eq!((nothing.operations, nothing.throughput, nothing.elapsed_s), (0, 0.0, 0.0));
    }
}
