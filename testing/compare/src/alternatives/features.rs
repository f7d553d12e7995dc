//! Shell. Measures what eviction, notifications, tracking and MONITOR cost GET and SET.

use std::io::{self, Write as _};
use std::net::{Shutdown, TcpStream};
use std::path::PathBuf;
use std::thread::{self, JoinHandle};

use anyhow::{Context as _, ensure};
use clap::Args;

use super::measurement::{MeasureOptions, Side};
use super::results::Row;
use super::workload::{Durability, Kind, Workload};
use super::{Report, Setup};
use crate::local_cluster::LocalCluster;
use crate::redis_client::Connection;

const SHARDS: usize = 3;
const DURABILITY: Durability = Durability::Everysec;
const PIPELINE_DEPTHS: [u32; 2] = [1, 16];

#[derive(Debug, Args)]
pub(crate) struct FeaturesBenchmark {
    #[command(flatten)]
    measuring: MeasureOptions,
    /// Compare with this other ringkv binary instead, while no feature is in use
    #[arg(long, value_name = "FILE")]
    baseline: Option<PathBuf>,
}

impl FeaturesBenchmark {
    pub(super) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let start = |program, name, flags: &str| {
            let flags = format!("--durability {} {flags}", DURABILITY.name());
            LocalCluster::start(program, setup.directory, name, SHARDS, &flags)
        };
        let workloads = PIPELINE_DEPTHS.map(|pipeline| {
            let workload = |kind| Workload { kind, connections: 50, pipeline, value_bytes: 256 };
            [Kind::Get, Kind::Set].map(workload)
        });
        let measuring = self.measuring.with_default_workloads(workloads.as_flattened());
        let plain = start(setup.program, "plain", "")?;
        if let Some(program) = &self.baseline {
            let program = program.canonicalize().context("--baseline")?;
            let baseline = start(&program, "baseline", "")?;
            let sides = [Side::of("ringkv", &plain), Side::of("baseline", &baseline)];
            measuring.run(&sides, DURABILITY, setup, report)?;
            report.figures.extend(report.rows.iter().flat_map(Row::overhead));
            return Ok(());
        }

        let evicting = start(setup.program, "eviction", "--eviction 0=allkeys-lru")?;
        let notifying = start(setup.program, "notifications", "")?;
        let tracking = start(setup.program, "tracking", "")?;
        let monitored = start(setup.program, "monitor", "")?;
        Connection::open(notifying.port)?.run("CONFIG SET notify-keyspace-events EA")?;
        let listeners = [
            Listener::start(notifying.port, "SUBSCRIBE __keyevent@0__:set\r\n")?,
            Listener::start(tracking.port, "HELLO 3\r\nCLIENT TRACKING ON BCAST\r\n")?,
            Listener::start(monitored.port, "MONITOR\r\n")?,
        ];
        let sides = [
            Side::of("ringkv", &plain),
            Side::of("with allkeys-lru", &evicting),
            Side::of("with notifications", &notifying),
            Side::of("with tracking", &tracking),
            Side::of("with MONITOR", &monitored),
        ];
        measuring.run(&sides, DURABILITY, setup, report)?;
        listeners.into_iter().try_for_each(|listener| listener.finish(setup.keys))
    }
}

/// A client that discards the messages that it has asked for.
struct Listener {
    commands: &'static str,
    stream: TcpStream,
    /// Returns the number of bytes read.
    reader: JoinHandle<io::Result<u64>>,
}

impl Listener {
    fn start(port: u16, commands: &'static str) -> anyhow::Result<Self> {
        let mut stream = testkit::connect(port)?;
        stream.set_read_timeout(None)?;
        stream.write_all(commands.as_bytes())?;
        let mut input = stream.try_clone()?;
        let reader = thread::spawn(move || io::copy(&mut input, &mut io::sink()));
        Ok(Self { commands, stream, reader })
    }

    /// Fails unless the feature was in use throughout, which takes more than a byte for each key.
    fn finish(self, n_keys: u64) -> anyhow::Result<()> {
        let commands = self.commands;
        ensure!(!self.reader.is_finished(), "the client of {commands:?} was disconnected");
        self.stream.shutdown(Shutdown::Both)?;
        let n_bytes = self.reader.join().ok().context("a reader panicked")??;
        ensure!(n_bytes > n_keys, "the client of {commands:?} got only {n_bytes} bytes");
        Ok(())
    }
}
