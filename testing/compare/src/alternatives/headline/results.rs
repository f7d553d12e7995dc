//! Pure. Summarizes the rounds of the release benchmark as ratios with intervals, and as tables.

use std::fmt;

use crate::alternatives::cross_shard::curves::Curves;
use crate::alternatives::rebalance::results::Move;
use crate::alternatives::results::{Row, Sample};
use crate::alternatives::workload::{Kind, Workload};
use crate::rounds::{Rounds, Spread, median_interval};
use crate::table::{markdown, number};
use crate::traffic::ClientStats;

/// How many times as fast as a peer ringkv is.
#[derive(Clone)]
pub(super) struct Ratio {
    pub(super) work: String,
    pub(super) peer: &'static str,
    /// The medians of ringkv and of the peer, with their unit.
    medians: [String; 2],
    per_round: Vec<f64>,
}

impl Ratio {
    /// Compares ringkv's requests per second with those of `side`.
    pub(super) fn of_rates<T>(
        work: String,
        peer: &'static str,
        rounds: &Rounds<T>,
        side: usize,
        rate: fn(&T) -> f64,
    ) -> Self {
        let medians = [0, side].map(|side| format!("{}/s", grouped(rounds.median(side, rate))));
        Self { work, peer, medians, per_round: rounds.ratios(side, rate).collect() }
    }

    /// Compares the time that ringkv takes with that of the second side.
    pub(super) fn of_times<T>(
        work: String,
        peer: &'static str,
        rounds: &Rounds<T>,
        seconds: fn(&T) -> f64,
    ) -> Self {
        let medians = [0, 1].map(|side| format!("{:.1} s", rounds.median(side, seconds)));
        Self { work, peer, medians, per_round: rounds.ratios(1, seconds).map(f64::recip).collect() }
    }

    /// Like [`Self::of_times`], for microseconds of CPU time.
    pub(super) fn of_cpu_micros(work: String, peer: &'static str, rounds: &Rounds<f64>) -> Self {
        let medians = [0, 1].map(|side| format!("{:.1} µs", rounds.median(side, |it| *it)));
        Self { medians, ..Self::of_times(work, peer, rounds, |it| *it) }
    }

    /// Like [`Self::of_times`], for the CPU time that all servers take for a request.
    pub(super) fn of_cpu_time(row: &Row) -> Self {
        let work = format!("{}, CPU time", label(&row.workload));
        let peer = row.sides().nth(1).map_or("", |(_, name)| name);
        let medians = [0, 1].map(|side| micros_per_request(row, side, total_cpu_seconds) + " µs");
        Self { medians, ..Self::of_times(work, peer, &row.rounds, total_cpu_seconds) }
    }

    pub(super) fn median(&self) -> f64 {
        Spread::of(self.per_round.iter().copied()).median
    }

    /// Whether there are too few rounds for a confidence interval.
    pub(super) fn is_range(&self) -> bool {
        median_interval(&self.per_round)[0].is_nan()
    }

    /// The confidence interval of the median or, failing that, the range of the rounds.
    pub(super) fn interval(&self) -> [f64; 2] {
        let spread = Spread::of(self.per_round.iter().copied());
        if self.is_range() { [spread.min, spread.max] } else { median_interval(&self.per_round) }
    }

    fn line(&self) -> [String; 7] {
        let note = if self.is_range() { " (range)" } else { "" };
        [
            self.work.clone(),
            self.peer.to_owned(),
            self.medians[0].clone(),
            self.medians[1].clone(),
            number(self.median()),
            self.interval().map(number).join(" to ") + note,
            self.per_round.len().to_string(),
        ]
    }
}

/// The results of one part, which are displayed as a section of the page.
pub(super) struct Section {
    pub(super) title: &'static str,
    /// ringkv's processes, and the size of its data.
    pub(super) shape: String,
    pub(super) method: String,
    pub(super) ratios: Vec<Ratio>,
    /// How many of the first ratios also appear in the summary and the chart.
    pub(super) headlines: usize,
    /// Further tables, each after an empty line.
    pub(super) tables: String,
    /// The data of the section's own chart.
    pub(super) curves: Option<Curves>,
}

impl Section {
    /// A section in which every ratio is a headline.
    pub(super) const fn new(title: &'static str, method: String, ratios: Vec<Ratio>) -> Self {
        Self {
            title,
            shape: String::new(),
            method,
            headlines: ratios.len(),
            ratios,
            tables: String::new(),
            curves: None,
        }
    }

    /// Lists the ratios of `rows` by peer, with the first as the headline. `suffix` follows the
    /// command in their labels.
    pub(super) fn of(title: &'static str, method: String, suffix: &str, rows: &[Row]) -> Self {
        let peers = rows.first().into_iter().flat_map(Row::sides).skip(1);
        let ratios = peers.flat_map(|(side, peer)| {
            rows.iter().map(move |row| {
                let work = format!("{} {suffix}", label(&row.workload));
                Ratio::of_rates(work, peer, &row.rounds, side, |sample| sample.per_second)
            })
        });
        let section = Self::new(title, method, ratios.collect());
        Self { headlines: 1, ..section.with_table(&details_table(rows)) }
    }

    /// A section with a chart of its own, and the same figures as a table.
    pub(super) fn of_curves(title: &'static str, curves: Curves) -> Self {
        let method = format!(
            "{}.\nThe [benchmarks](benchmarks.md#scaling-out) describe the method.\n\n\
             ![The figures of the following table](../{})",
            curves.conditions,
            curves.chart()
        );
        let section = Self::new(title, method, Vec::new()).with_table(&curves.table());
        Self { curves: Some(curves), ..section }
    }

