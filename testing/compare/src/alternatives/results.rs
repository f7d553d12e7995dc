//! Pure. Per-workload results of a comparison, their goals, and the table that presents them.

use super::workload::{Durability, Kind, Workload};
use crate::goals::{Figure, Goal};
use crate::rounds::{Rounds, Spread, median_interval};
use crate::table::{markdown, number};

/// CPU utilization at which the client may be the bottleneck.
const BUSY_CLIENT_SHARE: f64 = 0.9;

/// Measurements of one side in one round.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sample {
    pub(crate) side: &'static str,
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// CPU time used by the router or proxy.
    pub(crate) proxy_cpu_seconds: f64,
    /// CPU time used by the shards or storage servers.
    pub(crate) storage_cpu_seconds: f64,
    /// CPU used by all idle sides together, as a fraction of one core.
    pub(crate) idle_share: f64,
    /// CPU used by the client, as a fraction of one core.
    pub(crate) client_share: f64,
}

/// A workload with all its rounds.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) durability: Durability,
    pub(crate) workload: Workload,
    /// The shard count, if the comparison varies it.
    pub(crate) shards: Option<usize>,
    /// Requests per round.
    pub(crate) requests: u64,
    pub(crate) rounds: Rounds<Sample>,
}

impl Row {
    /// The row's display name.
    pub(crate) fn name(&self) -> String {
        let shards = self.shards.map(|shards| format!(", {shards} shards"));
        format!("{} {}{}", self.durability.name(), self.workload, shards.unwrap_or_default())
    }

    /// Iterates over the index and name of each side, starting with ringkv.
    pub(crate) fn sides(&self) -> impl Iterator<Item = (usize, &'static str)> {
        (0..).map_while(|side| Some((side, self.rounds.of_side(side).next()?.side)))
    }

    /// Ratio of ringkv's throughput to that of `side`.
    pub(crate) fn ratio(&self, side: usize) -> Spread {
        self.rounds.ratio(side, |sample| sample.per_second)
    }

    /// The ratios that have a goal.
    pub(crate) fn goals(&self) -> Vec<Figure> {
        let figures = self.sides().skip(1).filter_map(|(side, name)| {
            let goal = self.workload.goal(self.durability, name)?;
            let label = format!("{}, ringkv ÷ {name}", self.name());
            Some(Figure::new(label, self.ratio(side).median, Goal::AtLeast(goal)))
        });
        figures.collect()
    }

    /// The median percentages of throughput that ringkv loses against the second side and of CPU
    /// time that it adds, each with its confidence interval.
    pub(crate) fn overhead(&self) -> [Figure; 2] {
        let figure = |what: &str, percentages: Vec<f64>| {
            let [low, high] = median_interval(&percentages).map(number);
            let label = format!("{}, % {what} (95 % CI {low} to {high})", self.name());
            Figure::new(label, Spread::of(percentages).median, Goal::Informational)
        };
        let throughput = self.rounds.ratios(1, |sample| sample.per_second);
        // All rounds have the same number of requests.
        let cpu = self.rounds.ratios(1, |it| it.proxy_cpu_seconds + it.storage_cpu_seconds);
        let lost = throughput.map(|ratio| 100.0 * (1.0 - ratio)).collect();
        let added = cpu.map(|ratio| 100.0 * (ratio - 1.0)).collect();
        [figure("less throughput", lost), figure("more CPU per request", added)]
    }

    /// Lists the sides on which the client may have been the bottleneck.
    pub(crate) fn client_bound_sides(&self) -> Vec<String> {
        let is_busy =
            |side| self.rounds.median(side, |sample| sample.client_share) >= BUSY_CLIENT_SHARE;
        let busy = self.sides().filter(|(side, _)| is_busy(*side));
        busy.map(|(_, name)| format!("{} on {name}", self.name())).collect()
    }

