//! Shell. What each kind of data costs: disk space, memory, disk requests and replication traffic.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use clap::{Args, ValueEnum as _};
use testkit::profile::Profile;

use super::clients::{prepare_probe, send, send_at_depth};
use super::costs::Phase;
use super::kinds::Kind;
use super::server::{Product, Server};
use crate::alternatives::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::table::{markdown, number};

/// A replica's share in `examples/production.yaml`.
pub(super) const MEMORY_MIB: u64 = 512;
/// So few reads rarely share a block. As many precede them, which load the indexes.
const N_COLD_READS: u64 = 300;
/// The size of the replicated data set, and the number of updates that are sent to it one by one.
const N_REPLICATED_ITEMS: u64 = 100_000;
const N_LONE_UPDATES: u64 = 2_000;

#[derive(Debug, Args)]
pub(crate) struct FootprintBenchmark {
    /// The kinds of data to measure [default: all]
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// Instead, compare the traffic between replicas with that of this ringkv binary
    #[arg(long, value_name = "FILE")]
    traffic_against: Option<PathBuf>,
}

impl FootprintBenchmark {
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let kinds = if self.kinds.is_empty() { Kind::value_variants() } else { &self.kinds };
        if let Some(other) = &self.traffic_against {
            let ours = traffic(setup.program, setup.directory, kinds)?;
            let theirs = traffic(other, setup.directory, kinds)?;
            for ((kind, ours), theirs) in kinds.iter().zip(ours).zip(theirs) {
                let label = format!("{kind:?}: {ours:.0} ÷ {theirs:.0} bytes for each follower");
                report.figures.push(Figure::new(label, ours / theirs, Goal::Informational));
            }
            return Ok(());
        }
        let headers = [
            "kind",
            "MB of data",
            "MB of tables",
            "MB of indexes",
            "requests for a cold read",
            "requests for 1,000 updates",
            "KB written for an update",
        ];
        let lines = kinds.iter().map(|kind| footprint(setup, *kind));
        println!("\n{}", markdown(headers, &lines.collect::<anyhow::Result<Vec<_>>>()?));
        Ok(())
    }
}

/// Returns a line of the table.
fn footprint(setup: &Setup<'_>, kind: Kind) -> anyhow::Result<[String; 7]> {
    let n_items = setup.keys;
    let data_bytes = kind.item_bytes(n_items) * n_items as f64;
    let directory = tempfile::tempdir_in(setup.directory)?;
    let gib = 4.0 * data_bytes / f64::from(1 << 30);
    let mut server =
        Server::new(Product::Ringkv, setup.program, directory.path(), gib, MEMORY_MIB)?;
    prepare_probe(server.port())?;
    send(server.port(), 0..n_items, None, |number| kind.load(number))?;
    server.settle()?;
    // A start flushes the log.
    server.measure_restart(Duration::ZERO)?;
    server.settle()?;
    let status = server.cluster().context("no cluster")?.status()?;
    server.measure_restart(Duration::ZERO)?;
    let read = |numbers| send(server.port(), numbers, None, |it| kind.read(it, n_items));
    read(0..N_COLD_READS)?;
    let reads = server.measure(Phase::ColdReads, || read(N_COLD_READS..2 * N_COLD_READS))?.disk;
    let n_updates = n_items.div_ceil(2);
    let update = || send(server.port(), 0..n_updates, None, |it| kind.update(it, n_items));
    let updates = server.measure(Phase::Load, update)?.disk;
    let line = [
        format!("{kind:?}"),
        number(data_bytes / 1e6),
        number(status.storage("table_bytes")? / 1e6),
        number(status.storage("index_bytes")? / 1e6),
        number(reads.reads / N_COLD_READS as f64),
        number((updates.reads + updates.writes) * 1e3 / n_updates as f64),
        number(updates.written_bytes / 1e3 / n_updates as f64),
    ];
    println!("{}", line.join(", "));
    Ok(line)
}

/// Returns the bytes that an update of each kind adds to the traffic with one follower, in both
/// directions. The cluster's background traffic meanwhile is included.
fn traffic(program: &Path, parent: &Path, kinds: &[Kind]) -> anyhow::Result<Vec<f64>> {
    let directory = tempfile::tempdir_in(parent)?;
    let profile = Profile::PRODUCTION.stretched(0);
    let cluster = LocalCluster::start_in(&profile, program, directory.path(), "--shards 3")?;
    let measure = |kind: &Kind| {
        send(cluster.port, 0..N_REPLICATED_ITEMS, None, |number| kind.load(number))?;
        cluster.wait_until_in_sync()?;
        let before = cluster.testbed()?.costs()?;
        let update = |number| kind.update(number, N_REPLICATED_ITEMS);
        send_at_depth(cluster.port, 0..N_LONE_UPDATES, 1, None, update)?;
        let costs = cluster.testbed()?.costs()? - before;
        let n_messages = N_LONE_UPDATES * u64::from(profile.replicas - 1);
        Ok((costs.network_bytes - costs.request_bytes) as f64 / n_messages as f64)
    };
    kinds.iter().map(measure).collect()
}
