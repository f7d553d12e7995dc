//! Pure. The rows of the benchmark of the strict order, their goals, and their table.

use std::fmt;
use std::ops::Sub;

use clap::ValueEnum;

use crate::alternatives::cross_shard::production::{GET, SET};
use crate::alternatives::cross_shard::queues::Queue;
use crate::alternatives::workload::Kind;
use crate::goals::{Figure, Goal};
use crate::rounds::{Rounds, Spread};
use crate::table::{markdown, number};

const MANY_KEYS: u64 = 100_000;
const KEYS: u64 = 20_000;
const HOT: &[&str] = &[GET, SET, GET, SET, GET, SET, "GET key:?", "SET key:? VALUE"];
const SCRIPT: &str = "EVAL return(redis.call('INCR',KEYS[1])) 1 counter:#";

/// The reads come before the writes, which displace what the warm-up has cached. Large values come
/// last, because they cause compactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Row {
    /// Rate of pipelines of 16 alternating GETs and SETs, on 100,000 keys
    #[value(name = "mixed-100k")]
    Mixed100k,
    /// The same on 20,000 keys
    #[value(name = "mixed-20k")]
    Mixed20k,
    /// The same, with a quarter of the commands on ten hot keys
    Hot,
    /// Rate of pipelines of 16 scripts, each on a random key
    Scripts,
    /// Rate of pipelines of alternating SETs and PUBLISHes
    Publish,
    /// Rate of SETs through redis-cli --pipe
    Pipe,
    /// Rate of empty Sidekiq jobs
    Sidekiq,
    /// Rate of empty BullMQ jobs
    Bullmq,
    /// Rate of empty Celery tasks with results
    Celery,
    /// Rate of mixed pipelines with values of 16 KiB, from 12 clients on 2,000 keys
    #[value(name = "values-16k")]
    Values16k,
    /// Rate of mixed pipelines with values of 200 KiB, from 3 clients on 500 keys
    #[value(name = "values-200k")]
    Values200k,
    /// CPU time of a GET in pipelines of 16
    PipelinedGet,
    /// CPU time of a GET without pipelining
    LoneGet,
    /// CPU time of a SET in pipelines of 16
    PipelinedSet,
    /// CPU time of a SET without pipelining
    LoneSet,
    /// CPU time of an MSET of ten keys, against Valkey with two replicas
    Mset,
}

/// How a row is measured.
#[derive(Clone, Copy)]
pub(super) enum Method {
    /// In the production profile.
    Rate { load: Load, keys: u64 },
    /// In the shape that Kubernetes runs.
    CpuTime { kind: Kind, pipeline: u32 },
}

#[derive(Clone, Copy)]
pub(super) enum Load {
    /// The commands repeat until they fill a pipeline. `None` is the usual number of clients.
    Pipelines {
        commands: &'static [&'static str],
        clients: Option<u64>,
    },
    Jobs(Queue),
    Pipe,
}

impl Row {
    pub(super) const fn method(self) -> Method {
        const fn pipelines(
            commands: &'static [&'static str],
            clients: Option<u64>,
            keys: u64,
        ) -> Method {
            Method::Rate { load: Load::Pipelines { commands, clients }, keys }
        }
        match self {
            Self::Mixed100k => pipelines(&[GET, SET], None, MANY_KEYS),
            Self::Mixed20k => pipelines(&[GET, SET], None, KEYS),
            Self::Hot => pipelines(HOT, None, KEYS),
            Self::Scripts => pipelines(&[SCRIPT], None, KEYS),
            Self::Publish => pipelines(&[SET, "PUBLISH changes key:="], None, KEYS),
            Self::Pipe => Method::Rate { load: Load::Pipe, keys: KEYS },
            Self::Sidekiq => Method::Rate { load: Load::Jobs(Queue::Sidekiq), keys: 1 },
            Self::Bullmq => Method::Rate { load: Load::Jobs(Queue::Bullmq), keys: 1 },
            Self::Celery => Method::Rate { load: Load::Jobs(Queue::Celery), keys: 1 },
            Self::Values16k => pipelines(&["GET large:#", "SET large:# $16384"], Some(12), 2_000),
            Self::Values200k => pipelines(&["GET huge:#", "SET huge:# $204800"], Some(3), 500),
            Self::PipelinedGet => Method::CpuTime { kind: Kind::Get, pipeline: 16 },
            Self::LoneGet => Method::CpuTime { kind: Kind::Get, pipeline: 1 },
            Self::PipelinedSet => Method::CpuTime { kind: Kind::Set, pipeline: 16 },
            Self::LoneSet => Method::CpuTime { kind: Kind::Set, pipeline: 1 },
            Self::Mset => Method::CpuTime { kind: Kind::Mset, pipeline: 1 },
        }
    }

    const fn goal(self) -> Goal {
        match self {
            Self::Mixed100k => Goal::AtLeast(0.9),
            Self::Mixed20k => Goal::AtLeast(0.75),
            Self::Hot => Goal::AtLeast(0.55),
            Self::Scripts
            | Self::Publish
            | Self::Pipe
            | Self::Sidekiq
            | Self::Bullmq
            | Self::Celery
            | Self::Values16k
            | Self::Values200k => Goal::AtLeast(0.7),
            Self::PipelinedGet => Goal::AtMost(1.05),
            Self::PipelinedSet => Goal::AtMost(1.25),
            Self::LoneGet | Self::LoneSet => Goal::AtMost(1.0),
            Self::Mset => Goal::AtMost(6.0),
        }
    }

    pub(super) fn figure(self, outcome: &Outcome) -> Figure {
        Figure::new(self.to_string(), outcome.ratio.median, self.goal())
    }
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.to_possible_value().ok_or(fmt::Error)?.get_name())
    }
}

