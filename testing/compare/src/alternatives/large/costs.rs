//! Pure. What the phases of a shard's life have cost, as a table and as goals.

use super::disk::DiskCounts;
use crate::goals::{Figure, Goal};
use crate::table::{markdown, number};

/// Ten times the data may cost this many times as much.
const MAX_GROWTH: f64 = 2.0;
/// A busy shard's cached reads may take this many times as long as those of an idle one.
const MAX_SLOWDOWN: f64 = 3.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Load,
    Restart,
    Idle,
    Trickle,
    SmallKeysExpire,
    ColdReads,
    Dbsize,
    Scan,
    Backup,
    Churn,
}

impl Phase {
    const fn name(self) -> &'static str {
        match self {
            Self::Load => "load, until idle",
            Self::Restart => "restart, and the time after it",
            Self::Idle => "idle",
            Self::Trickle => "50 SETs a second",
            Self::SmallKeysExpire => "100,000 small keys expire",
            Self::ColdReads => "20,000 cold GETs",
            Self::Dbsize => "DBSIZE",
            Self::Scan => "full SCAN",
            Self::Backup => "backup",
            Self::Churn => "5,000 new keys and expiries a second",
        }
    }
}

/// One phase of one server.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) server: &'static str,
    pub(super) gib: f64,
    pub(super) phase: Phase,
    pub(super) seconds: f64,
    /// Without the reads of ringkv's scrubber, which has a fixed rate.
    pub(super) disk: DiskCounts,
    /// The part of a restart's reads that was for the indexes of tables.
    pub(super) index_bytes: f64,
    pub(super) cpu_seconds: f64,
    /// The latency of a cached GET meanwhile.
    pub(super) p99_ms: f64,
    /// The disk space in use at the end.
    pub(super) used_bytes: f64,
}

pub(super) fn table(costs: &[Cost]) -> String {
    let headers = [
        "server",
        "GiB",
        "phase",
        "s",
        "reads",
        "MB read",
        "of indexes",
        "writes",
        "MB written",
        "CPU s",
        "p99 ms",
        "MB on disk",
    ];
    let line = |cost: &Cost| {
        [
            cost.server.to_owned(),
            cost.gib.to_string(),
            cost.phase.name().to_owned(),
            number(cost.seconds),
            format!("{:.0}", cost.disk.reads),
            number(cost.disk.read_bytes / 1e6),
            number(cost.index_bytes / 1e6),
            format!("{:.0}", cost.disk.writes),
            number(cost.disk.written_bytes / 1e6),
            number(cost.cpu_seconds),
            number(cost.p99_ms),
            number(cost.used_bytes / 1e6),
        ]
    };
    markdown(headers, &costs.iter().map(line).collect::<Vec<_>>())
}

/// Compares ringkv's costs at the last size with those at the first, and with those when idle.
pub(super) fn goals(costs: &[Cost]) -> Vec<Figure> {
    let of = |phase| costs.iter().filter(move |it| it.server == "ringkv" && it.phase == phase);
    let requests: fn(&Cost) -> f64 = |it| it.disk.reads + it.disk.writes;
    let growths = [
        (Phase::Idle, "disk requests", requests),
        (Phase::Trickle, "disk requests", requests),
        (Phase::Restart, "bytes read apart from indexes", |it| it.disk.read_bytes - it.index_bytes),
        (Phase::SmallKeysExpire, "bytes written", |it| it.disk.written_bytes),
    ];
    let growths = growths.into_iter().filter_map(|(phase, what, figure)| {
        let small = of(phase).next()?;
        let large = of(phase).next_back().filter(|large| large.gib > small.gib)?;
        let label = format!("{}: {what}, {} GiB ÷ {} GiB", phase.name(), large.gib, small.gib);
        let ratio = figure(large).max(1.0) / figure(small).max(1.0);
        Some(Figure::new(label, ratio, Goal::AtMost(MAX_GROWTH)))
    });
    let busy = [Phase::Dbsize, Phase::Scan, Phase::Backup, Phase::Churn];
    let slowdowns = busy.into_iter().flat_map(of).filter_map(|cost| {
        let idle = of(Phase::Idle).find(|idle| idle.gib == cost.gib)?;
        let label = format!("{}, {} GiB: p99 ÷ that when idle", cost.phase.name(), cost.gib);
        Some(Figure::new(label, cost.p99_ms / idle.p99_ms, Goal::AtMost(MAX_SLOWDOWN)))
    });
    growths.chain(slowdowns).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::goals::missed;

    #[test]
    fn costs_are_compared_across_sizes_and_latencies_within_one() {
        let cost = |gib, phase, reads, p99_ms| Cost {
            server: "ringkv",
            gib,
            phase,
            seconds: 1.0,
            disk: DiskCounts { reads, ..DiskCounts::default() },
            index_bytes: 0.0,
            cpu_seconds: 0.0,
            p99_ms,
            used_bytes: 0.0,
        };
        let costs = [
            cost(1.0, Phase::Idle, 10.0, 1.0),
            cost(1.0, Phase::Scan, 0.0, 4.0),
            cost(10.0, Phase::Idle, 30.0, 2.0),
            cost(10.0, Phase::Scan, 0.0, 4.0),
        ];
        let expected = [
            "idle: disk requests, 10 GiB ÷ 1 GiB: 3.00, goal at most 2.00",
            "full SCAN, 1 GiB: p99 ÷ that when idle: 4.00, goal at most 3.00",
        ];
        assert_eq!(missed(&goals(&costs)), expected);
    }
}
