//! Shell. Compares two ways to store a collection in a replicated shard (ADR 30).

use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;

use super::super::{Report, Setup};
use super::client;
use super::workload::{Commands, Layout, Workload};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::written_bytes;
use crate::rounds::Rounds;

const CONNECTIONS: u32 = 50;
const WRITES: [Workload; 4] =
    [Workload::LpushRpop, Workload::SaddSrem, Workload::Hset, Workload::Zadd];
const LAYOUTS: [Layout; 2] = [Layout::Native, Layout::RecordPerElement];

#[derive(Debug, Args)]
pub(crate) struct LayoutBenchmark {
    /// Number of times that each layout is measured
    #[arg(long, value_name = "N", default_value = "3")]
    rounds: NonZeroU32,
    /// Duration of one measurement
    #[arg(long, value_name = "SECONDS", default_value = "1")]
    seconds: NonZeroU32,
}

struct Sample {
    per_second: f64,
    /// What all replicas together wrote to disk for each command.
    written_bytes: f64,
}

impl LayoutBenchmark {
    /// Measures each write with both layouts, on collections of `--keys` elements.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let flags = "--apart --copies 3 --durability always";
        let cluster = LocalCluster::start(setup.program, setup.directory, "ringkv", 3, flags)?;
        let written =
            || cluster.shards().into_iter().map(written_bytes).sum::<anyhow::Result<f64>>();
        let (duration, mut seed) = (Duration::from_secs(self.seconds.get().into()), 0);
        for workload in WRITES {
            client::fill(cluster.port, workload.data_type(), setup.keys)?;
            let rounds = Rounds::measure(self.rounds, &LAYOUTS, |layout| {
                seed += 1;
                let sequences = (0..CONNECTIONS).map(|connection| {
                    Commands::new(workload, setup.keys, connection, seed).with_layout(*layout)
                });
                let before = written()?;
                let per_second = client::throughput(cluster.port, sequences, 1, duration)?;
                let n_commands = per_second * duration.as_secs_f64();
                Ok(Sample { per_second, written_bytes: (written()? - before) / n_commands })
            })?;
            let figures = [
                ("commands/s with pages", rounds.median(0, |it| it.per_second)),
                ("throughput, pages ÷ records", rounds.ratio(1, |it| it.per_second).median),
                ("bytes written with pages", rounds.median(0, |it| it.written_bytes)),
                ("bytes written with records", rounds.median(1, |it| it.written_bytes)),
            ];
            report.figures.extend(figures.map(|(name, value)| {
                Figure::new(format!("{}, {name}", workload.name()), value, Goal::Informational)
            }));
        }
        Ok(())
    }
}
