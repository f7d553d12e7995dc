//! Shell. The rebalance benchmark: grows ringkv from three shards to four, and reshards a Redis
//! Cluster onto an empty fourth master. Each round uses fresh clusters and times the command until
//! it returns. ringkv's time includes starting the new shard; the Redis master is already running.

pub(crate) mod results;

use std::num::NonZeroU32;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use clap::Args;
use testkit::try_until;

use super::programs::{pids, redis_servers};
use super::workload::Durability;
use super::{Report, Setup};
use crate::processes::{command, cpu_seconds, output_of};
use crate::redis_client::protocol::{KEY_BYTES, Owners, SLOTS};
use crate::redis_client::{Connection, write_all};
use crate::rounds::Rounds;
use crate::traffic::during;
use results::{Move, Moves};

/// Shard count before the rebalance.
const SHARDS: usize = 3;
const RESHARD_TIMEOUT: Duration = Duration::from_secs(1_800);
/// Timeout for the Redis Cluster topology to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// Idle time after the preload.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Duration of the baseline load. It must span several compactions, which run every few seconds.
const BASELINE_DURATION: Duration = Duration::from_secs(15);

#[derive(Debug, Args)]
pub(crate) struct RebalanceBenchmark {
    /// Rounds per value size, both idle and under load
    #[arg(long, value_name = "N", default_value = "3")]
    rounds: NonZeroU32,
    /// Value sizes
    #[arg(long = "value", value_name = "BYTES", default_values_t = [100, 1_024])]
    values: Vec<u32>,
    /// When a write is acknowledged
    #[arg(long, default_value = "everysec")]
    durability: Durability,
    /// Run ringkv's router and shards as separate processes
    #[arg(long)]
    apart: bool,
}

impl RebalanceBenchmark {
    /// Measures each value size, idle and under load.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        for value_bytes in self.values.iter().copied() {
            for baseline in [None, Some(BASELINE_DURATION)] {
                let task = Task {
                    setup: *setup,
                    durability: self.durability,
                    apart: self.apart,
                    value_bytes,
                    baseline,
                };
                report.moves.push(task.measure(self.rounds)?);
            }
        }
        Ok(())
    }
}

/// The parameters of one rebalance.
pub(super) struct Task<'a> {
    pub(super) setup: Setup<'a>,
    pub(super) durability: Durability,
    pub(super) apart: bool,
    pub(super) value_bytes: u32,
    /// How long the load runs before the rebalance, or `None` for an idle cluster.
    pub(super) baseline: Option<Duration>,
}

impl Task<'_> {
    /// Rebalances new clusters of ringkv and Redis in each round.
    pub(super) fn measure(&self, rounds: NonZeroU32) -> anyhow::Result<Moves> {
        let sides: [fn(&Task<'_>) -> _; 2] = [|task| task.ringkv(), |task| task.redis()];
        let value_bytes = self.value_bytes;
        let rounds = Rounds::measure(rounds, &sides, |side| {
            let directory = tempfile::tempdir_in(self.setup.directory)?;
            let setup = Setup { directory: directory.path(), ..self.setup };
            let moved = side(&Task { setup, ..*self })?;
            println!(
                "{value_bytes} B, {}: {} keys in {:.2} s",
                moved.side, moved.keys, moved.seconds
            );
            Ok(moved)
        })?;
        Ok(Moves { value_bytes, is_loaded: self.baseline.is_some(), rounds })
    }

    fn ringkv(&self) -> anyhow::Result<Move> {
        let cluster = self.setup.cluster(SHARDS, self.durability, self.apart)?;
        let processes =
            || [cluster.routers(), cluster.shards(), vec![cluster.supervisor()]].concat();
        let owners = Owners::of(&[cluster.port]);
        let moved = self.run("ringkv", &owners, || cluster.scale(SHARDS + 1), processes)?;
        let (last, pause) = cluster.status()?.rebalance()?;
        Ok(Move {
            keys: last.keys_moved,
            bytes: last.bytes_moved,
            reported_seconds: Some(last.duration_ms as f64 / 1e3),
            pause_ms: Some([pause.p99_ms, pause.max_ms]),
            ..moved
        })
    }

    fn redis(&self) -> anyhow::Result<Move> {
        let masters = redis_servers(
            SHARDS + 1,
            self.setup.directory,
            self.durability,
            "--cluster-enabled yes",
        )?;
        let ports: Vec<u16> = masters.iter().map(|master| master.port).collect();
        let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
        let (empty, full) = ports.split_last().context("no master")?;
        let (new, old) = addresses.split_last().context("no master")?;
        let first = old.first().context("no master")?;
        redis_cluster(&format!("create {}", old.join(" ")), CONVERGENCE_TIMEOUT)?;
        wait_for_convergence(full)?;
        redis_cluster(&format!("add-node {new} {first}"), CONVERGENCE_TIMEOUT)?;
        wait_for_convergence(&ports)?;
        let id = Connection::open(*empty)?.run("CLUSTER MYID")?;
        let slots = usize::from(SLOTS) / masters.len();
        let reshard =
            format!("reshard {first} --cluster-from all --cluster-to {id} --cluster-slots {slots}");
        let reshard = || redis_cluster(&reshard, RESHARD_TIMEOUT);
        let moved = self.run("redis", &Owners::of(full), reshard, || pids(&masters))?;
        let keys: u64 = Connection::open(*empty)?.run("DBSIZE")?.parse()?;
        ensure!(keys > 0, "redis-cli --cluster reshard moved no keys");
        Ok(Move { keys, bytes: keys * (KEY_BYTES + u64::from(self.value_bytes)), ..moved })
    }

    /// Preloads the keys and times `action`, under load if requested. The caller fills in the
    /// amount of data moved.
    fn run(
        &self,
        side: &'static str,
        owners: &Owners,
        action: impl FnOnce() -> anyhow::Result<()>,
        processes: impl Fn() -> Vec<u32>,
    ) -> anyhow::Result<Move> {
        let (keys, value_bytes) = (self.setup.keys, self.value_bytes);
        write_all(owners, keys, value_bytes).context(side)?;
        sleep(SETTLE_TIME);
        let timed = || {
            let (used, started) = (cpu_seconds(&processes())?, Instant::now());
            action()?;
            let seconds = started.elapsed().as_secs_f64();
            let cpu_seconds = cpu_seconds(&processes())? - used;
            Ok(Move { side, seconds, cpu_seconds, ..Move::default() })
        };
        let Some(duration) = self.baseline else { return timed() };
        let baseline = || {
            sleep(duration);
            Ok(())
        };
        let ((), before) = during(owners, keys, value_bytes, baseline)?;
        let (moved, meanwhile) = during(owners, keys, value_bytes, timed)?;
        Ok(Move { stats: Some([before, meanwhile]), ..moved })
    }
}

fn redis_cluster(args: &str, timeout: Duration) -> anyhow::Result<()> {
    let mut command = command("redis-cli", timeout);
    command.arg("--cluster").args(args.split(' ')).arg("--cluster-yes");
    output_of(&mut command).map(drop)
}

/// Waits until every master reports full slot coverage and sees all the others.
fn wait_for_convergence(masters: &[u16]) -> anyhow::Result<()> {
    let known = format!("cluster_known_nodes:{}\r\n", masters.len());
    try_until("the Redis Cluster has converged", CONVERGENCE_TIMEOUT, || {
        for port in masters {
            let info = Connection::open(*port)?.run("CLUSTER INFO")?;
            if !info.contains("cluster_state:ok") || !info.contains(&known) {
                return Ok(false);
            }
        }
        Ok(true)
    })
}
