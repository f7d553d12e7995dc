//! Shell. The replication benchmark: ringkv with three replicas against unreplicated ringkv, etcd,
//! and Redis with two replicas per master.

pub(crate) mod cost;

use std::path::Path;
use std::time::Duration;

use anyhow::Context;
use clap::Args;

use super::cell::{Cell, Durability, ETCD, Kind, ONE_COPY, REDIS, SHARDED_REDIS};
use super::measuring::{Measuring, Side};
use super::programs::{Server, pids, redis_servers};
use super::safe_sets::Protocol;
use super::{Findings, Setup, TOLD_WITHIN, etcd};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, output_of, proportional_mib, wait_until};
use crate::redis_client::Connection;
use cost::Cost;

const SYNCED_WITHIN: Duration = Duration::from_secs(60);
/// Cells measured when `--cell` is not given.
const CELLS: [Cell; 4] = [
    Cell { kind: Kind::Get, connections: 50, pipeline: 1, value_bytes: 256 },
    Cell { kind: Kind::SafeSet, connections: 1, pipeline: 1, value_bytes: 256 },
    Cell { kind: Kind::SafeSet, connections: 50, pipeline: 1, value_bytes: 256 },
    Cell { kind: Kind::SafeSet, connections: 200, pipeline: 1, value_bytes: 256 },
];

#[derive(Debug, Args)]
pub(crate) struct ThreeCopies {
    #[command(flatten)]
    measuring: Measuring,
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

impl ThreeCopies {
    pub(crate) fn has_etcd(&self) -> bool {
        !self.cost_only && self.durability == Durability::Always
    }

    /// Measures every cell at every shard count.
    pub(crate) fn run(&self, setup: &Setup<'_>, findings: &mut Findings) -> anyhow::Result<()> {
        if self.has_etcd() {
            let version = output_of(command("etcd", TOLD_WITHIN).arg("--version"))?;
            println!("{}", version.lines().next().unwrap_or_default());
        }
        self.servers.iter().try_for_each(|servers| {
            let directory = tempfile::tempdir_in(setup.directory)?;
            self.run_with(*servers, &Setup { directory: directory.path(), ..*setup }, findings)
        })
    }

    fn run_with(
        &self,
        servers: usize,
        setup: &Setup<'_>,
        findings: &mut Findings,
    ) -> anyhow::Result<()> {
        let start = |name, copies| {
            let more = format!("--apart --durability {} --copies {copies}", self.durability.name());
            LocalCluster::start(setup.program, setup.directory, name, servers, &more)
        };
        let clusters = [start("three", 3)?, start("one", 1)?];
        let (three, one) = (Side::of("ringkv", &clusters[0]), Side::of(ONE_COPY, &clusters[1]));
        let (mut sides, mut running) = (vec![three.clone(), one.clone()], Vec::new());
        if self.has_etcd() {
            running = etcd::members(setup.directory)?;
            let members: Vec<u16> = running.iter().map(|member| member.port).collect();
            sides.push(side(ETCD, etcd::leader(&members)?, &running, Protocol::Etcd { members }));
        }
        if !self.cost_only {
            for (name, masters) in [(REDIS, 1), (SHARDED_REDIS, servers)] {
                let (directory, more) = (setup.directory.join(name), "--repl-diskless-sync no");
                let redis = redis_servers(3 * masters, &directory, self.durability, more)?;
                let masters = redis.chunks(3).map(replicate).collect::<anyhow::Result<Vec<_>>>()?;
                let port = *masters.first().context("no server")?;
                sides.push(side(name, port, &redis, Protocol::Wait { masters }));
                running.extend(redis);
            }
        }
        let memory = || anyhow::Ok([memory_mib(&three)?, memory_mib(&one)?]);
        let disk_of = |name| disk_mib(&setup.directory.join(name));
        let disk = || anyhow::Ok([disk_of("three")?, disk_of("one")?]);
        let space = |when| {
            let figures = [("memory (PSS)", memory()?), ("disk", disk()?)];
            anyhow::Ok(figures.map(|(what, figures)| Cost {
                servers,
                what: format!("{what} {when}, MiB"),
                figures,
            }))
        };
        findings.costs.extend(space("when empty")?);
        let earlier = findings.rows.len();
        self.measuring.by_default(&CELLS).run(&sides, self.durability, setup, findings)?;
        findings.costs.extend(space("at the end")?);
        for row in findings.rows.iter_mut().skip(earlier) {
            row.servers = Some(servers);
            findings.costs.extend(Cost::of(servers, row));
        }
        Ok(())
    }
}

fn side(name: &'static str, port: u16, servers: &[Server], protocol: Protocol) -> Side {
    let servers = pids(servers);
    Side { name, port, protocol, front: Vec::new(), servers, script_ports: Vec::new() }
}

/// Makes the other servers replicas of the first, waits for them to sync, and returns the master's
/// port.
fn replicate(servers: &[Server]) -> anyhow::Result<u16> {
    let (master, replicas) = servers.split_first().context("no server")?;
    for replica in replicas {
        Connection::open(replica.port)?.run(&format!("REPLICAOF 127.0.0.1 {}", master.port))?;
    }
    let mut connection = Connection::open(master.port)?;
    wait_until("replicas to sync", SYNCED_WITHIN, || Ok(connection.run("WAIT 2 100")? == "2"))?;
    Ok(master.port)
}

fn memory_mib(side: &Side) -> anyhow::Result<f64> {
    side.processes().map(proportional_mib).sum()
}

fn disk_mib(directory: &Path) -> anyhow::Result<f64> {
    // If a file disappears during the scan, du fails but still prints the total.
    let told = command("du", TOLD_WITHIN).arg("-sk").arg(directory).output()?.stdout;
    let told = String::from_utf8_lossy(&told);
    Ok(told.split_whitespace().next().context("du printed nothing")?.parse::<f64>()? / 1_024.0)
}
