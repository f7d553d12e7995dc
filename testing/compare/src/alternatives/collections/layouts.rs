//! Shell. Compares two ways to store a collection in a replicated shard (ADR 30).

use std::num::NonZeroU32;
use std::time::Duration;

use clap::Args;

use super::super::{Report, Setup};
use super::client;
use super::workload::{Commands, Layout, Workload};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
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

impl LayoutBenchmark {
    /// Measures each write with both layouts, on collections of `--keys` elements.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let flags = "--apart --copies 3 --durability always";
        let cluster = LocalCluster::start(setup.program, setup.directory, "ringkv", 3, flags)?;
        let (duration, mut seed) = (Duration::from_secs(self.seconds.get().into()), 0);
        for workload in WRITES {
            client::fill(cluster.port, workload.data_type(), setup.keys)?;
            let rounds = Rounds::measure(self.rounds, &LAYOUTS, |layout| {
                seed += 1;
                let sequences = (0..CONNECTIONS).map(|connection| {
                    Commands::new(workload, setup.keys, connection, seed).with_layout(*layout)
                });
                client::throughput(cluster.port, sequences, 1, duration)
            })?;
            let figures = [
                ("commands/s with pages", rounds.median(0, |it| *it)),
                ("throughput, pages ÷ records", rounds.ratio(1, |it| *it).median),
            ];
            report.figures.extend(figures.map(|(name, value)| {
                Figure::new(format!("{}, {name}", workload.name()), value, Goal::Informational)
            }));
        }
        Ok(())
    }
}