    pub(super) fn with_table(self, table: &str) -> Self {
        Self { tables: format!("{}\n{table}", self.tables), ..self }
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "## {}\n\nShape and size: {}.\n\n{}", self.title, self.shape, self.method)?;
        if !self.ratios.is_empty() {
            write!(f, "\n{}", ratios_table(self.ratios.iter()))?;
        }
        f.write_str(&self.tables)
    }
}

pub(super) fn ratios_table<'a>(ratios: impl Iterator<Item = &'a Ratio>) -> String {
    let headers = ["Work", "Compared with", "ringkv", "Other", "Ratio", "95% interval", "Rounds"];
    markdown(headers, &ratios.map(Ratio::line).collect::<Vec<_>>())
}

/// Formats the latency and the CPU time of each side, and what competed with it for the cores.
pub(super) fn details_table(rows: &[Row]) -> String {
    let line = |row: &Row, side, name: &str| {
        let median = |figure: fn(&Sample) -> f64| number(row.rounds.median(side, figure));
        [
            label(&row.workload).to_owned(),
            name.to_owned(),
            median(|it| it.p50_ms),
            median(|it| it.p99_ms),
            micros_per_request(row, side, total_cpu_seconds),
            median(|it| it.client_share),
            median(|it| it.idle_share),
        ]
    };
    let lines = rows.iter().flat_map(|row| row.sides().map(|(side, name)| line(row, side, name)));
    let headers = [
        "Work",
        "System",
        "p50, ms",
        "p99, ms",
        "CPU, µs/request",
        "Client, cores",
        "Others, cores",
    ];
    markdown(headers, &lines.collect::<Vec<_>>())
}

/// Formats ringkv's CPU time for each request, by workload and then by shard count.
pub(super) fn cpu_table(rows: &[Row]) -> String {
    let line = |row: &Row| {
        [
            label(&row.workload).to_owned(),
            row.shards.unwrap_or(1).to_string(),
            micros_per_request(row, 0, |it| it.proxy_cpu_seconds),
            micros_per_request(row, 0, |it| it.storage_cpu_seconds),
            micros_per_request(row, 0, total_cpu_seconds),
            grouped(row.rounds.median(0, |it| it.per_second)),
        ]
    };
    let mut lines: Vec<_> = rows.iter().map(line).collect();
    lines.sort_by(|one, other| one[0].cmp(&other[0]));
    markdown(["Work", "Shards", "Router, µs", "All shards, µs", "Total, µs", "Requests/s"], &lines)
}

/// Formats ringkv's CPU time for each request as a multiple of Valkey's, with the range of the
/// rounds. `goals` has the upper limit for each row, or is empty.
pub(super) fn cost_table(rows: &[Row], goals: &[f64]) -> String {
    let line = |(index, row): (usize, &Row)| {
        let ratio = row.rounds.ratio(1, total_cpu_seconds);
        let goal = goals.get(index).copied().unwrap_or(f64::NAN);
        let rate = |side| grouped(row.rounds.median(side, |it| it.per_second));
        [
            label(&row.workload).to_owned(),
            micros_per_request(row, 0, |it| it.proxy_cpu_seconds),
            micros_per_request(row, 0, |it| it.storage_cpu_seconds),
            micros_per_request(row, 1, total_cpu_seconds),
            ratio.to_string(),
            number(goal) + if ratio.median > goal { ", missed" } else { "" },
            rate(0),
            rate(1),
        ]
    };
    let headers = [
        "Work",
        "Routers, µs",
        "Shards, µs",
        "Valkey, µs",
        "ringkv ÷ Valkey (min, max)",
        "Goal",
        "ringkv, requests/s",
        "Valkey, requests/s",
    ];
    markdown(headers, &rows.iter().enumerate().map(line).collect::<Vec<_>>())
}

/// Formats what the clients saw while keys were moving.
pub(super) fn clients_table(rounds: &Rounds<Move>) -> String {
    let line = |side, name: &str| {
        let stats = || rounds.of_side(side).filter_map(|it| Some(it.stats?[1]));
        let median = |figure: fn(ClientStats) -> f64| Spread::of(stats().map(figure)).median;
        [
            name.to_owned(),
            grouped(rounds.median(side, |it| it.keys as f64)),
            grouped(median(|it| it.per_second)),
            number(median(|it| it.p99_ms)),
            stats().map(|it| it.errors).sum::<u64>().to_string(),
        ]
    };
    let headers =
        ["System", "Keys moved", "Requests/s meanwhile", "p99, ms", "Errors in all rounds"];
    markdown(headers, &[line(0, "ringkv"), line(1, "Redis Cluster")])
}

fn micros_per_request(row: &Row, side: usize, seconds: fn(&Sample) -> f64) -> String {
    number(row.rounds.median(side, seconds) * 1e6 / row.requests as f64)
}

fn total_cpu_seconds(sample: &Sample) -> f64 {
    sample.proxy_cpu_seconds + sample.storage_cpu_seconds
}

const fn label(workload: &Workload) -> &'static str {
    match (workload.kind, workload.pipeline) {
        (Kind::Get, 1) => "GET",
        (Kind::Get, _) => "Pipelined GET",
        (Kind::Mget, _) => "MGET of 10 keys",
        (Kind::Mset, _) => "MSET of 10 keys",
        (_, 1) => "SET",
        _ => "Pipelined SET",
    }
}

/// Rounds to a whole number, and separates the thousands.
pub(super) fn grouped(value: f64) -> String {
    match value.round() as u64 {
        whole @ ..1_000 => whole.to_string(),
        whole => format!("{},{:03}", grouped((whole / 1_000) as f64), whole % 1_000),
    }
}