    fn line(&self, side: usize, name: &str) -> [String; 8] {
        let median = |figure: fn(&Sample) -> f64| self.rounds.median(side, figure);
        // The background SETs use CPU too but are not counted, so the cost per request is unknown.
        let is_known = self.workload.kind != Kind::GetBesideSet;
        let millions = if is_known { self.requests as f64 / 1e6 } else { f64::NAN };
        [
            self.name(),
            name.to_owned(),
            if side == 0 { String::new() } else { self.ratio(side).to_string() },
            number(median(|sample| sample.per_second)),
            number(median(|sample| sample.p50_ms)),
            number(median(|sample| sample.p99_ms)),
            number(median(|sample| sample.proxy_cpu_seconds) / millions),
            number(median(|sample| sample.storage_cpu_seconds) / millions),
        ]
    }
}

/// Formats the results as a Markdown table with one row per side.
pub(crate) fn table(rows: &[Row]) -> String {
    let headers = [
        "workload",
        "side",
        "ringkv ÷ side (min, max)",
        "requests/s",
        "p50 ms",
        "p99 ms",
        "CPU s per 1M requests: proxy",
        "storage",
    ];
    let lines = rows.iter().flat_map(|row| row.sides().map(|(side, name)| row.line(side, name)));
    markdown(headers, &lines.collect::<Vec<_>>())
}

/// CPU used by the idle sides across all samples, as a fraction of one core.
pub(crate) fn idle_share(rows: &[Row]) -> Spread {
    let samples = rows.iter().flat_map(|row| row.rounds.all());
    Spread::of(samples.map(|sample| sample.idle_share))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::goals::missed;

    /// Builds a row with one round of two sides at the given rates.
    fn row(workload: &str, ours: f64, theirs: f64) -> Row {
        let sides = [("ringkv", ours, 0.4), ("nutcracker", theirs, 0.95)];
        let rounds =
            Rounds::measure(NonZeroU32::MIN, &sides, |(side, per_second, client_share)| {
                Ok(Sample {
                    side,
                    per_second: *per_second,
                    p50_ms: 0.5,
                    p99_ms: 2.0,
                    proxy_cpu_seconds: 1.0,
                    storage_cpu_seconds: 3.0,
                    idle_share: 0.01,
                    client_share: *client_share,
                })
            });
        let (durability, workload) = (Durability::Everysec, workload.parse().unwrap());
        Row { durability, workload, shards: None, requests: 500_000, rounds: rounds.unwrap() }
    }

    #[test]
    fn reports_missed_goals_and_client_bottlenecks() {
        assert_eq!(missed(&row("set,1,1,16", 10.0, 10.0).goals()), Vec::<String>::new());
        let row = row("get,1,1,16", 9.0, 10.0);
        let expected = "everysec get,1,1,16, ringkv ÷ nutcracker: 0.90, goal at least 1.00";
        assert_eq!(missed(&row.goals()), [expected]);
        assert_eq!(row.client_bound_sides(), ["everysec get,1,1,16 on nutcracker"]);
        assert_eq!(idle_share(&[row]).max, 0.01);
    }

    #[test]
    fn overhead_is_a_percentage_of_the_other_side() {
        let figures = row("get,1,1,16", 97.0, 100.0).overhead();
        let text = crate::goals::table(&figures);
        let lost = text.lines().find(|line| line.contains("% less throughput (95 % CI - to -)"));
        assert!(lost.unwrap().contains("| 3.00 "), "{text}");
    }

    #[test]
    fn the_table_has_a_row_per_side_with_cpu_cost_if_known() {
        let rows = [row("set,50,1,16", 300.0, 100.0), row("get-beside-set,50,1,256", 1.0, 1.0)];
        let text = table(&rows);
        assert_eq!(text.lines().count(), 2 + 4, "{text}");
        for part in ["| 3.00 (3.00, 3.00) ", "| 300 ", "| 100 ", "| 0.50 ", "| 2.00 ", "| 6.00 "] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert_eq!(text.matches("| 6.00 ").count(), 2, "{text}");
    }
}
