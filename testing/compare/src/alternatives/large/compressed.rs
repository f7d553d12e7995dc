//! Shell. The speed of a session store whose tables are compressed: one shard of ringkv against
//! Kvrocks, each under a memory limit.

use std::num::NonZeroU32;
use std::ops::Range;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, anyhow};
use clap::Args;
use testkit::cgroup::Cgroup;

use super::clients::send_at_depth;
use super::kinds::Kind;
use crate::alternatives::larger_than_memory::KVROCKS_SETTINGS;
use crate::alternatives::larger_than_memory::limits::wrap;
use crate::alternatives::programs::{kvrocks, kvrocks_environment};
use crate::alternatives::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::wait_until_idle;
use crate::rounds::Rounds;

const MIN_RATIO: f64 = 1.2;
const CACHE_MIB: u64 = 32;
const N_CLIENTS: u64 = 16;
const N_READS: u64 = 100_000;
const DEPTHS: [u64; 2] = [1, 16];

#[derive(Debug, Args)]
pub(crate) struct CompressedBenchmark {
    /// The memory limit of each server, which includes its page cache
    #[arg(long, value_name = "MIB", default_value_t = 2_048)]
    memory_mib: u64,
    /// Number of times that the reads of each side are measured
    #[arg(long, value_name = "N", default_value = "3")]
    rounds: NonZeroU32,
}

impl CompressedBenchmark {
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let Setup { program, directory, keys: n_keys } = *setup;
        let limit = |name| Cgroup::create(name, self.memory_mib).context("a limit needs root");
        let ours = limit("ringkv")?;
        let theirs = limit("kvrocks")?;
        let flags = format!("--durability everysec --cache-bytes {CACHE_MIB}m");
        let ringkv =
            LocalCluster::start(&wrap(&ours, program, directory)?, directory, "ringkv", 1, &flags)?;
        let settings = format!(
            "{KVROCKS_SETTINGS} --rocksdb.block_cache_size {CACHE_MIB} --rocksdb.compression lz4 \
             --rocksdb.compression_start_level 0"
        );
        let peer = wrap(&theirs, &kvrocks_environment().program("kvrocks"), directory)?;
        let peer = kvrocks(&peer, directory, &settings)?;
        let sides = [(ringkv.port, ringkv.supervisor()), (peer.port, peer.process.id())];
        let mut compare = |name: &str, rounds: Rounds<f64>| {
            let [ours, theirs] = [0, 1].map(|side| rounds.median(side, |rate| *rate));
            let label = format!("{name} a second: {ours:.0} ÷ Kvrocks' {theirs:.0}");
            let ratio = rounds.ratio(1, |rate| *rate).median;
            report.figures.push(Figure::new(label, ratio, Goal::AtLeast(MIN_RATIO)));
        };
        let loads = Rounds::measure(NonZeroU32::MIN, &sides, |(port, pid)| {
            let rate = rate(*port, 0..n_keys, 16, |number| Kind::Sessions.load(number))?;
            wait_until_idle(&[*pid]).map(|()| rate)
        });
        compare("SETs at depth 16", loads?);
        let mut first = 0;
        for depth in DEPTHS {
            let reads = Rounds::measure(self.rounds, &sides, |(port, _)| {
                first += N_READS;
                rate(*port, first..first + N_READS, depth, |it| Kind::Sessions.read(it, n_keys))
            });
            compare(&format!("GETs at depth {depth}"), reads?);
        }
        Ok(())
    }
}

/// Spreads a command for each number over the clients. Returns the commands per second.
fn rate(
    port: u16,
    numbers: Range<u64>,
    depth: u64,
    encode: impl Fn(u64) -> Vec<u8> + Sync,
) -> anyhow::Result<f64> {
    let n_commands = numbers.end - numbers.start;
    let bound = |client| numbers.start + n_commands * client / N_CLIENTS;
    let started = Instant::now();
    thread::scope(|scope| {
        let clients = Vec::from_iter((0..N_CLIENTS).map(|client| {
            let own = bound(client)..bound(client + 1);
            scope.spawn(|| send_at_depth(port, own, depth, None, &encode))
        }));
        clients
            .into_iter()
            .try_for_each(|it| it.join().map_err(|_| anyhow!("a client panicked"))?)
    })?;
    Ok(n_commands as f64 / started.elapsed().as_secs_f64())
}
