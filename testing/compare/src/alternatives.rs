//! Shell. `cargo xtask peers`: ringkv beside programs that do the like, in one run, with what it
//! misses of its goals.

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

/// Programs, and the packages of Debian that have them.
const PROGRAMS: [(&str, &str); 5] = [
    ("nutcracker", "nutcracker"),
    ("redis-server", "redis-server"),
    ("redis-benchmark", "redis-tools"),
    ("redis-cli", "redis-tools"),
    ("setpriv", "util-linux"),
];
/// Prints under what conditions the figures come about; the argument is ringkv.
const CONDITIONS: &str = "nproc; grep -m 1 'model name' /proc/cpuinfo; cat /proc/loadavg; \
    redis-server --version; nutcracker --version 2>&1 | head -n 1; \"$0\" --version";
const TOLD_WITHIN: Duration = Duration::from_secs(10);

/// ringkv beside programs that do the like, on this machine, in one run.
///
/// Absolute figures move from machine to machine: the ratios count. All sides are up all the time
/// and take turns. Goals that are missed are listed at the end; that is no failure.
///
/// It needs Debian's nutcracker, redis-server, redis-tools and util-linux; `copies` needs
/// etcd-server too.
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask peers", no_binary_name = true)]
struct Options {
    #[command(subcommand)]
    comparison: Comparison,
    /// Keys that are there, and are chosen from [default: 1000000; for copies 100000]
    #[arg(long, value_name = "N", global = true)]
    keys: Option<NonZeroU64>,
    /// The disk takes N writes a second from everybody, as a volume in a cloud does; needs root and
    /// cgroup v1
    #[arg(long, value_name = "N", global = true)]
    disk_writes: Option<NonZeroU32>,
    /// ringkv [default: built as it is shipped]
    #[arg(long, value_name = "FILE", global = true)]
    program: Option<PathBuf>,
    /// Install no system package
    #[arg(long, global = true)]
    no_install: bool,
}

#[derive(Debug, Subcommand)]
enum Comparison {
    /// The whole path: ringkv with 5 servers, nutcracker before 5 redis-servers, and one
    /// redis-server with nothing before it; all cells take three quarters of an hour
    Path(path::WholePath),
    /// What is in front alone: ringkv's router and nutcracker before the same redis-servers, which
    /// keep nothing on disk, and one of these with nothing before it
    Router(router::RouterAlone),
    /// Three copies: ringkv with --copies 3, ringkv with one copy, three etcds, and Redis with two
    /// replicas of each master; takes about three minutes
    Copies(copies::ThreeCopies),
    /// From 3 servers to 4: `ringkv scale 4`, and `redis-cli --cluster reshard` to an empty master
    Moving(moving::Moving),
}

/// What every comparison is given.
#[derive(Clone, Copy)]
pub(crate) struct Setup<'a> {
    /// ringkv.
    program: &'a Path,
    /// For all data.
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

/// What has been found so far.
#[derive(Default)]
pub(crate) struct Findings {
    rows: Vec<Row>,
    moves: Vec<Moves>,
    costs: Vec<Cost>,
    /// What could not be measured.
    failures: Vec<String>,
}

/// Compares, prints tables, and fails where something could not be measured.
///
/// # Errors
/// Something could not be measured.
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
    ensure!(failures.is_empty(), "could not be measured:\n{failures}");
    Ok(())
}

impl Findings {
    fn print(&self) {
        let Self { rows, moves, costs, .. } = self;
        if !rows.is_empty() {
            println!("\n{}", results::table(rows));
            println!("sides without load used of a processor: {}", results::idle_share(rows));
        }
        if !costs.is_empty() {
            println!("\n{}", copies::cost::table(costs));
        }
        if !moves.is_empty() {
            println!("\n{}", moving::results::table(moves));
        }
        for row in rows.iter().flat_map(Row::held_back) {
            println!("the client had no time left, so that it may be what was measured: {row}");
        }
        let rows = rows.iter().flat_map(Row::goals);
        let goals: Vec<_> = rows.chain(moves.iter().flat_map(Moves::goals)).collect();
        let missed = missed(&goals);
        println!("{} of {} goals are missed", missed.len(), goals.len());
        missed.iter().for_each(|goal| println!("  {goal}"));
    }
}
