//! Pure. Results of the rebalance benchmark, and the goals they are checked against.

use crate::goals::{Figure, Goal};
use crate::rounds::Rounds;
use crate::table::{markdown, number};
use crate::traffic::ClientStats;

/// Minimum transfer rate relative to Redis Cluster.
const MIN_RATIO: f64 = 5.0;
/// Minimum fraction of client throughput retained during a rebalance, and the maximum factor by
/// which p99 latency may grow.
const MIN_RETAINED_THROUGHPUT: f64 = 0.8;
const MAX_P99_GROWTH: f64 = 2.0;
/// Limits on the p99 and the maximum write pause, in milliseconds.
const MAX_PAUSE_MS: [f64; 2] = [20.0, 50.0];

/// Measurements of one rebalance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Move {
    pub(crate) side: &'static str,
    /// Keys that changed owner, and their size including values.
    pub(crate) keys: u64,
    pub(crate) bytes: u64,
    /// Wall-clock duration of the command.
    pub(crate) seconds: f64,
    /// CPU time of all processes during the rebalance.
    pub(crate) cpu_seconds: f64,
    /// Duration reported by ringkv, which excludes starting the command and the new shard.
    pub(crate) reported_seconds: Option<f64>,
    /// The p99 and the maximum write pause.
    pub(crate) pause_ms: Option<[f64; 2]>,
    /// Client statistics before and during the rebalance, if it ran under load.
    pub(crate) stats: Option<[ClientStats; 2]>,
}

impl Move {
    /// Transfer rate in MB/s.
    fn rate(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.seconds
    }

    /// Transfer rate in MB/s, based on the duration that ringkv reports.
    fn reported_rate(&self) -> f64 {
        self.bytes as f64 / 1e6 / self.reported_seconds.unwrap_or(f64::NAN)
    }

    /// Ratio of a client metric during the rebalance to its value before.
    fn change(&self, figure: fn(&ClientStats) -> f64) -> f64 {
        self.stats.map_or(f64::NAN, |[before, during]| figure(&during) / figure(&before))
    }
}

/// All rounds for one value size, idle or under load. Side 0 is ringkv and side 1 is Redis.
#[derive(Clone, Debug)]
pub(crate) struct Moves {
    pub(crate) value_bytes: u32,
    pub(crate) is_loaded: bool,
    pub(crate) rounds: Rounds<Move>,
}

impl Moves {
    fn name(&self) -> String {
        format!("{} B, {}", self.value_bytes, if self.is_loaded { "under load" } else { "idle" })
    }

    /// Pairs ringkv's results with their goals.
    pub(crate) fn goals(&self) -> Vec<Figure> {
        let figure =
            |label, value, goal| Figure::new(format!("{}: {label}", self.name()), value, goal);
        let median = |of: &dyn Fn(&Move) -> f64| self.rounds.median(0, of);
        let ratio = self.rounds.ratio(1, Move::rate).median;
        let ratio = figure("MB/s, ringkv ÷ redis", ratio, Goal::AtLeast(MIN_RATIO));
        if !self.is_loaded {
            let min = if self.value_bytes >= 1_024 { 150.0 } else { 40.0 };
            let rate = median(&Move::reported_rate);
            return vec![ratio, figure("MB/s, self-reported", rate, Goal::AtLeast(min))];
        }
        let kept = median(&|it| it.change(|stats| stats.per_second));
        let growth = median(&|it| it.change(|stats| stats.p99_ms));
        let pause = |n: usize| median(&|it| it.pause_ms.map_or(f64::NAN, |pause| pause[n]));
        let errors = self.rounds.of_side(0).filter_map(|it| it.stats).flatten();
        let errors: u64 = errors.map(|stats| stats.errors).sum();
        vec![
            ratio,
            figure(
                "fraction of client throughput retained",
                kept,
                Goal::AtLeast(MIN_RETAINED_THROUGHPUT),
            ),
            figure("client p99, during ÷ before", growth, Goal::AtMost(MAX_P99_GROWTH)),
            figure("write pause, p99, ms", pause(0), Goal::AtMost(MAX_PAUSE_MS[0])),
            figure("write pause, max, ms", pause(1), Goal::AtMost(MAX_PAUSE_MS[1])),
            figure("errors", errors as f64, Goal::AtMost(0.0)),
        ]
    }

