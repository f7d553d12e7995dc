//! Shell. The benchmarks of large shards that need several hosts, each with a cloud disk.

use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, ValueEnum};
use rustix::process::Signal;
use serde::Deserialize;
use shell::rng::SplitMix64;
use tempfile::TempDir;
use testkit::process::{self, descendants_of};

use super::clients::{send, session_key, set};
use super::disk::CloudDisk;
use super::{DAY_MS, TIMEOUT, bytes_of};
use crate::alternatives::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, output_of};

/// The key and the value of a document together. Much longer values would be stored as blobs.
const DOCUMENT_BYTES: u64 = 1_637;
const WRITTEN_BYTES_PER_SHARD_SECOND: u64 = 2 << 20;
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
const MAX_PLAN_ERROR_POINTS: f64 = 5.0;

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Operation {
    /// Restart three hosts with three replicas each in turn, under 2 MiB/s of writes for each shard
    Restart,
    /// Scale from seven shards to eight, and compare the volumes with the plan
    Scale,
}

#[derive(Debug, Args)]
pub(crate) struct LargeClusterBenchmark {
    operation: Operation,
    /// The size of the keys and values in each shard
    #[arg(long, value_name = "GIB", default_value_t = 1.0)]
    gib: f64,
    /// The space that a volume has for each replica, in addition to its tables. With 1 GiB, the
    /// default follows the manual's sizing rule
    #[arg(long, value_name = "GIB", default_value_t = 1.9)]
    spare_gib: f64,
    /// How long each host is away, or how long after scaling the volumes are compared [default: 120
    /// for restart, 600 for scale]
    #[arg(long, value_name = "SECONDS")]
    seconds: Option<u64>,
}

/// The fields of `ringkv plan --json` that are compared.
#[derive(Deserialize)]
struct Plan {
    volumes: Vec<PlannedVolume>,
}

#[derive(Deserialize)]
struct PlannedVolume {
    host: String,
    usable_bytes: f64,
    used_bytes_before: f64,
    used_bytes_after: f64,
}

/// The fields are dropped in this order.
struct Hosts {
    cluster: LocalCluster,
    disks: Vec<CloudDisk>,
    directory: TempDir,
    n_documents: u64,
}

impl LargeClusterBenchmark {
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        ensure!((0.01..=1_024.0).contains(&self.gib), "--gib is out of range");
        ensure!((0.0..=1_024.0).contains(&self.spare_gib), "--spare-gib is out of range");
        let wait = |default| Duration::from_secs(self.seconds.unwrap_or(default));
        report.figures.push(match self.operation {
            Operation::Restart => self.load(setup, 3, 3, 3)?.restart_in_turn(wait(120))?,
            Operation::Scale => self.load(setup, 7, 1, 8)?.scale(setup, 8, wait(600))?,
        });
        Ok(())
    }

    fn load(
        &self,
        setup: &Setup<'_>,
        n_shards: u8,
        n_replicas: u8,
        n_disks: u8,
    ) -> anyhow::Result<Hosts> {
        let directory = tempfile::tempdir_in(setup.directory)?;
        let data = directory.path().join("data");
        fs::create_dir(&data)?;
        let disk_bytes = bytes_of((1.1 * self.gib + self.spare_gib) * f64::from(n_replicas));
        let disks =
            (0..n_disks).map(|it| CloudDisk::new(&data.join(format!("kv-{it}")), disk_bytes));
        let disks = disks.collect::<anyhow::Result<_>>()?;
        let options = format!(
            "--separate-processes --replication-factor {n_replicas} --durability everysec \
             --cache-bytes 128m"
        );
        let cluster =
            LocalCluster::start(setup.program, directory.path(), "", n_shards.into(), &options)?;
        let n_documents = bytes_of(self.gib) * u64::from(n_shards) / DOCUMENT_BYTES;
        let hosts = Hosts { cluster, disks, directory, n_documents };
        hosts.cluster.wait_until_in_sync()?;
        let started = Instant::now();
        send(hosts.cluster.port, 0..n_documents, None, set_document)?;
        hosts.cluster.wait_until_in_sync()?;
        let used_mb = hosts.disks.first().context("no disk")?.used_bytes()? / 1e6;
        let took = started.elapsed();
        println!("loaded {n_documents} documents in {took:.0?}; kv-0 uses {used_mb:.0} MB");
        Ok(hosts)
    }
}