/// The routers' counts of batches across shards.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Batches {
    /// Includes the units.
    completed: f64,
    units: f64,
    fallbacks: f64,
}

impl Batches {
    /// Adds up the fields in the replies to `INFO`. Those that a release lacks are zero.
    pub(super) fn parse(info: &str) -> Self {
        let total = |name: &str| {
            let fields = info.lines().filter_map(|line| line.split_once(':'));
            let values = fields.filter(|(field, _)| *field == name);
            values.filter_map(|(_, value)| value.parse::<u64>().ok()).sum::<u64>() as f64
        };
        Self {
            completed: total("ringkv_transactions"),
            units: total("ringkv_units"),
            fallbacks: total("ringkv_unit_fallbacks"),
        }
    }
}

impl Sub for Batches {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            completed: self.completed - earlier.completed,
            units: self.units - earlier.units,
            fallbacks: self.fallbacks - earlier.fallbacks,
        }
    }
}

/// The result of a row. The first side has the default settings.
pub(super) struct Outcome {
    pub(super) ratio: Spread,
    medians: [f64; 2],
    /// Those of the first side.
    batches: Batches,
}

impl Outcome {
    pub(super) fn of(rounds: &Rounds<f64>, batches: Batches) -> Self {
        let medians = [0, 1].map(|side| rounds.median(side, |value| *value));
        Self { ratio: rounds.ratio(1, |value| *value), medians, batches }
    }
}

pub(super) fn table(outcomes: &[(Row, Outcome)]) -> String {
    let line = |(row, outcome): &(Row, Outcome)| {
        let Outcome { ratio, medians, batches } = outcome;
        let unit = match row.method() {
            Method::Rate { .. } => "per second",
            Method::CpuTime { .. } => "µs of CPU",
        };
        [
            row.to_string(),
            unit.to_owned(),
            number(medians[0]),
            number(medians[1]),
            ratio.to_string(),
            row.figure(outcome).verdict(),
            format!("{:.0}", batches.completed),
            number(batches.units / batches.completed),
            number(batches.fallbacks / batches.completed),
        ]
    };
    let headers = [
        "row",
        "figure",
        "default",
        "other side",
        "ratio (min, max)",
        "goal",
        "batches",
        "units",
        "fell back",
    ];
    markdown(headers, &Vec::from_iter(outcomes.iter().map(line)))
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;

    #[test]
    fn the_table_has_the_ratio_the_goal_and_the_shares_of_all_routers() {
        let router = "ringkv_transactions:60\r\nringkv_transactions_enabled:1\r\n\
            ringkv_units:40\r\nringkv_unit_fallbacks:5\r\n";
        let batches = Batches::parse(&router.repeat(2)) - Batches::parse("ringkv_transactions:20");
        let rounds = Rounds::measure(NonZeroU32::MIN, &[400.0, 500.0], |rate| Ok(*rate)).unwrap();
        let outcomes =
            [Row::Mixed100k, Row::LoneGet].map(|row| (row, Outcome::of(&rounds, batches)));
        let table = table(&outcomes);
        let fields = |line: &str| Vec::from_iter(line.split('|').map(str::trim)).join("|");
        let expected = [
            "|mixed-100k|per second|400|500|0.80 (0.80, 0.80)|at least 0.90, **missed**|100|0.80|\
             0.10|",
            "|lone-get|µs of CPU|400|500|0.80 (0.80, 0.80)|at most 1.00|100|0.80|0.10|",
        ];
        assert_eq!(Vec::from_iter(table.lines().skip(2).map(fields)), expected);
    }
}