    fn line(&self, side: usize) -> [String; 9] {
        let median = |figure: &dyn Fn(&Move) -> f64| number(self.rounds.median(side, figure));
        let stats = |figure: fn(&ClientStats) -> f64| {
            let at = |n: usize| {
                median(&|it| it.stats.as_ref().map_or(f64::NAN, |stats| figure(&stats[n])))
            };
            format!("{}, {}", at(0), at(1))
        };
        [
            self.name(),
            self.rounds.of_side(side).next().map_or("", |it| it.side).to_owned(),
            median(&|it| it.seconds),
            median(&|it| it.reported_seconds.unwrap_or(f64::NAN)),
            median(&Move::rate),
            median(&|it| it.keys as f64 / it.seconds),
            median(&|it| it.cpu_seconds),
            stats(|stats| stats.per_second),
            stats(|stats| stats.p99_ms),
        ]
    }
}

/// Formats the results as a Markdown table with one row per side.
pub(crate) fn table(moves: &[Moves]) -> String {
    let headers = [
        "values",
        "side",
        "s",
        "s, self-reported",
        "MB/s",
        "keys/s",
        "CPU s, load included",
        "client requests/s: before, during",
        "client p99 ms",
    ];
    let lines = moves.iter().flat_map(|moves| [0, 1].map(|side| moves.line(side)));
    markdown(headers, &lines.collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::goals::missed;

    /// Builds results for a 300 MB rebalance. Client statistics are (requests/s, p99 in ms).
    fn moves(seconds: [f64; 2], pause_ms: [f64; 2], stats: Option<[(f64, f64); 2]>) -> Moves {
        let stats = stats.map(|stats| {
            stats.map(|(per_second, p99_ms)| ClientStats { per_second, p99_ms, errors: 0 })
        });
        let sides = [("ringkv", seconds[0]), ("redis", seconds[1])];
        let rounds = Rounds::measure(NonZeroU32::MIN, &sides, |(side, seconds)| {
            let (keys, bytes, reported_seconds) = (300_000, 300_000_000, Some(*seconds));
            let (seconds, cpu_seconds, pause_ms) = (*seconds, 3.0, Some(pause_ms));
            Ok(Move { side, keys, bytes, seconds, cpu_seconds, reported_seconds, pause_ms, stats })
        });
        Moves { value_bytes: 1_024, is_loaded: stats.is_some(), rounds: rounds.unwrap() }
    }

    #[test]
    fn goals_are_missed_only_beyond_their_thresholds() {
        let good = [(1_000.0, 1.0), (800.0, 2.0)];
        for kept in
            [moves([2.0, 10.0], [0.0; 2], None), moves([2.0, 10.0], [20.0, 50.0], Some(good))]
        {
            assert_eq!(missed(&kept.goals()), Vec::<String>::new());
        }
        let idle = missed(&moves([4.0, 8.0], [0.0; 2], None).goals());
        assert_eq!(idle.len(), 2, "{idle:#?}");
        assert_eq!(idle[1], "1024 B, idle: MB/s, self-reported: 75.00, goal at least 150");
        let bad = [(1_000.0, 1.0), (700.0, 2.5)];
        let mut loaded = moves([4.0, 8.0], [21.0, 51.0], Some(bad)).goals();
        assert_eq!(missed(&loaded).len(), loaded.len() - 1);
        assert!(loaded.pop().is_some(), "a run under load must have goals");
    }

    #[test]
    fn the_table_has_a_line_for_each_side() {
        let text = table(&[moves([2.0, 10.0], [0.0; 2], Some([(1_000.0, 1.0), (800.0, 2.0)]))]);
        assert_eq!(text.lines().count(), 2 + 2, "{text}");
        for part in ["| ringkv | 2.00 ", "| redis  | 10.00 ", "| 150 ", "| 1000, 800 "] {
            assert!(text.contains(part), "{part} in {text}");
        }
    }
}
