//! Shell. The collections benchmark: one shard of ringkv against Kvrocks, which also keeps lists,
//! sets, sorted sets and hashes on disk.

pub(super) mod client;
pub(super) mod workload;

use std::num::{NonZeroU32, NonZeroU64, NonZeroUsize};
use std::time::Duration;

use anyhow::Context;
use clap::{Args, ValueEnum};

use super::cached::{start_kvrocks, start_shard};
use super::measurement::Side;
use super::workload::KVROCKS;
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::rounds::Rounds;
use crate::table::number;
use workload::{Commands, Type, Workload};

/// The number of elements in the small collections. `--keys` sets that of the large ones.
const SMALL_SIZE: u64 = 100;
const MIN_RATIO: f64 = 1.2;
const MAX_WAKE_UP_MS: f64 = 2.0;
const MAX_STALL_MS: f64 = 500.0;

#[derive(Debug, Args)]
pub(crate) struct CollectionsBenchmark {
    /// The workloads to measure [default: all]
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    workload: Vec<Workload>,
    /// Number of connections
    #[arg(long, value_name = "N", default_value = "50")]
    connections: NonZeroU32,
    /// The pipeline depths to measure
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "1,16")]
    pipeline: Vec<NonZeroUsize>,
    /// Number of times that each side is measured
    #[arg(long, value_name = "N", default_value = "3")]
    rounds: NonZeroU32,
    /// Duration of one measurement
    #[arg(long, value_name = "MS", default_value = "1000")]
    milliseconds: NonZeroU64,
    /// Size of ringkv's read cache and of Kvrocks' block cache
    #[arg(long, value_name = "MIB", default_value_t = 512)]
    cache_mib: u32,
    /// Number of times that a blocked client is woken, or 0 to skip that measurement
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    wake_ups: usize,
}

/// The clients of one measurement.
pub(super) struct Load {
    pub(super) workload: Workload,
    /// The number of elements in the collection.
    pub(super) size: u64,
    pub(super) connections: u32,
    pub(super) pipeline: usize,
    pub(super) duration: Duration,
}

impl Load {
    /// Measures commands per second on sides that hold the collection. Each run advances `seed`.
    pub(super) fn measure(
        &self,
        rounds: NonZeroU32,
        sides: &[Side],
        seed: &mut u64,
    ) -> anyhow::Result<Rounds<f64>> {
        Rounds::measure(rounds, sides, |side| {
            *seed += 1;
            let sequences = (0..self.connections)
                .map(|connection| Commands::new(self.workload, self.size, connection, *seed));
            let rate = client::throughput(side.port, sequences, self.pipeline, self.duration)
                .context(side.name)?;
            client::check_size(side.port, self.workload.data_type(), self.size)
                .context(side.name)?;
            Ok(rate)
        })
    }
}

impl CollectionsBenchmark {
    /// Measures wake-ups while both servers are empty, and then every workload at both sizes.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let ringkv = start_shard(setup, self.cache_mib)?;
        let kvrocks = start_kvrocks(setup, self.cache_mib, "")?;
        let sides = [Side::of("ringkv", &ringkv), Side::direct(KVROCKS, &kvrocks)];
        if self.wake_ups > 0 {
            for (side, goal) in
                sides.iter().zip([Goal::AtMost(MAX_WAKE_UP_MS), Goal::Informational])
            {
                let [median, p99] =
                    client::wake_up_ms(side.port, self.wake_ups).context(side.name)?;
                let label =
                    |statistic| format!("wake-up from BLPOP, {}, {statistic}, ms", side.name);
                report.figures.push(Figure::new(label("median"), median, Goal::Informational));
                report.figures.push(Figure::new(label("p99"), p99, goal));
            }
        }
        for size in [SMALL_SIZE].into_iter().chain((setup.keys != SMALL_SIZE).then_some(setup.keys))
        {
            for data_type in Type::ALL {
                self.measure_type(&sides, data_type, size, report)?;
            }
        }
        Ok(())
    }

    /// Creates a collection on both sides, and measures the selected workloads that use it.
    fn measure_type(
        &self,
        sides: &[Side],
        data_type: Type,
        size: u64,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let mut workloads = Workload::value_variants().to_vec();
        workloads.retain(|workload| {
            workload.data_type() == data_type
                && (self.workload.is_empty() || self.workload.contains(workload))
        });
        if workloads.is_empty() {
            return Ok(());
        }
        for side in sides {
            client::fill(side.port, data_type, size).context(side.name)?;
        }
        let (duration, mut seed) = (Duration::from_millis(self.milliseconds.get()), 0);
        for workload in workloads {
            for pipeline in &self.pipeline {
                let case = format!("{}, {size} elements, pipeline {pipeline}", workload.name());
                let connections = self.connections.get();
                let load = Load { workload, size, connections, pipeline: pipeline.get(), duration };
                let rounds = load.measure(self.rounds, sides, &mut seed).context(case.clone())?;
                let [ours, theirs] = [0, 1].map(|side| number(rounds.median(side, |rate| *rate)));
                let ratio = rounds.ratio(1, |rate| *rate);
                println!("{case}: ringkv {ours}/s, Kvrocks {theirs}/s, ratio {ratio}");
                let label = format!("{case}, ringkv ÷ Kvrocks");
                report.figures.push(Figure::new(label, ratio.median, Goal::AtLeast(MIN_RATIO)));
            }
        }
        if let Some(ringkv) = sides.first().filter(|_| size > SMALL_SIZE) {
            for command in data_type.huge_commands(size) {
                let (stall_ms, is_refused) = client::stall_ms(ringkv.port, &command)?;
                let outcome = if is_refused { "refused" } else { "answered" };
                let label = format!("longest GET beside {command} ({outcome}), ms");
                report.figures.push(Figure::new(label, stall_ms, Goal::AtMost(MAX_STALL_MS)));
            }
        }
        Ok(())
    }
}
