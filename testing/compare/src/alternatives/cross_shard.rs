//! Shell. The cost of transactions across shards, and throughput by the size of a cluster.

pub(super) mod curves;
pub(super) mod load;
pub(super) mod production;
pub(super) mod queues;
pub(super) mod quotas;
mod transfers;
mod undeclared;

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::{Args, ValueEnum, value_parser};
use stages::root;
use testkit::profile::Profile;

use super::workload::Kind;
use super::{Report, Setup, chart_files, etcd, redis_benchmark};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, output_of};
use crate::redis_client::protocol::{self, Owners};
use crate::redis_client::{Connection, write_all};
use crate::rounds::Rounds;
use crate::table::number;
use curves::Curves;
use load::Sampling;
use production::Production;
use queues::Queue;
use transfers::{Bank, CONNECTIONS};

const VALUE_BYTES: u32 = 256;
/// The requests in one run of redis-benchmark.
const REQUESTS: u32 = 40_000;
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Case {
    /// Transfers between two random keys, against the same within a hash tag
    Transfers,
    /// MGET of ten keys, against splitting it
    Mget,
    /// MGET with a popular key that is written once a second, against no writes
    PopularKey,
    /// Jobs a second, against a colocated database
    Bullmq,
    /// Jobs a second in two queues, against a colocated database
    Sidekiq,
    /// Jobs a second, against a colocated database
    Rq,
    /// A shared queue and counter through 3 routers of 8 threads and 8 of 2, against one thread
    Contention,
    /// Throughput through 1 to 8 routers
    Routers,
    /// Throughput of 1 to 8 shards with equal CPU quotas; requires root
    Shards,
    /// Without delays: transfers against etcd
    Etcd,
    /// Without delays: a script over 50,000 undeclared keys, against one over 5,000
    Undeclared,
    /// Without delays: GET, SET and a script within one slot, against --before
    FastPath,
}

