//! Shell. Benchmarks ringkv against similar systems in one run, and lists the performance goals
//! that it misses.

mod archive;
mod backup;
mod cached;
pub(crate) mod chart_files;
mod collections;
mod cross_shard;
mod dataset;
mod disk;
mod encryption;
pub(crate) mod etcd;
mod eviction;
mod features;
pub(crate) mod headline;
mod json;
mod large;
mod larger_than_memory;
mod measurement;
mod order;
mod path;
mod programs;
mod rebalance;
mod recovery;
mod redis_benchmark;
mod replicated_writes;
mod replication;
mod results;
mod transactions;
pub(crate) mod wide;
mod workload;

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use clap::Subcommand;
use stages::{conda, packages, release};

use crate::GlobalOptions;
use crate::goals::{self, Figure, missed};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, data_directory, output_of};
use rebalance::results::Moves;
use replication::cost::Cost;
use results::Row;
use workload::Durability;

/// Required programs, each with the Debian package that provides it.
const PROGRAMS: [(&str, &str); 5] = [
    ("nutcracker", "nutcracker"),
    ("redis-server", "redis-server"),
    ("redis-benchmark", "redis-tools"),
    ("redis-cli", "redis-tools"),
    ("setpriv", "util-linux"),
];
/// Shell script that prints the hardware, system load and versions. `$0` is the ringkv binary.
const ENVIRONMENT_SCRIPT: &str = "nproc; grep -m 1 'model name' /proc/cpuinfo; cat /proc/loadavg; \
    redis-server --version; nutcracker --version 2>&1 | head -n 1; \"$0\" --version";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Subcommand)]
pub(crate) enum Comparison {
    /// The default: the CPU time of every command, of HTTP, and of imports and backups, against
    /// Valkey and Kvrocks, with the worst ratio first; takes about five minutes
    Wide(wide::WideBenchmark),
    /// End to end: ringkv with 5 shards, nutcracker with 5 redis-servers, and a single redis-server
    /// without a proxy; a full run takes about 45 minutes
    Path(path::EndToEndBenchmark),
    /// Replication: ringkv with three replicas, unreplicated ringkv, a three-member etcd, and Redis
    /// with two replicas per master; takes about three minutes
    Copies(replication::ReplicationBenchmark),
    /// Transactions across shards and job queues in the production profile, and throughput
    /// by the number of routers and shards; takes about 20 minutes
    Transactions(cross_shard::CrossShardBenchmark),
    /// The strict order of pipelines against per-key: rates in the production profile, and CPU time
    /// in the shape that Kubernetes runs; takes about six minutes
    Order(order::OrderBenchmark),
    /// Rebalancing from 3 shards to 4: `ringkv scale 4` against `redis-cli --cluster reshard`
    Moving(rebalance::RebalanceBenchmark),
    /// Backups of 5 shards: `ringkv backup` against Redis' BGSAVE, `ringkv restore` against
    /// `redis-cli --pipe`, and what a backup costs the clients
    Backup(backup::BackupBenchmark),
    /// Continuous backup in the production profile: its cost to the clients, the age of the newest
    /// restore point, and the speed of replay
    Archive(archive::ArchiveBenchmark),
    /// Restores from an archive in slow object storage: one key against everything, and this
    /// release against an earlier one; requires root
    Recovery(recovery::RecoveryBenchmark),
    /// The cost of TLS: the share of plaintext throughput that ringkv with 3 shards keeps, against
    /// the share that a single Valkey server keeps
    Tls(encryption::TlsBenchmark),
    /// Lists, sets, sorted sets and hashes of 100 and of --keys elements: one shard of ringkv
    /// against Kvrocks, how soon each wakes a blocked client, and how long huge commands stall it
    Collections(collections::CollectionsBenchmark),
    /// JSON documents of 2 KB: the CPU time of one shard of ringkv against that of Kvrocks, and
    /// ringkv's peak memory for the largest document
    Json(json::JsonBenchmark),
    /// Data that fits in memory: one shard of ringkv against Kvrocks and Valkey, and the disk space
    /// that JSON takes
    Cached(cached::CachedBenchmark),
    /// Data that is larger than memory: one shard of ringkv against Kvrocks, each under a memory
    /// limit; requires root
    Disk(larger_than_memory::DiskBenchmark),
    /// The life of a large shard on a cloud disk: what each phase costs in disk requests, bytes,
    /// CPU time and latency, at several sizes and beside Kvrocks; requires root and cgroup v1
    Large(large::LargeBenchmark),
    /// A rolling restart of large shards, or the space that one more shard frees. Needs root
    LargeCluster(large::LargeClusterBenchmark),
    /// What --keys items of each kind of data take in disk space, memory and disk requests, or in
    /// traffic between replicas; requires root and cgroup v1
    Footprint(large::FootprintBenchmark),
    /// The bytes that each kind of data takes in the tables, and that an update writes: one shard
    /// of ringkv against Kvrocks, with up to --keys items; requires root
    Bytes(large::BytesBenchmark),
    /// Reads and writes of --keys sessions in compressed tables: one shard of ringkv against
    /// Kvrocks, each under a memory limit; requires root
    Compressed(large::CompressedBenchmark),
    /// The hit rate of a cache on a Zipf load: one shard of ringkv against Valkey, with equally
    /// many keys
    Eviction(eviction::EvictionBenchmark),
    /// The cost of eviction, keyspace notifications, client tracking and MONITOR to GET and SET
    Features(features::FeaturesBenchmark),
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
        shards: usize,
        durability: Durability,
        apart: bool,
    ) -> anyhow::Result<LocalCluster> {
        let extra_flags =
            format!("--durability {}{}", durability.name(), if apart { " --apart" } else { "" });
        let cluster =
            LocalCluster::start(self.program, self.directory, "ringkv", shards, &extra_flags)?;
        let expected = if apart { (1, shards) } else { (0, 0) };
        let found = (cluster.routers().len(), cluster.shards().len());
        ensure!(found == expected, "ringkv local runs {found:?} processes, not {expected:?}");
        Ok(cluster)
    }

    /// Starts a cluster of separate processes, with `copies` replicas of each shard.
    fn replicated_cluster(
        &self,
        name: &str,
        shards: usize,
        durability: Durability,
        copies: u32,
    ) -> anyhow::Result<LocalCluster> {
        let flags =
            format!("--apart --durability {} --replication-factor {copies}", durability.name());
        LocalCluster::start(self.program, self.directory, name, shards, &flags)
    }
}

