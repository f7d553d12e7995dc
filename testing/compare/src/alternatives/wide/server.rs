//! Shell. One server of the wide benchmark, and the CPU time that it spends on a case.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::client::{Client, Clients};
use super::table::Case;
use super::template::Words;
use crate::alternatives::programs::{Running, kvrocks, kvrocks_environment, valkey};
use crate::alternatives::workload::Durability;
use crate::local_cluster::LocalCluster;
use crate::processes::CpuClock;

const N_ROUNDS: usize = 3;
const ROUND_TIME: Duration = Duration::from_millis(25);
/// A server is quiet if it uses less than a twentieth of a core for this long, and has no work
/// left.
const QUIET_TIME: Duration = Duration::from_millis(10);
/// How long the background work of a round, and of a load, is waited for.
const ROUND_PATIENCE: Duration = Duration::from_millis(200);
const LOAD_PATIENCE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cache {
    Default,
    /// About 1 MiB in all, which is less than any large key takes.
    Small,
}

pub(super) struct Server {
    pub(super) running: Running,
    clock: CpuClock,
    pub(super) words: Words,
}

impl Server {
    /// Three shards in one process, with the data that is in `directory`.
    pub(super) fn ringkv(program: &Path, directory: &Path, cache: Cache) -> anyhow::Result<Self> {
        let cache = if cache == Cache::Small { "--cache-bytes 350k" } else { "" };
        let flags = format!("--durability everysec {cache}");
        let cluster = LocalCluster::start(program, directory, "ringkv", 3, &flags)?;
        Ok(Self::new(Running::Ringkv(Box::new(cluster))))
    }

    pub(super) fn valkey(directory: &Path) -> anyhow::Result<Self> {
        // A rewrite would run in another process, whose time is not counted.
        let settings = "--auto-aof-rewrite-percentage 0 --enable-debug-command yes";
        valkey(directory, Durability::Everysec, settings).map(Running::Peer).map(Self::new)
    }

    pub(super) fn kvrocks(directory: &Path, cache: Cache) -> anyhow::Result<Self> {
        let cache = if cache == Cache::Small { " --rocksdb.block_cache_size 1" } else { "" };
        let program = kvrocks_environment().program("kvrocks");
        kvrocks(&program, directory, &format!("--workers 1{cache}"))
            .map(Running::Peer)
            .map(Self::new)
    }

    fn new(running: Running) -> Self {
        Self { clock: CpuClock::of(running.pid()), running, words: Words::new() }
    }

    pub(super) fn connect(&mut self) -> anyhow::Result<Client<'_>> {
        Client::connect(self.running.port(), &mut self.words)
    }

    /// Waits for the background work that a load has caused. Returns the CPU seconds so far.
    pub(super) fn settle(&mut self) -> anyhow::Result<f64> {
        seconds_when_quiet(&mut self.clock, LOAD_PATIENCE)
    }

    /// Returns the CPU microseconds for an operation, including the background work that follows
    /// at once. That is the median of the rounds, which follow one step that warms the caches.
    pub(super) fn measure(&mut self, case: &Case<'_>) -> anyhow::Result<f64> {
        let http_port = self.running.cluster().map(LocalCluster::http_port);
        let main = Client::connect(self.running.port(), &mut self.words)?;
        let mut clients = Clients::new(case, main, http_port)?;
        clients.prepare()?;
        clients.step()?;
        // The case before may have left a compaction behind.
        let mut before = seconds_when_quiet(&mut self.clock, LOAD_PATIENCE)?;
        let mut rounds = [0.0; N_ROUNDS];
        for round in &mut rounds {
            let is_prepared = clients.prepare()?;
            if is_prepared {
                before = seconds_when_quiet(&mut self.clock, LOAD_PATIENCE)?;
            }
            let started = Instant::now();
            let mut n_operations = clients.step()?;
            while !is_prepared && started.elapsed() < ROUND_TIME {
                n_operations += clients.step()?;
            }
            let after = seconds_when_quiet(&mut self.clock, ROUND_PATIENCE)?;
            *round = (after - before) * 1e6 / n_operations as f64;
            before = after;
        }
        rounds.sort_by(f64::total_cmp);
        Ok(rounds[N_ROUNDS / 2])
    }
}

fn seconds_when_quiet(clock: &mut CpuClock, patience: Duration) -> anyhow::Result<f64> {
    let started = Instant::now();
    let mut before = clock.seconds()?;
    loop {
        sleep(QUIET_TIME);
        let now = clock.seconds()?;
        let is_quiet = now - before < QUIET_TIME.as_secs_f64() / 20.0 && !clock.has_work()?;
        if is_quiet || started.elapsed() > patience {
            return Ok(now);
        }
        before = now;
    }
}
