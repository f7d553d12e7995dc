//! Shell. Latency histograms by command. Each data thread writes its own, and readers add them up.

use std::fmt;
use std::sync::OnceLock;

use prometheus_client::encoding::{EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use resp::commands::{COMMANDS, Id};
use resp::redis::CommandLatency;

use super::LocalCounter;

/// The inclusive upper bounds of the buckets, in microseconds. With ten in each decade, an
/// interpolated percentile is within a third of the true value, and usually much closer.
#[rustfmt::skip]
const BOUNDS: [u64; 61] = [
    10, 12, 15, 20, 25, 30, 40, 50, 60, 80,
    100, 125, 150, 200, 250, 300, 400, 500, 600, 800,
    1_000, 1_250, 1_500, 2_000, 2_500, 3_000, 4_000, 5_000, 6_000, 8_000,
    10_000, 12_500, 15_000, 20_000, 25_000, 30_000, 40_000, 50_000, 60_000, 80_000,
    100_000, 125_000, 150_000, 200_000, 250_000, 300_000, 400_000, 500_000, 600_000, 800_000,
    1_000_000, 1_250_000, 1_500_000, 2_000_000, 2_500_000, 3_000_000, 4_000_000, 5_000_000,
    6_000_000, 8_000_000, 10_000_000,
];
/// The bounds that Prometheus gets, because it stores a series for each bound and command.
const EXPORTED_BOUNDS: [u64; 15] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
    2_500_000, 10_000_000,
];
/// The last bucket has no upper bound.
const BUCKETS: usize = BOUNDS.len() + 1;

/// One thread's histograms, in the order of [`COMMANDS`]. Each is allocated on first use.
#[derive(Debug)]
pub(crate) struct CommandLatencies([OnceLock<Box<Histogram>>; COMMANDS.len()]);

#[derive(Debug)]
struct Histogram {
    counts: [LocalCounter; BUCKETS],
    sum_micros: LocalCounter,
}

impl Default for CommandLatencies {
    fn default() -> Self {
        Self([const { OnceLock::new() }; COMMANDS.len()])
    }
}

impl CommandLatencies {
    /// Records one command. Only the owning thread may call this.
    #[inline]
    pub(crate) fn record(&self, command: Id, micros: u64) {
        let Some(histogram) = self.0.get(command as usize) else { return };
        let histogram = histogram.get_or_init(|| {
            let counts = std::array::from_fn(|_| LocalCounter::default());
            Box::new(Histogram { counts, sum_micros: LocalCounter::default() })
        });
        histogram.sum_micros.add_u64(micros);
        if let Some(count) = histogram.counts.get(BOUNDS.partition_point(|bound| *bound < micros)) {
            count.add(1);
        }
    }
}

/// The latencies of a set of commands.
#[derive(Clone, Debug)]
pub(crate) struct Distribution {
    counts: [u64; BUCKETS],
    sum_micros: u64,
}

impl Default for Distribution {
    fn default() -> Self {
        Self { counts: [0; BUCKETS], sum_micros: 0 }
    }
}