impl Hosts {
    /// The snapshots that leaders have sent. No metric survives the restart of a process.
    fn n_snapshots(&self) -> anyhow::Result<usize> {
        let logs = fs::read_dir(self.directory.path().join("data/logs"))?;
        logs.map(|log| Ok(fs::read_to_string(log?.path())?.matches("sent a snapshot").count()))
            .sum()
    }

    fn restart_in_turn(&self, absence: Duration) -> anyhow::Result<Figure> {
        let n_before = self.n_snapshots()?;
        ensure!(n_before > 0, "the logs do not name the snapshots that have created the replicas");
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            let writer = scope.spawn(|| self.overwrite_until(&is_done));
            let restarted = (0..3).try_for_each(|it| self.restart(&format!("kv-{it}"), absence));
            is_done.store(true, Ordering::Relaxed);
            restarted.and(writer.join().map_err(|_| anyhow!("the client panicked")))
        })?;
        let n_sent = self.n_snapshots()?.saturating_sub(n_before);
        Ok(Figure::new("rolling restart: snapshots sent", n_sent as f64, Goal::AtMost(0.0)))
    }

    /// Freezes a host and then kills it, because its supervisor would restart it at once.
    fn restart(&self, name: &str, absence: Duration) -> anyhow::Result<()> {
        let hosts = process::children_of(self.cluster.supervisor());
        let host = hosts.iter().find(|it| it.is("host", name)).context("no such host")?.id;
        let ids = Vec::from_iter(descendants_of(host).iter().map(|it| it.id).chain([host]));
        ids.iter().try_for_each(|id| process::freeze(*id))?;
        sleep(absence);
        ids.iter().try_for_each(|id| process::send(*id, Signal::KILL))?;
        let returned = Instant::now();
        self.cluster.wait_until_in_sync()?;
        println!("{name} was in sync {:.0?} after its return", returned.elapsed());
        Ok(())
    }

    /// A failover may end a second's writes early.
    fn overwrite_until(&self, is_done: &AtomicBool) {
        let rate = 3 * WRITTEN_BYTES_PER_SHARD_SECOND / DOCUMENT_BYTES;
        let started = Instant::now();
        let mut n_written = 0;
        while !is_done.load(Ordering::Relaxed) {
            let overwrite = |number| set_document(number % self.n_documents);
            match send(self.cluster.port, n_written..n_written + rate, Some(rate), overwrite) {
                Ok(()) => n_written += rate,
                Err(error) => {
                    println!("writes were interrupted: {error:#}");
                    sleep(RECONNECT_DELAY);
                }
            }
        }
        let mib = (n_written * DOCUMENT_BYTES) as f64 / f64::from(1 << 20);
        println!("each shard took {:.2} MiB/s", mib / 3.0 / started.elapsed().as_secs_f64());
    }

    fn scale(&self, setup: &Setup<'_>, n_shards: usize, wait: Duration) -> anyhow::Result<Figure> {
        let plan = || {
            let mut plan = command(setup.program, TIMEOUT);
            plan.args(["plan", &n_shards.to_string(), "--json", "--url", &self.cluster.url]);
            let plan: Plan = serde_json::from_str(&output_of(&mut plan)?)?;
            anyhow::Ok(BTreeMap::from_iter(
                plan.volumes.into_iter().map(|it| (it.host.clone(), it)),
            ))
        };
        // The compactions of the load finish meanwhile.
        sleep(wait / 10);
        let planned = plan()?;
        self.cluster.scale(n_shards)?;
        sleep(wait);
        let mut max_error = 0_f64;
        for (host, volume) in plan()? {
            let plan = planned.get(&host).context("the plan lacks a volume")?;
            let [before, expected, found] =
                [plan.used_bytes_before, plan.used_bytes_after, volume.used_bytes_before]
                    .map(|used_bytes| 100.0 * used_bytes / volume.usable_bytes);
            println!("{host}: {before:.1} % before, {expected:.1} % planned, {found:.1} % now");
            max_error = max_error.max((found - expected).abs());
        }
        let label = "scaling: largest difference from the plan, in percentage points";
        Ok(Figure::new(label, max_error, Goal::AtMost(MAX_PLAN_ERROR_POINTS)))
    }
}

fn set_document(number: u64) -> Vec<u8> {
    let mut random = SplitMix64::new(!number);
    let value = String::from_iter((0..100).map(|_| format!("{:016x}", random.next_u64())));
    set(&session_key(number), &value, DAY_MS)
}
