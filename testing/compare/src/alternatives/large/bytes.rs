//! Shell. The bytes that each kind of data takes in the tables, and that an update writes: one
//! shard of ringkv against Kvrocks, each under a memory limit.

use std::path::Path;
use std::thread::sleep;
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum as _};
use testkit::cgroup::Cgroup;
use testkit::try_until;

use super::TIMEOUT;
use super::clients::send;
use super::footprint::MEMORY_MIB;
use super::kinds::Kind;
use super::server::Product;
use crate::alternatives::larger_than_memory::limits::wrap;
use crate::alternatives::programs::{Running, kvrocks, kvrocks_environment};
use crate::alternatives::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, output_of, written_bytes};
use crate::redis_client::Connection;

/// Snappy and the block size are those of Kvrocks' sample configuration, and the memtables and the
/// cache are as large as ringkv's. It compresses from level 1, because little data reaches level 2.
const KVROCKS_SETTINGS: &str = "--workers 1 --rocksdb.compression snappy \
    --rocksdb.block_size 16384 --rocksdb.block_cache_size 128 --rocksdb.write_buffer_size 16 \
    --rocksdb.target_file_size_base 16 --rocksdb.compression_start_level 1 \
    --rocksdb.max_bytes_for_level_base 134217728 --rocksdb.wal_ttl_seconds 0 \
    --rocksdb.wal_size_limit_mb 0";
/// ringkv first looks for garbage ten seconds after a start.
const TIME_TO_COLLECT: Duration = Duration::from_secs(12);
/// A server has stopped writing if it writes fewer bytes in this time.
const IDLE_TIME: Duration = Duration::from_secs(2);
const MAX_IDLE_BYTES: f64 = 256.0 * 1024.0;

#[derive(Debug, Args)]
pub(crate) struct BytesBenchmark {
    /// The kinds of data to measure [default: all]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    kinds: Vec<Kind>,
}

impl BytesBenchmark {
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        for kind in if self.kinds.is_empty() { Kind::value_variants() } else { &self.kinds } {
            let ours = measure(setup, Product::Ringkv, *kind)?;
            let theirs = measure(setup, Product::Kvrocks, *kind)?;
            let goals = match kind {
                Kind::Sessions => [Goal::AtMost(1.4), Goal::Informational],
                Kind::Counters => [Goal::AtMost(2.5), Goal::Informational],
                Kind::Hashes => [Goal::Informational, Goal::AtMost(2.0)],
                Kind::Leaderboard => [Goal::Informational, Goal::AtMost(4.0)],
                Kind::Stream | Kind::Queue => [Goal::Informational; 2],
            };
            let labels = ["bytes in the tables for an item", "bytes written for an update"];
            for (((label, goal), ours), theirs) in labels.iter().zip(goals).zip(ours).zip(theirs) {
                let label = format!("{kind:?}, {label}: {ours:.1} ÷ Kvrocks' {theirs:.1}");
                println!("{label}");
                report.figures.push(Figure::new(label, ours / theirs, goal));
            }
        }
        Ok(())
    }
}

/// The numbers of items and of updates, in percent of `--keys`.
const fn percentages(kind: Kind) -> [u64; 2] {
    match kind {
        Kind::Sessions => [30, 40],
        Kind::Counters => [100, 50],
        Kind::Hashes => [30, 30],
        Kind::Leaderboard => [40, 10],
        Kind::Stream => [40, 20],
        Kind::Queue => [20, 40],
    }
}

/// Returns the bytes in the tables for an item after loading, and the bytes written for a
/// pipelined update, including the flushes and compactions that the updates trigger.
fn measure(setup: &Setup<'_>, product: Product, kind: Kind) -> anyhow::Result<[f64; 2]> {
    let [n_items, n_updates] =
        percentages(kind).map(|percent| (setup.keys * percent).div_ceil(100));
    let directory = tempfile::tempdir_in(setup.directory)?;
    let directory = directory.path();
    let cgroup = Cgroup::create("bytes", MEMORY_MIB).context("a memory limit needs root")?;
    let start = || match product {
        Product::Ringkv => {
            let launcher = wrap(&cgroup, setup.program, directory)?;
            let flags = "--durability everysec --cache-bytes 128m";
            let cluster = LocalCluster::start(&launcher, directory, "ringkv", 1, flags)?;
            Ok(Running::Ringkv(Box::new(cluster)))
        }
        Product::Kvrocks => {
            let launcher = wrap(&cgroup, &kvrocks_environment().program("kvrocks"), directory)?;
            kvrocks(&launcher, directory, KVROCKS_SETTINGS).map(Running::Peer)
        }
    };
    let server = start()?;
    send(server.port(), 0..n_items, None, |number| kind.load(number))?;
    if product == Product::Kvrocks {
        let mut connection = Connection::open(server.port())?;
        connection.run("COMPACT")?;
        try_until("Kvrocks has compacted its tables", TIMEOUT, || {
            sleep(Duration::from_secs(1));
            Ok(connection.run("INFO rocksdb")?.contains("is_compacting:no"))
        })?;
    }
    // A start flushes the log.
    drop(server);
    let server = start()?;
    if product == Product::Ringkv {
        sleep(TIME_TO_COLLECT);
    }
    let before = written_when_idle(server.pid())?;
    let space = table_bytes(directory)?;
    send(server.port(), 0..n_updates, None, |number| kind.update(number, n_items))?;
    let written = written_when_idle(server.pid())? - before;
    Ok([space / n_items as f64, written / n_updates as f64])
}

fn written_when_idle(pid: u32) -> anyhow::Result<f64> {
    try_until("the server has stopped writing", TIMEOUT, || {
        let before = written_bytes(pid)?;
        sleep(IDLE_TIME);
        Ok(written_bytes(pid)? - before < MAX_IDLE_BYTES)
    })?;
    written_bytes(pid)
}

fn table_bytes(directory: &Path) -> anyhow::Result<f64> {
    let tables = r"-type f ( -path */tables/* -o -path */blobs/* -o -name *.sst ) -printf %s\n";
    let sizes = output_of(command("find", TIMEOUT).arg(directory).args(tables.split(' ')))?;
    sizes.lines().map(|size| Ok(size.parse::<f64>()?)).sum()
}