impl Distribution {
    /// The latencies of all commands since the router started.
    pub(super) fn of_all<'a>(threads: impl Iterator<Item = &'a CommandLatencies>) -> Self {
        Self::of(threads.flat_map(|thread| &thread.0))
    }

    /// The latencies of one command since the router started.
    pub(super) fn of_command<'a>(
        threads: impl Iterator<Item = &'a CommandLatencies>,
        command: Id,
    ) -> Self {
        Self::of(threads.filter_map(|thread| thread.0.get(command as usize)))
    }

    fn of<'a>(histograms: impl Iterator<Item = &'a OnceLock<Box<Histogram>>>) -> Self {
        let mut total = Self::default();
        for histogram in histograms.filter_map(OnceLock::get) {
            total.sum_micros += histogram.sum_micros.get();
            for (total, count) in total.counts.iter_mut().zip(&histogram.counts) {
                *total += count.get();
            }
        }
        total
    }

    /// The commands that were recorded after the reading `earlier`.
    pub(crate) fn since(&self, earlier: &Self) -> Self {
        let mut recent = self.clone();
        recent.sum_micros -= earlier.sum_micros;
        for (count, earlier) in recent.counts.iter_mut().zip(earlier.counts) {
            *count -= earlier;
        }
        recent
    }

    pub(super) fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Estimates a quantile in milliseconds, by linear interpolation within its bucket. The result
    /// is at most the last bound, and `None` if there are no commands.
    pub(crate) fn quantile_ms(&self, quantile: f64) -> Option<f64> {
        let mut rank = quantile * self.count() as f64;
        let mut lower = 0.0;
        for (bound, count) in BOUNDS.into_iter().zip(self.counts) {
            let (upper, count) = (bound as f64, count as f64);
            if count > 0.0 && rank <= count {
                return Some((lower + (upper - lower) * rank / count).round() / 1e3);
            }
            (lower, rank) = (upper, rank - count);
        }
        (self.count() > 0).then_some(lower / 1e3)
    }

    /// The last bound in milliseconds, if any command took longer.
    pub(crate) fn exceeded_ms(&self) -> Option<f64> {
        self.quantile_ms(1.0).filter(|_| self.counts.last() > Some(&0))
    }

    /// The figures for INFO and LATENCY HISTOGRAM, or `None` if there are no commands.
    pub(super) fn summary(&self) -> Option<CommandLatency> {
        let count = Some(self.count()).filter(|count| *count > 0)?;
        let micros = |percentile: f64| self.quantile_ms(percentile / 100.0).unwrap_or(0.0) * 1e3;
        let used = BOUNDS.into_iter().zip(self.counts).filter(|(_, count)| *count > 0);
        let buckets = used.scan(0, |total, (bound, count)| {
            *total += count;
            Some((bound, *total))
        });
        Some(CommandLatency {
            count,
            sum_micros: self.sum_micros,
            percentiles: CommandLatency::PERCENTILES.map(micros),
            buckets: buckets.collect(),
        })
    }

    /// The upper bound in seconds and the count of each exported bucket.
    fn exported_buckets(&self) -> Vec<(f64, u64)> {
        let (mut buckets, mut merged) = (Vec::new(), 0);
        for (bound, count) in BOUNDS.into_iter().zip(self.counts) {
            merged += count;
            if EXPORTED_BOUNDS.contains(&bound) {
                buckets.push((bound as f64 / 1e6, std::mem::take(&mut merged)));
            }
        }
        buckets.extend(self.counts.last().map(|count| (f64::INFINITY, *count)));
        buckets
    }
}

/// The Prometheus histograms of the commands that have been used.
#[derive(Debug)]
pub(super) struct ByCommand(Vec<(&'static str, Distribution)>);

impl ByCommand {
    pub(super) fn read<'a>(threads: &(impl Iterator<Item = &'a CommandLatencies> + Clone)) -> Self {
        let all = COMMANDS
            .iter()
            .map(|spec| (spec.name, Distribution::of_command(threads.clone(), spec.id)));
        Self(all.filter(|(_, distribution)| distribution.count() > 0).collect())
    }
}

impl EncodeMetric for ByCommand {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        for (name, distribution) in &self.0 {
            encoder.encode_family(&[("command", *name)])?.encode_histogram::<NoLabelSet>(
                distribution.sum_micros as f64 / 1e6,
                distribution.count(),
                &distribution.exported_buckets(),
                None,
            )?;
        }
        Ok(())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Histogram
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exported_buckets_merge_the_threads_and_lose_no_command() {
        let threads = [CommandLatencies::default(), CommandLatencies::default()];
        for (thread, micros) in threads.iter().cycle().zip([0, 50, 51, 10_000_000, 10_000_001]) {
            thread.record(Id::Get, micros);
        }
        let ByCommand(used) = ByCommand::read(&threads.iter());
        let [("get", get)] = &used[..] else { panic!("{used:?}") };
        let mut buckets = get.exported_buckets();
        assert!(BOUNDS.is_sorted() && buckets.len() == EXPORTED_BOUNDS.len() + 1);
        buckets.retain(|(_, count)| *count > 0);
        assert_eq!(buckets, [(0.00005, 2), (0.0001, 1), (10.0, 1), (f64::INFINITY, 1)]);
        assert_eq!(get.sum_micros, 20_000_102);
    }

    #[test]
    fn quantiles_are_interpolated_and_cover_one_interval() {
        let thread = CommandLatencies::default();
        let read = || Distribution::of_all([&thread].into_iter());
        assert_eq!(read().quantile_ms(0.5), None);
        thread.record(Id::Del, 60_000_000);
        let earlier = read();
        assert_eq!(earlier.quantile_ms(0.5), Some(10_000.0));
        (1..=400).for_each(|micros| thread.record(Id::Get, micros));
        (401..=1_000).for_each(|micros| thread.record(Id::Set, micros));
        let recent = read().since(&earlier);
        let quantiles = [0.45, 0.99].map(|quantile| recent.quantile_ms(quantile));
        assert_eq!([earlier.exceeded_ms(), recent.exceeded_ms()], [Some(10_000.0), None]);
        assert_eq!(quantiles, [Some(0.45), Some(0.99)]);
        assert_eq!(read().since(&read()).quantile_ms(0.5), None);
    }
}