/// The results collected so far.
#[derive(Default)]
pub(crate) struct Report {
    rows: Vec<Row>,
    moves: Vec<Moves>,
    costs: Vec<Cost>,
    figures: Vec<Figure>,
    /// Figures that a comparison has printed in a table of its own.
    unlisted_goals: Vec<Figure>,
    /// Errors of the measurements that failed.
    failures: Vec<String>,
}

fn install_programs(comparison: &Comparison, options: &GlobalOptions) -> anyhow::Result<()> {
    let required = match comparison {
        Comparison::Transactions(transactions) => transactions.programs(),
        Comparison::Wide(_) => wide::PROGRAMS.to_vec(),
        Comparison::Order(_) => order::PROGRAMS.to_vec(),
        Comparison::Archive(_) => archive::PROGRAMS.to_vec(),
        Comparison::Large(_)
        | Comparison::LargeCluster(_)
        | Comparison::Footprint(_)
        | Comparison::Bytes(_)
        | Comparison::Compressed(_) => large::PROGRAMS.to_vec(),
        _ => PROGRAMS.to_vec(),
    };
    packages::ensure_installed(&required, options.install)?;
    let needs_kvrocks = match comparison {
        Comparison::Wide(_)
        | Comparison::Collections(_)
        | Comparison::Json(_)
        | Comparison::Cached(_)
        | Comparison::Disk(_)
        | Comparison::Bytes(_)
        | Comparison::Compressed(_) => true,
        Comparison::Large(large) => !large.alone,
        _ => false,
    };
    if needs_kvrocks {
        programs::kvrocks_environment().install(options.install)?;
    }
    if matches!(comparison, Comparison::Copies(copies) if copies.has_etcd()) {
        packages::ensure_installed(&[("etcd", "etcd-server")], options.install)?;
    }
    if matches!(
        comparison,
        Comparison::Wide(_)
            | Comparison::Tls(_)
            | Comparison::Cached(_)
            | Comparison::Eviction(_)
            | Comparison::Recovery(_)
    ) || matches!(comparison, Comparison::Order(order) if order.needs_valkey())
    {
        conda::test_servers().install(options.install)?;
    }
    Ok(())
}

