//! Shell. `cargo xtask bench cost`: measures memory use when idle, with many connections, and with
//! far more data than cache, as well as startup time with and without data.

use std::num::{NonZeroU32, NonZeroU64};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use rustix::process::Signal;
use stages::release;
use testkit::try_until;

use crate::GlobalOptions;
use crate::goals::{Figure, Goal, table};
use crate::local_cluster::LocalCluster;
use crate::processes::{data_directory, memory_of, signal};
use crate::redis_client::protocol::{KEY_BYTES, Owners};
use crate::redis_client::{Connection, read, write_all};
use crate::rounds::Spread;

/// The number of keys that are loaded into one shard, unless `--keys` is given.
const DEFAULT_KEYS: u64 = 5_000_000;
const VALUE_BYTES: u32 = 100;
const STARTS: usize = 3;
/// Idle time before memory is sampled.
const SETTLE_TIME: Duration = Duration::from_secs(3);
/// Timeout for a killed shard to serve again.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// Flags that give the router and each shard its own process, so that each can be measured.
const APART: &str = "--apart --durability everysec";

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of idle connections to one router; the default is the router's limit
    #[arg(long, value_name = "N", default_value = "10000")]
    connections: NonZeroU32,
}

/// Runs the measurements and prints a table.
///
/// # Errors
/// Fails if setup or a measurement fails. A missed goal is not an error.
pub(crate) fn run(options: &Options, global: &GlobalOptions) -> anyhow::Result<()> {
    let program = release::given_or_built(global.program.as_deref())?;
    let directory = data_directory("cost")?;
    let mut figures = vec![start(&program, directory.path())?];
    figures.extend(idle(&program, directory.path(), options.connections.get())?);
    let keys = global.keys.map_or(DEFAULT_KEYS, NonZeroU64::get);
    figures.extend(data(&program, directory.path(), keys)?);
    println!("\n{}", table(&figures));
    Ok(())
}

/// Measures the time from launching a new cluster to its first reply.
fn start(program: &Path, directory: &Path) -> anyhow::Result<Figure> {
    let mut seconds = Vec::new();
    for n in 0..STARTS {
        let started = Instant::now();
        let cluster = LocalCluster::start(program, directory, &format!("start-{n}"), 5, "")?;
        Connection::open(cluster.port)?.run("SET first answer")?;
        seconds.push(started.elapsed().as_secs_f64());
    }
    let label = "startup of 5 shards and a router, until the first SET, s";
    Ok(Figure::new(label, Spread::of(seconds).median, Goal::AtMost(2.0)))
}

/// Measures the memory of an empty shard, a router, and an idle connection.
fn idle(program: &Path, directory: &Path, connections: u32) -> anyhow::Result<[Figure; 3]> {
    let cluster = LocalCluster::start(program, directory, "idle", 5, APART)?;
    sleep(SETTLE_TIME);
    let mut shard = 0_f64;
    for pid in cluster.shards() {
        shard = shard.max(memory_of(pid)?.resident_mib);
    }
    let router = only(&cluster.routers())?;
    let empty = memory_of(router)?.resident_mib;
    let mut open = Vec::new();
    for n in 0..connections {
        let mut connection = Connection::open(cluster.port)?;
        connection.run("PING").with_context(|| format!("connection {n}"))?;
        open.push(connection);
    }
    sleep(SETTLE_TIME);
    let each = (memory_of(router)?.resident_mib - empty) * 1_024.0 / f64::from(connections);
    for (n, connection) in open.iter_mut().enumerate() {
        connection.run("PING").with_context(|| format!("connection {n}, after idling"))?;
    }
    let connection = format!("memory per router connection, with {connections} idle, KiB");
    Ok([
        Figure::new("empty shard, MiB", shard, Goal::AtMost(32.0)),
        Figure::new("idle router, MiB", empty, Goal::AtMost(24.0)),
        Figure::new(connection, each, Goal::AtMost(64.0)),
    ])
}

/// Measures the memory and restart time of one shard with far more data than cache.
fn data(program: &Path, directory: &Path, keys: u64) -> anyhow::Result<[Figure; 4]> {
    let start = || LocalCluster::start(program, directory, "data", 1, APART);
    let cluster = start()?;
    let owners = Owners::of(&[cluster.port]);
    write_all(&owners, keys, VALUE_BYTES)?;
    sleep(SETTLE_TIME);
    let shard = only(&cluster.shards())?;
    let written = memory_of(shard)?.peak_mib;
    let started = Instant::now();
    signal(shard, Signal::KILL)?;
    wait_for_data(cluster.port, keys)?;
    let after_kill = started.elapsed().as_secs_f64();
    // Keys are stored in hash order, so reading every tenth key touches nearly every block on disk.
    read(&owners, &(0..keys).step_by(10), VALUE_BYTES)?;
    let after_restart = memory_of(only(&cluster.shards())?)?.peak_mib;
    drop(cluster);
    let started = Instant::now();
    let cluster = start()?;
    wait_for_data(cluster.port, keys)?;
    let clean_start = started.elapsed().as_secs_f64();
    let mib = (keys * (KEY_BYTES + u64::from(VALUE_BYTES))) >> 20;
    let (goal, of) = (Goal::AtMost(10.0), format!("{keys} keys ({mib} MiB)"));
    Ok([
        Figure::new(
            format!("peak shard memory while writing {of}, MiB"),
            written,
            Goal::Informational,
        ),
        Figure::new(
            "peak after a restart and scattered reads, MiB",
            after_restart,
            Goal::Informational,
        ),
        Figure::new(format!("recovery of a killed shard with {of}, s"), after_kill, goal),
        Figure::new(format!("startup of a cluster with {of}, s"), clean_start, goal),
    ])
}

/// Polls until the last key can be read.
fn wait_for_data(port: u16, keys: u64) -> anyhow::Result<()> {
    let last = std::iter::once(keys - 1);
    try_until("the last key is readable", RECOVERY_TIMEOUT, || {
        Ok(read(&Owners::of(&[port]), &last, VALUE_BYTES).is_ok())
    })
}

fn only(pids: &[u32]) -> anyhow::Result<u32> {
    let [pid] = pids else { bail!("expected one process, found {}", pids.len()) };
    Ok(*pid)
}
