//! Shell. What the strict order of pipelines costs: default settings against the `per-key` order,
//! usually that of an earlier release.

mod rows;

use std::fs::{self, File};
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::{Args, ValueEnum as _, value_parser};
use testkit::Client;
use testkit::profile::{Profile, Router};

use super::cross_shard::load::{self, Sampling, Work};
use super::cross_shard::production::{
    CLIENTS, QUEUE_DATABASE, VALUE_BYTES, pipeline, start_cluster,
};
use super::headline::deployed::{DEPLOYED_GET, Deployment};
use super::measurement::{MeasureOptions, Side};
use super::workload::Durability::Always;
use super::workload::{Kind, Workload};
use super::{Report, Setup};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, memory_directory, wait_until_idle};
use crate::redis_client::protocol::{self, Owners};
use crate::redis_client::read;
use crate::rounds::Rounds;
use rows::{Batches, Load, Method, Outcome, Row};

/// Required programs, each with the Debian package that provides it.
pub(super) const PROGRAMS: [(&str, &str); 3] =
    [("redis-benchmark", "redis-tools"), ("setpriv", "util-linux"), ("strace", "strace")];
const PER_KEY: &str = "--pipeline-order=per-key";
const SHARDS: u16 = 3;
/// The commands that `redis-cli --pipe` sends for each of `--seconds`.
const PIPED_COMMANDS: u64 = 20_000;
const PIPE_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Args)]
pub(crate) struct OrderBenchmark {
    /// What to measure; accepts a list [default: everything]
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Row>,
    /// The ringkv binary that runs in the per-key order [default: the same]
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// How often each side is measured
    #[arg(long, value_name = "N", default_value = "3")]
    rounds: NonZeroU32,
    /// Approximate duration of a round on one side
    #[arg(long, value_name = "S", default_value = "2")]
    seconds: NonZeroU32,
    /// Multiply the delays of the production profile, so that the CPUs are not the limit
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u32).range(1..=40))]
    stretch: u32,
}

/// A cluster in the production profile. The routers are dropped first.
struct Contender {
    name: &'static str,
    routers: Vec<Router>,
    cluster: LocalCluster,
}

impl OrderBenchmark {
    fn rows(&self) -> &[Row] {
        if self.rows.is_empty() { Row::value_variants() } else { &self.rows }
    }

    pub(crate) fn needs_valkey(&self) -> bool {
        self.rows().contains(&Row::Mset)
    }