#[derive(Debug, Args)]
pub(crate) struct CrossShardBenchmark {
    /// What to measure; accepts a list [default: everything]
    #[arg(long, value_delimiter = ',')]
    cases: Vec<Case>,
    /// An earlier ringkv binary; without one, fast-path is left out
    #[arg(long, value_name = "FILE", required_if_eq("cases", "fast-path"))]
    before: Option<PathBuf>,
    /// How often each side is measured
    #[arg(long, value_name = "N", default_value = "5")]
    rounds: NonZeroU32,
    /// Multiply the delays of the production profile, so that the CPUs are not the limit
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u32).range(1..=40))]
    stretch: u32,
    /// How long a side is sampled in each round of the production profile
    #[arg(long, value_name = "S", default_value = "2")]
    seconds: NonZeroU32,
    /// The number of shards in the production profile
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = value_parser!(u16).range(3..))]
    shards: u16,
    /// The share of a core that each shard gets in the case `shards`
    #[arg(long, value_name = "N", default_value_t = quotas::DEFAULT_CPU_PERCENT)]
    #[arg(value_parser = value_parser!(u64).range(1..))]
    cpu_percent: u64,
    /// Directory for figures/by-{routers,shards}.{csv,svg}, relative to the repository root
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// A side to compare with: its name, the goal for the ratio, and what is measured.
type Other<T> = (&'static str, f64, T);

impl CrossShardBenchmark {
    fn cases(&self) -> &[Case] {
        if self.cases.is_empty() { Case::value_variants() } else { &self.cases }
    }

    /// The programs that the selected cases need, each with its Debian package.
    pub(crate) fn programs(&self) -> Vec<(&'static str, &'static str)> {
        let programs = self.cases().iter().filter_map(|case| match case {
            Case::FastPath => Some(("redis-benchmark", "redis-tools")),
            Case::Etcd => Some(("etcd", "etcd-server")),
            Case::Undeclared => None,
            _ => Some(("strace", "strace")),
        });
        programs.chain([("setpriv", "util-linux")]).collect()
    }

    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) {
        let mut shared = None;
        for case in self.cases() {
            let started = Instant::now();
            match self.measure(*case, setup, &mut shared) {
                Ok(figures) => report.figures.extend(figures),
                Err(error) => report.failures.push(format!("{case:?}: {error:#}")),
            }
            println!("{case:?} took {} s", started.elapsed().as_secs());
        }
    }

    /// Consecutive cases in the production profile use the `shared` cluster. Any other case stops
    /// it, because even an idle cluster takes CPU time.
    fn measure(
        &self,
        case: Case,
        setup: &Setup<'_>,
        shared: &mut Option<Production>,
    ) -> anyhow::Result<Vec<Figure>> {
        let profile = Profile::PRODUCTION.stretched(self.stretch);
        let window = Duration::from_secs(self.seconds.get().into());
        let sampling = Sampling { rounds: self.rounds, window };
        if matches!(case, Case::Shards | Case::Etcd | Case::Undeclared | Case::FastPath) {
            *shared = None;
        } else if shared.is_none() {
            *shared = Some(Production::start(setup, profile, self.shards, sampling)?);
        }
        let production = shared.as_ref().context("the case has no cluster");
        let directory = tempfile::tempdir_in(setup.directory)?;
        let setup = &Setup { directory: directory.path(), ..*setup };
        match case {
            Case::Transfers => production?.transfers(),
            Case::Mget => production?.mget(),
            Case::PopularKey => production?.popular_key(),
            Case::Bullmq => production?.jobs(Queue::Bullmq),
            Case::Sidekiq => production?.jobs(Queue::Sidekiq),
            Case::Rq => production?.jobs(Queue::Rq),
            Case::Contention => production?.contention(),
            Case::Routers => self.chart(&production?.by_routers()?).map(|()| Vec::new()),
            Case::Shards => {
                let (curves, figures) =
                    quotas::by_shards(setup, profile, self.cpu_percent, sampling)?;
                self.chart(&curves).map(|()| figures)
            }
            Case::Etcd => self.etcd(setup),
            Case::Undeclared => self.undeclared(setup),
            Case::FastPath => match &self.before {
                Some(before) => self.fast_path(setup, before),
                None => Ok(Vec::new()),
            },
        }
    }

    fn chart(&self, curves: &Curves) -> anyhow::Result<()> {
        println!("\n{}", curves.table());
        let Some(out) = &self.out else { return Ok(()) };
        chart_files::write_chart(&root().join(out).join(curves.chart()), &curves.csv())
    }

    fn fast_path(&self, setup: &Setup<'_>, before: &Path) -> anyhow::Result<Vec<Figure>> {
        let current = start_with_keys(setup, "current")?;
        let before = start_with_keys(&Setup { program: before, ..*setup }, "before")?;
        let (script, arguments) = Kind::Bucket.script().unwrap_or_default();
        load_script(before.port, script)?;
        let evalsha = format!("EVALSHA {} 1 {arguments}", load_script(current.port, script)?);
        let mut figures = Vec::new();
        for (label, request) in [("GET", "-t get"), ("SET", "-t set"), ("script", &evalsha)] {
            let others = [("before", 0.97, before.port)];
            let measure = |port| requests_per_second(port, setup.keys, request);
            figures.extend(self.compare(label, current.port, &others, measure)?);
        }
        Ok(figures)
    }

    fn etcd(&self, setup: &Setup<'_>) -> anyhow::Result<Vec<Figure>> {
        let cluster = start(setup, "ringkv")?;
        let members = etcd::members(setup.directory)?;
        let leader = etcd::leader(&Vec::from_iter(members.iter().map(|member| member.port)))?;
        let others = [("etcd", 1.2, Bank::Etcd(leader))];
        let measure = |bank: Bank| bank.transfers_per_second(setup.keys);
        self.compare("transfers", Bank::Ringkv(cluster.port), &others, measure)
    }

    fn undeclared(&self, setup: &Setup<'_>) -> anyhow::Result<Vec<Figure>> {
        const N_KEYS: u32 = 50_000;
        let cluster = start(setup, "ringkv")?;
        undeclared::fill(cluster.port, N_KEYS)?;
        // Ten times the keys may take twelve times as long.
        let others = [("a tenth of the keys", 10.0 / 12.0, N_KEYS / 10)];
        let mut figures = Vec::new();
        for (name, head) in undeclared::LOOPS {
            let measure = |n_keys| undeclared::keys_per_second(cluster.port, head, n_keys);
            figures.extend(self.compare(name, N_KEYS, &others, measure)?);
        }
        Ok(figures)
    }

    /// Measures the rates of all sides in alternating rounds, and prints their ratios.
    fn compare<T: Copy>(
        &self,
        label: &str,
        ours: T,
        others: &[Other<T>],
        measure: impl Fn(T) -> anyhow::Result<f64>,
    ) -> anyhow::Result<Vec<Figure>> {
        let sides = Vec::from_iter([ours].into_iter().chain(others.iter().map(|other| other.2)));
        let rounds = Rounds::measure(self.rounds, &sides, |side| measure(*side))?;
        let rate = |side| number(rounds.median(side, |rate| *rate));
        let figures = (1..).zip(others).map(|(side, (name, goal, _))| {
            let label = format!("{label} against {name}");
            let ratio = rounds.ratio(side, |rate| *rate);
            println!("{label}: {} and {} a second, ratio {ratio}", rate(0), rate(side));
            Figure::new(label, ratio.median, Goal::AtLeast(*goal))
        });
        Ok(figures.collect())
    }
}

fn start(setup: &Setup<'_>, name: &str) -> anyhow::Result<LocalCluster> {
    let flags = "--apart --durability always --replication-factor 3";
    LocalCluster::start(setup.program, setup.directory, name, 3, flags)
}

fn start_with_keys(setup: &Setup<'_>, name: &str) -> anyhow::Result<LocalCluster> {
    let cluster = start(setup, name)?;
    write_all(&Owners::of(&[cluster.port]), setup.keys, VALUE_BYTES)?;
    Ok(cluster)
}

/// Returns the script's SHA-1.
fn load_script(port: u16, script: &str) -> anyhow::Result<String> {
    let mut connection = Connection::open(port)?;
    connection.send(&protocol::command(&[b"SCRIPT", b"LOAD", script.as_bytes()]))?;
    let name = connection.reply()?.map_err(anyhow::Error::msg)?;
    Ok(String::from_utf8(name.unwrap_or_default())?)
}

fn requests_per_second(port: u16, keys: u64, request: &str) -> anyhow::Result<f64> {
    let arguments = format!(
        "-h 127.0.0.1 -p {port} --csv -c {CONNECTIONS} -d {VALUE_BYTES} -r {keys} -n {REQUESTS} \
         {request}"
    );
    let output = output_of(command("redis-benchmark", RUN_TIMEOUT).args(arguments.split(' ')))?;
    Ok(redis_benchmark::parse(&output)?.per_second)
}
