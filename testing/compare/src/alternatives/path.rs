//! Shell. The end-to-end benchmark: a ringkv cluster against nutcracker with the same number of
//! redis-servers, and against a single redis-server, all in the same durability mode.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;

use super::measurement::{MeasureOptions, Side};
use super::programs::{nutcracker, redis_servers};
use super::results::Row;
use super::workload::{BEFORE, DIRECT, Durability};
use super::{Report, Setup};

const SHARDS: usize = 5;

#[derive(Debug, Args)]
pub(crate) struct EndToEndBenchmark {
    #[command(flatten)]
    measuring: MeasureOptions,
    /// Measure only this durability mode
    #[arg(long)]
    durability: Option<Durability>,
    /// Run ringkv's router and shards as separate processes
    #[arg(long)]
    apart: bool,
    /// Compare against this ringkv binary instead of nutcracker and Redis
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
}

impl EndToEndBenchmark {
    /// Measures every workload in each selected durability mode.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        for durability in [Durability::Everysec, Durability::Always] {
            if self.durability.is_some_and(|only| only != durability) {
                continue;
            }
            let directory = tempfile::tempdir_in(setup.directory)?;
            let setup = Setup { directory: directory.path(), ..*setup };
            let cluster = setup.cluster(SHARDS, durability, self.apart)?;
            if let Some(file) = &self.before {
                let program = &file.canonicalize().with_context(|| file.display().to_string())?;
                let other = Setup { program, directory: &setup.directory.join(BEFORE), ..setup };
                let before = other.cluster(SHARDS, durability, self.apart)?;
                let sides = [Side::of("ringkv", &cluster), Side::of(BEFORE, &before)];
                self.measuring.run(&sides, durability, &setup, report)?;
                continue;
            }
            let servers = redis_servers(SHARDS + 1, setup.directory, durability, "")?;
            let (direct, servers) = servers.split_first().context("no server")?;
            let proxy = nutcracker(setup.directory, servers)?;
            let sides = [
                Side::of("ringkv", &cluster),
                Side::nutcracker(&proxy, servers),
                Side::direct(DIRECT, direct),
            ];
            self.measuring.run(&sides, durability, &setup, report)?;
        }
        if self.before.is_some() {
            report.figures.extend(report.rows.iter().flat_map(Row::overhead));
        }
        Ok(())
    }
}