    /// Measures the rows and prints their table. A row that fails does not stop the others.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let before = self.before.as_deref().unwrap_or(setup.program);
        let before = before.canonicalize().with_context(|| before.display().to_string())?;
        let mut rates = Vec::new();
        let mut cpu_times = Vec::new();
        for row in self.rows().iter().copied() {
            match row.method() {
                Method::Rate { load, keys } => rates.push((row, load, keys.min(setup.keys))),
                Method::CpuTime { kind, pipeline } => {
                    cpu_times.push((row, Workload { kind, pipeline, ..DEPLOYED_GET }));
                }
            }
        }
        let mut outcomes = Vec::new();
        let mut record = |row: Row, outcome: anyhow::Result<Outcome>| match outcome {
            Ok(outcome) => {
                println!("{row}: ratio {}", outcome.ratio);
                outcomes.push((row, outcome));
            }
            Err(error) => report.failures.push(format!("{row}: {error:#}")),
        };
        // Even an idle cluster takes CPU time, so each shape stops before the next one starts.
        if let Some(keys) = rates.iter().map(|(.., keys)| *keys).max() {
            let setup = Setup { keys, ..*setup };
            let ours = self.start("default", &setup, "")?;
            let theirs = self.start("per-key", &Setup { program: &before, ..setup }, PER_KEY)?;
            for (row, load, keys) in rates {
                record(row, self.rate(row, load, &Setup { keys, ..setup }, [&ours, &theirs]));
            }
        }
        if !cpu_times.is_empty() {
            let directory = memory_directory("compare")?;
            let setup = Setup { directory: directory.path(), ..*setup };
            let deployment = self.deploy(&setup, &before)?;
            for (row, workload) in cpu_times {
                record(row, self.cpu_time(&workload, &setup, &deployment.sides));
            }
        }
        println!("\n{}", rows::table(&outcomes));
        report.unlisted_goals.extend(outcomes.iter().map(|(row, outcome)| row.figure(outcome)));
        Ok(())
    }

    fn start(
        &self,
        name: &'static str,
        setup: &Setup<'_>,
        options: &str,
    ) -> anyhow::Result<Contender> {
        let profile = Profile::PRODUCTION.stretched(self.stretch);
        let directory = setup.directory.join(name);
        let cluster = start_cluster(&Setup { directory: &directory, ..*setup }, &profile, SHARDS)?;
        let routers = cluster.start_routers(profile.routers, profile.router_threads, options)?;
        Ok(Contender { name, routers, cluster })
    }

    fn rate(
        &self,
        row: Row,
        load: Load,
        setup: &Setup<'_>,
        contenders: [&Contender; 2],
    ) -> anyhow::Result<Outcome> {
        let ports = Vec::from_iter(contenders[0].routers.iter().map(|router| router.resp));
        let earlier = batches(&ports)?;
        let sample = |work, database| {
            let side = |contender| Contender::side(contender, work, database, setup.keys);
            let sides = contenders.into_iter().map(side).collect::<anyhow::Result<Vec<_>>>()?;
            let window = Duration::from_secs(self.seconds.get().into());
            Sampling { rounds: self.rounds, window }.measure(&row.to_string(), &sides)
        };
        let (rounds, request);
        match load {
            Load::Pipelines { commands, clients } => {
                request = pipeline(commands);
                let clients = clients.unwrap_or(CLIENTS);
                let work = Work::Requests { request: &request, clients, each_second: None };
                rounds = sample(work, 0)?.map(|sample| sample.per_second);
            }
            Load::Jobs(queue) => {
                rounds = sample(Work::Jobs(queue), QUEUE_DATABASE)?.map(|it| it.per_second);
            }
            Load::Pipe => rounds = self.pipe(setup, contenders)?,
        }
        Ok(Outcome::of(&rounds, batches(&ports)? - earlier))
    }

    /// Measures the commands a second of `redis-cli --pipe`, which fails on an error reply.
    fn pipe(&self, setup: &Setup<'_>, contenders: [&Contender; 2]) -> anyhow::Result<Rounds<f64>> {
        let n_commands = PIPED_COMMANDS * u64::from(self.seconds.get());
        let set = |number| {
            let key = protocol::key(number % setup.keys);
            protocol::command(&[b"SET", key.as_bytes(), &protocol::value(number, VALUE_BYTES)])
        };
        let input = setup.directory.join("commands");
        fs::write(&input, Vec::from_iter((0..n_commands).flat_map(set)))?;
        Rounds::measure(self.rounds, &contenders, |contender| {
            let port = contender.routers[0].resp.to_string();
            let mut client = command("redis-cli", PIPE_TIMEOUT);
            client.args(["-h", "127.0.0.1", "-p", &port, "--pipe"]).stdin(File::open(&input)?);
            let started = Instant::now();
            let output = client.output()?;
            anyhow::ensure!(output.status.success(), "redis-cli has failed: {output:?}");
            Ok(n_commands as f64 / started.elapsed().as_secs_f64())
        })
    }

    /// Starts ringkv and the sides that the rows compare it with, and warms their caches.
    fn deploy(&self, setup: &Setup<'_>, before: &Path) -> anyhow::Result<Deployment> {
        let threads = Profile::PRODUCTION.router_threads;
        let mut deployment = Deployment::default();
        deployment.add_ringkv("default", setup, threads, "")?;
        let is_compared = |row: &Row| matches!(row.method(), Method::CpuTime { .. });
        if self.rows().iter().any(|row| is_compared(row) && *row != Row::Mset) {
            let setup = Setup { program: before, ..*setup };
            deployment.add_ringkv("per-key", &setup, threads, PER_KEY)?;
        }
        if self.needs_valkey() {
            deployment.add_valkey(setup)?;
        }
        let value_bytes = DEPLOYED_GET.value_bytes;
        deployment.sides.iter().try_for_each(|side| side.preload(setup.keys, value_bytes))?;
        // A compaction after the warm-up would invalidate what it has cached.
        wait_until_idle(&Vec::from_iter(deployment.sides.iter().flat_map(Side::processes)))?;
        for side in &deployment.sides {
            read(&Owners::of(&[side.port]), &(0..setup.keys), value_bytes).context(side.name)?;
        }
        Ok(deployment)
    }

    /// Measures the CPU time of all servers for each request, in microseconds.
    fn cpu_time(
        &self,
        workload: &Workload,
        setup: &Setup<'_>,
        sides: &[Side],
    ) -> anyhow::Result<Outcome> {
        let other = if workload.kind == Kind::Mset { sides.len() - 1 } else { 1 };
        let sides = [sides[0].clone(), sides[other].clone()];
        wait_until_idle(&Vec::from_iter(sides.iter().flat_map(Side::processes)))?;
        let earlier = batches(&sides[0].client_ports)?;
        let options = MeasureOptions::new(self.rounds, self.seconds);
        let measured = options.measure(workload, &sides, Always, setup)?;
        let millions = measured.requests as f64 / 1e6;
        let micros =
            measured.rounds.map(|it| (it.proxy_cpu_seconds + it.storage_cpu_seconds) / millions);
        print!("\n{}", super::results::table(&[measured]));
        Ok(Outcome::of(&micros, batches(&sides[0].client_ports)? - earlier))
    }
}

impl Contender {
    fn side<'a>(
        &'a self,
        work: Work<'a>,
        database: u8,
        keys: u64,
    ) -> anyhow::Result<load::Side<'a>> {
        Ok(load::Side {
            name: self.name.to_owned(),
            testbed: self.cluster.testbed()?,
            routers: &self.routers,
            database,
            keys,
            work,
            is_contended: false,
        })
    }
}

/// Adds up the counters of the routers on these ports.
fn batches(ports: &[u16]) -> anyhow::Result<Batches> {
    let info = |port: &u16| Ok(Client::try_connect(*port)?.try_request(&["INFO", "stats"])?);
    let replies = ports.iter().map(info).collect::<anyhow::Result<Vec<_>>>()?;
    Ok(Batches::parse(&Vec::from_iter(replies.iter().map(testkit::show)).join("\n")))
}