/// Runs a comparison and prints its result tables.
///
/// # Errors
/// Fails if setup or any measurement fails. A missed goal is not an error.
pub(crate) fn run(comparison: &Comparison, options: &GlobalOptions) -> anyhow::Result<()> {
    install_programs(comparison, options)?;
    let program = release::given_or_built(options.program.as_deref())?;
    let directory = data_directory("compare")?;
    let throttle =
        options.disk_writes.map(|writes| disk::DiskThrottle::new(writes, directory.path()));
    let _throttle = throttle.transpose()?;
    let conditions =
        output_of(command("sh", COMMAND_TIMEOUT).args(["-c", ENVIRONMENT_SCRIPT]).arg(&program))?;
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    println!("{conditions}cargo xtask bench {}", args.join(OsStr::new(" ")).display());
    let keys = match (options.keys, comparison) {
        (Some(keys), _) => keys.get(),
        (
            None,
            Comparison::Copies(_)
            | Comparison::Transactions(_)
            | Comparison::Order(_)
            | Comparison::Archive(_)
            | Comparison::Tls(_)
            | Comparison::Features(_),
        ) => 100_000,
        (None, Comparison::Backup(backup)) => backup.keys(),
        (None, Comparison::Cached(_)) => 1_500_000,
        (None, Comparison::Json(_)) => 50_000,
        (None, _) => 1_000_000,
    };
    let setup = Setup { program: &program, directory: directory.path(), keys };
    let mut report = Report::default();
    let result = match comparison {
        Comparison::Wide(wide) => wide.run(&setup, &mut report),
        Comparison::Path(path) => path.run(&setup, &mut report),
        Comparison::Copies(copies) => copies.run(&setup, &mut report),
        Comparison::Transactions(transactions) => {
            transactions.run(&setup, &mut report);
            Ok(())
        }
        Comparison::Order(order) => order.run(&setup, &mut report),
        Comparison::Moving(moving) => moving.run(&setup, &mut report),
        Comparison::Backup(_) => backup::run(&setup, &mut report),
        Comparison::Archive(archive) => archive.run(&setup, &mut report),
        Comparison::Recovery(recovery) => recovery.run(&setup, &mut report),
        Comparison::Tls(tls) => tls.run(&setup, &mut report),
        Comparison::Collections(collections) => collections.run(&setup, &mut report),
        Comparison::Json(json) => json.run(&setup, &mut report),
        Comparison::Cached(cached) => cached.run(&setup, &mut report),
        Comparison::Eviction(eviction) => eviction.run(&setup, &mut report),
        Comparison::Features(features) => features.run(&setup, &mut report),
        Comparison::Large(large) => large.run(&setup, &mut report),
        Comparison::LargeCluster(large) => large.run(&setup, &mut report),
        Comparison::Footprint(footprint) => footprint.run(&setup, &mut report),
        Comparison::Bytes(bytes) => bytes.run(&setup, &mut report),
        Comparison::Compressed(compressed) => compressed.run(&setup, &mut report),
        Comparison::Disk(disk) => disk.run(&setup, options.install, &mut report),
    };
    report.print();
    result?;
    let failures = report.failures.join("\n");
    ensure!(failures.is_empty(), "failed measurements:\n{failures}");
    Ok(())
}

impl Report {
    fn print(&self) {
        let Self { rows, moves, costs, figures, unlisted_goals, .. } = self;
        if !rows.is_empty() {
            println!("\n{}", results::table(rows));
            println!("CPU cores used by the idle sides: {}", results::idle_share(rows));
        }
        if !costs.is_empty() {
            println!("\n{}", replication::cost::table(costs));
        }
        if !moves.is_empty() {
            println!("\n{}", rebalance::results::table(moves));
        }
        if !figures.is_empty() {
            println!("\n{}", goals::table(figures));
        }
        for row in rows.iter().flat_map(Row::client_bound_sides) {
            println!("the client was CPU-bound and may have been the bottleneck: {row}");
        }
        let rows = rows.iter().flat_map(Row::goals);
        let mut goals: Vec<_> = rows.chain(moves.iter().flat_map(Moves::goals)).collect();
        goals.extend(figures.iter().chain(unlisted_goals).filter(|it| it.has_goal()).cloned());
        let missed = missed(&goals);
        println!("{} of {} goals missed", missed.len(), goals.len());
        missed.iter().for_each(|goal| println!("  {goal}"));
    }
}
