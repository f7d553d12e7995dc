//! Shell. The replication benchmark: ringkv with three replicas against unreplicated ringkv, etcd,
//! and Redis with two replicas per master.

pub(crate) mod cost;

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use testkit::try_until;

use super::measurement::{MeasureOptions, Side};
use super::programs::{Server, redis_servers};
use super::replicated_writes::Protocol;
use super::workload::{Durability, Kind, REDIS, SHARDED_REDIS, UNREPLICATED, Workload};
use super::{COMMAND_TIMEOUT, Report, Setup, etcd};
use crate::processes::{command, disk_bytes, output_of, proportional_mib};
use crate::redis_client::Connection;
use cost::Cost;

const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
/// Workloads measured when `--workload` is not given.
const WORKLOADS: [Workload; 4] = [
    Workload { kind: Kind::Get, connections: 50, pipeline: 1, value_bytes: 256 },
    Workload { kind: Kind::SafeSet, connections: 1, pipeline: 1, value_bytes: 256 },
    Workload { kind: Kind::SafeSet, connections: 50, pipeline: 1, value_bytes: 256 },
    Workload { kind: Kind::SafeSet, connections: 200, pipeline: 1, value_bytes: 256 },
];

#[derive(Debug, Args)]
pub(crate) struct ReplicationBenchmark {
    #[command(flatten)]
    measuring: MeasureOptions,
    /// When a write is acknowledged; etcd is included only with always
    #[arg(long, default_value = "always")]
    durability: Durability,
    /// Number of ringkv shards and of sharded Redis masters; accepts a list such as 3,5,30
    #[arg(long, value_name = "N", value_delimiter = ',', default_value = "3")]
    servers: Vec<usize>,
    /// Compare only replicated with unreplicated ringkv, without etcd and Redis
    #[arg(long)]
    cost_only: bool,
}

impl ReplicationBenchmark {
    pub(crate) fn has_etcd(&self) -> bool {
        !self.cost_only && self.durability == Durability::Always
    }

    /// Measures every workload at every shard count.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        if self.has_etcd() {
            let version = output_of(command("etcd", COMMAND_TIMEOUT).arg("--version"))?;
            println!("{}", version.lines().next().unwrap_or_default());
        }
        self.servers.iter().try_for_each(|shards| {
            let directory = tempfile::tempdir_in(setup.directory)?;
            self.run_with(*shards, &Setup { directory: directory.path(), ..*setup }, report)
        })
    }

    fn run_with(
        &self,
        shards: usize,
        setup: &Setup<'_>,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let start = |name, copies| setup.replicated_cluster(name, shards, self.durability, copies);
        let clusters = [start("three", 3)?, start("one", 1)?];
        let (three, one) = (Side::of("ringkv", &clusters[0]), Side::of(UNREPLICATED, &clusters[1]));
        let (mut sides, mut running) = (vec![three.clone(), one.clone()], Vec::new());
        if self.has_etcd() {
            running = etcd::members(setup.directory)?;
            sides.push(Side::etcd(&running)?);
        }
        if !self.cost_only {
            for (name, masters) in [(REDIS, 1), (SHARDED_REDIS, shards)] {
                let (directory, extra_flags) =
                    (setup.directory.join(name), "--repl-diskless-sync no");
                let redis = redis_servers(3 * masters, &directory, self.durability, extra_flags)?;
                let masters = redis.chunks(3).map(replicate).collect::<anyhow::Result<Vec<_>>>()?;
                let port = *masters.first().context("no server")?;
                sides.push(Side::group(name, port, &redis, Protocol::Wait { masters }));
                running.extend(redis);
            }
        }
        let memory = || anyhow::Ok([memory_mib(&three)?, memory_mib(&one)?]);
        let disk_of =
            |name| anyhow::Ok(disk_bytes(&setup.directory.join(name))? / f64::from(1 << 20));
        let disk = || anyhow::Ok([disk_of("three")?, disk_of("one")?]);
        let space = |when| {
            let figures = [("memory (PSS)", memory()?), ("disk", disk()?)];
            anyhow::Ok(figures.map(|(label, figures)| Cost {
                shards,
                label: format!("{label} {when}, MiB"),
                figures,
            }))
        };
        report.costs.extend(space("when empty")?);
        let earlier = report.rows.len();
        self.measuring.with_default_workloads(&WORKLOADS).run(
            &sides,
            self.durability,
            setup,
            report,
        )?;
        report.costs.extend(space("at the end")?);
        for row in report.rows.iter_mut().skip(earlier) {
            row.shards = Some(shards);
            report.costs.extend(Cost::of(shards, row));
        }
        Ok(())
    }
}

/// Makes the other servers replicas of the first, waits for them to sync, and returns the master's
/// port.
fn replicate(servers: &[Server]) -> anyhow::Result<u16> {
    let (master, replicas) = servers.split_first().context("no server")?;
    for replica in replicas {
        Connection::open(replica.port)?.run(&format!("REPLICAOF 127.0.0.1 {}", master.port))?;
    }
    let mut connection = Connection::open(master.port)?;
    try_until("the replicas are in sync", SYNC_TIMEOUT, || {
        Ok(connection.run("WAIT 2 100")? == "2")
    })?;
    Ok(master.port)
}

fn memory_mib(side: &Side) -> anyhow::Result<f64> {
    side.processes().map(proportional_mib).sum()
}
