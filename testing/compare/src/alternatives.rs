//! Shell. `cargo xtask peers`: benchmarks ringkv against similar systems in one run, and lists the
//! performance goals that it misses.

mod cell;
mod copies;
mod disk;
mod etcd;
mod measuring;
pub(crate) mod moving;
mod path;
mod programs;
mod redis_benchmark;
mod results;
mod ring_of_redis;
mod router;
mod safe_sets;
mod transactions;

use std::num::{NonZeroU32, NonZeroU64};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use clap::{Parser, Subcommand};
use stages::{packages, release};

use crate::goals::missed;
use crate::local_cluster::LocalCluster;
use crate::processes::{command, data_directory, output_of};
use cell::Durability;
use copies::cost::Cost;
use moving::results::Moves;
use results::Row;

/// Required programs, each with the Debian package that provides it.
const PROGRAMS: [(&str, &str); 5] = [
    ("nutcracker", "nutcracker"),
    ("redis-server", "redis-server"),
    ("redis-benchmark", "redis-tools"),
    ("redis-cli", "redis-tools"),
    ("setpriv", "util-linux"),
];
/// Shell script that prints the hardware, system load and versions. `$0` is the ringkv binary.
const CONDITIONS: &str = "nproc; grep -m 1 'model name' /proc/cpuinfo; cat /proc/loadavg; \
    redis-server --version; nutcracker --version 2>&1 | head -n 1; \"$0\" --version";
const TOLD_WITHIN: Duration = Duration::from_secs(10);

/// Benchmark ringkv against similar systems on this machine.
///
/// Absolute numbers vary between machines, so compare the ratios. All systems stay up and are
/// measured in turn. Missed goals are listed at the end, but do not fail the command.
///
/// Requires the Debian packages nutcracker, redis-server, redis-tools and util-linux; `copies` also
/// requires etcd-server.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask peers", no_binary_name = true)]
struct Options {
    #[command(subcommand)]
    comparison: Comparison,
    /// Number of keys to preload and access [default: 1000000; for copies 100000]
    #[arg(long, value_name = "N", global = true)]
    keys: Option<NonZeroU64>,
    /// Throttle the disk to N writes per second for all processes, like a cloud volume; requires
    /// root and cgroup v1
    #[arg(long, value_name = "N", global = true)]
    disk_writes: Option<NonZeroU32>,
    /// The ringkv binary [default: make a release build]
    #[arg(long, value_name = "FILE", global = true)]
    program: Option<PathBuf>,
    /// Do not install system packages
    #[arg(long, global = true)]
    no_install: bool,
}

#[derive(Debug, Subcommand)]
enum Comparison {
    /// End to end: ringkv with 5 shards, nutcracker with 5 redis-servers, and a single redis-server
    /// without a proxy; a full run takes about 45 minutes
    Path(path::WholePath),
    /// Proxy only: ringkv's router and nutcracker in front of the same in-memory redis-servers, and
    /// one of those servers without a proxy
    Router(router::RouterAlone),
    /// Replication: ringkv with --copies 3, unreplicated ringkv, a three-member etcd, and Redis
    /// with two replicas per master; takes about three minutes
    Copies(copies::ThreeCopies),
    /// Rebalancing from 3 shards to 4: `ringkv scale 4` against `redis-cli --cluster reshard`
    Moving(moving::Moving),
}

/// Settings shared by all comparisons.
#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    /// The ringkv binary.
    program: &'a Path,
    /// Parent of all data directories.
    directory: &'a Path,
    keys: u64,
}

impl Setup<'_> {
    fn cluster(
        &self,
        servers: usize,
        durability: Durability,
        apart: bool,
    ) -> anyhow::Result<LocalCluster> {
        let more =
            format!("--durability {}{}", durability.name(), if apart { " --apart" } else { "" });
        let cluster = LocalCluster::start(self.program, self.directory, "ringkv", servers, &more)?;
        let expected = if apart { (1, servers) } else { (0, 0) };
        let found = (cluster.routers().len(), cluster.servers().len());
        ensure!(found == expected, "ringkv local runs {found:?} processes, not {expected:?}");
        Ok(cluster)
    }
}

/// The results collected so far.
#[derive(Default)]
pub(crate) struct Findings {
    rows: Vec<Row>,
    moves: Vec<Moves>,
    costs: Vec<Cost>,
    /// Errors of the measurements that failed.
    failures: Vec<String>,
}

/// Runs the comparison selected by the arguments and prints its result tables.
///
/// # Errors
/// Fails if setup or any measurement fails. A missed goal is not an error.
pub fn run(words: &[String]) -> anyhow::Result<()> {
    let options = Options::parse_from(words);
    packages::provide(&PROGRAMS, !options.no_install)?;
    if matches!(&options.comparison, Comparison::Copies(copies) if copies.has_etcd()) {
        packages::provide(&[("etcd", "etcd-server")], !options.no_install)?;
    }
    let program = release::given_or_built(options.program.as_deref())?;
    let directory = data_directory("peers")?;
    let slowed = options.disk_writes.map(|writes| disk::Slowed::to(writes, directory.path()));
    let _slowed = slowed.transpose()?;
    let conditions = output_of(command("sh", TOLD_WITHIN).args(["-c", CONDITIONS]).arg(&program))?;
    println!("{conditions}cargo xtask peers {}", words.join(" "));
    let keys = match (options.keys, &options.comparison) {
        (Some(keys), _) => keys.get(),
        (None, Comparison::Copies(_)) => 100_000,
        (None, _) => 1_000_000,
    };
    let setup = Setup { program: &program, directory: directory.path(), keys };
    let mut findings = Findings::default();
    let result = match &options.comparison {
        Comparison::Path(path) => path.run(&setup, &mut findings),
        Comparison::Router(router) => router.run(&setup, &mut findings),
        Comparison::Copies(copies) => copies.run(&setup, &mut findings),
        Comparison::Moving(moving) => moving.run(&setup, &mut findings),
    };
    findings.print();
    result?;
    let failures = findings.failures.join("\n");
    ensure!(failures.is_empty(), "failed measurements:\n{failures}");
    Ok(())
}

impl Findings {
    fn print(&self) {
        let Self { rows, moves, costs, .. } = self;
        if !rows.is_empty() {
            println!("\n{}", results::table(rows));
            println!("CPU cores used by the idle sides: {}", results::idle_share(rows));
        }
        if !costs.is_empty() {
            println!("\n{}", copies::cost::table(costs));
        }
        if !moves.is_empty() {
            println!("\n{}", moving::results::table(moves));
        }
        for row in rows.iter().flat_map(Row::held_back) {
            println!("the client was CPU-bound and may have been the bottleneck: {row}");
        }
        let rows = rows.iter().flat_map(Row::goals);
        let goals: Vec<_> = rows.chain(moves.iter().flat_map(Moves::goals)).collect();
        let missed = missed(&goals);
        println!("{} of {} goals missed", missed.len(), goals.len());
        missed.iter().for_each(|goal| println!("  {goal}"));
    }
}
