//! Shell. `cargo xtask bench figures`: measures key distribution, throughput and latency, and
//! writes each figure as a CSV table and an SVG chart.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::{Args, value_parser};
use stages::{release, root};
use testkit::try_until;

use crate::GlobalOptions;
use crate::local_cluster::LocalCluster;
use crate::processes::{Process, command, data_directory, output_of};
use crate::redis_client::protocol::Owners;
use crate::redis_client::write_all;

/// Shard count for the figures that do not vary it.
const SHARDS: usize = 5;
/// Number of keys in the distribution figures.
const KEYS: u64 = 10_000;
/// The baseline of figure 1, labelled `report`: how the design that ringkv started from spread
/// [`KEYS`] keys over five shards ("stores"). They are quoted from its report, not measured.
const REPORTED: [u64; SHARDS] = [1_879, 2_357, 1_992, 1_883, 1_889];
/// Flags shared by the `ringkv bench` sweeps.
const COMMON: &str = "--preload --keys 10000 --value-size 100 --repeat 5";
const COMMAND_TIMEOUT: Duration = Duration::from_secs(1_800);
const KEY_COUNT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the load runs before the cluster is scaled up.
const BEFORE_GROWTH: Duration = Duration::from_secs(4);

#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Only the figure with this number; 7 is scaling under load
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=7))]
    only: Option<u8>,
    /// Output directory, relative to the repository root
    #[arg(long, value_name = "DIR", default_value = "docs/figures")]
    out: PathBuf,
}

/// A figure's number, file stem, title, and measurement function.
type Figure = (u8, &'static str, &'static str, fn(&FigureRun<'_>) -> anyhow::Result<()>);

const FIGURES: [Figure; 9] = [
    (1, "1-distribution", "10,000 keys on 5 shards", |it| it.placements()),
    (2, "2-removal", "10,000 keys: one of 5 shards is removed", |it| it.removal()),
    (3, "3-clients", "Clients, 10 requests each", |it| {
        let calls = [1, 2, 5, 10, 20, 50, 100, 200];
        it.sweep(&calls.map(|n| format!("--requests {} --sweep clients={n}", 10 * n)))
    }),
    (3, "3-clients-many", "Clients, 100,000 requests in total", |it| {
        it.sweep(&["--requests 100000 --sweep clients=1,2,5,10,20,50,100,200"])
    }),
    (4, "4-requests", "Requests of 10 clients", |it| {
        it.sweep(&["--clients 10 --sweep requests=100,1000,10000,100000"])
    }),
    (5, "5-servers", "Shards, 100 clients with 10 requests each", |it| it.shards(1_000)),
    (5, "5-servers-many", "Shards, 100 clients, 100,000 requests in total", |it| {
        it.shards(100_000)
    }),
    (6, "6-mixes", "Mixes, 10 clients with 1,000 requests each", |it| {
        let mixes = "mix=read-only,read-mainly,mixed,write-mainly,write-only";
        it.sweep(&[format!("--clients 10 --requests 10000 --sweep {mixes}")])
    }),
    (7, "7-growth", "From 3 shards to 5 under load", |it| it.growth()),
];

/// Measures the selected figures and writes their tables and charts.
///
/// # Errors
/// Fails if a measurement fails or its output cannot be written.
pub(crate) fn run(options: &Options, global: &GlobalOptions) -> anyhow::Result<()> {
    ensure!(global.keys.is_none(), "each figure has a fixed number of keys; omit --keys");
    let out = root().join(&options.out);
    fs::create_dir_all(&out).with_context(|| out.display().to_string())?;
    let program = release::given_or_built(global.program.as_deref())?;
    let directory = data_directory("figures")?;
    for (number, name, title, measure) in FIGURES {
        if options.only.is_some_and(|only| only != number) {
            continue;
        }
        println!("\n==> figure {number}: {title}");
        let [table, chart] = ["csv", "svg"].map(|kind| out.join(name).with_extension(kind));
        let data = directory.path().join(name);
        let drawing = FigureRun { program: &program, data: &data, table: &table };
        let _ = fs::remove_file(&table);
        measure(&drawing)?;
        let mut plot = command(&program, COMMAND_TIMEOUT);
        plot.args(["bench", "plot", "--title", title, "--output"]).arg(&chart).arg(&table);
        output_of(&mut plot)?;
        println!("{}", chart.display());
    }
    Ok(())
}

/// The paths needed to measure one figure.
struct FigureRun<'a> {
    program: &'a Path,
    /// Parent of the clusters' data directories.
    data: &'a Path,
    /// The CSV file to write, from which the chart is drawn.
    table: &'a Path,
}

impl FigureRun<'_> {
    /// Counts keys per shard with each placement, next to [`REPORTED`].
    fn placements(&self) -> anyhow::Result<()> {
        let reported = (0..).zip(REPORTED).map(|(n, keys)| (format!("kv-{n}"), keys));
        let mut rows = bars("report", &reported.collect());
        for placement in ["classic", "balanced"] {
            let cluster = self.start(SHARDS, placement)?;
            write_all(&Owners::of(&[cluster.port]), KEYS, 100)?;
            rows.push_str(&bars(placement, &keys_per_shard(&cluster)?));
        }
        self.write(&rows, "Store n of the report is shown as kv-n. Each shard has 100 tokens.")
    }

    /// Counts keys per shard before and after removing one shard.
    fn removal(&self) -> anyhow::Result<()> {
        let cluster = self.start(SHARDS, "balanced")?;
        write_all(&Owners::of(&[cluster.port]), KEYS, 100)?;
        let before = keys_per_shard(&cluster)?;
        cluster.scale(SHARDS - 1)?;
        let after = keys_per_shard(&cluster)?;
        for (shard, keys) in &after {
            ensure!(before.get(shard).is_some_and(|had| had <= keys), "{shard} has lost keys");
        }
        let rows = bars("5 shards", &before) + &bars("4 shards", &after);
        self.write(
            &rows,
            "The removed shard's keys are spread over the others. No other key moves.",
        )
    }

    /// Measures latency and throughput of one cluster, running `ringkv bench` once for each string
    /// of flags in `calls`.
    fn sweep(&self, calls: &[impl AsRef<str>]) -> anyhow::Result<()> {
        let cluster = self.start(SHARDS, "balanced")?;
        for call in calls {
            self.bench(&format!("{COMMON} {} --target 127.0.0.1:{}", call.as_ref(), cluster.port))?;
        }
        Ok(())
    }

    /// Measures latency and throughput by cluster size. `ringkv bench` starts the clusters.
    fn shards(&self, requests: u32) -> anyhow::Result<()> {
        let sweep = "--clients 100 --sweep servers=1,3,5,7,15,30 --durability everysec";
        self.bench(&format!("{COMMON} --requests {requests} {sweep}"))
    }

    fn bench(&self, args: &str) -> anyhow::Result<()> {
        let mut bench = command(self.program, COMMAND_TIMEOUT);
        bench.arg("bench").args(args.split(' ')).arg("--csv").arg(self.table);
        print!("{}", output_of(&mut bench)?);
        Ok(())
    }

    /// Measures latency and throughput over time while the cluster grows.
    fn growth(&self) -> anyhow::Result<()> {
        let cluster = self.start(3, "balanced")?;
        write_all(&Owners::of(&[cluster.port]), 200_000, 256)?;
        let args = format!(
            "bench --keys 200000 --value-size 256 --rate 4000 --seconds 15 --target 127.0.0.1:{} \
             --watch-rebalance {} --timeline",
            cluster.port, cluster.url
        );
        let table = self.table.display().to_string();
        let args = args.split(' ').chain([table.as_str()]);
        let mut load = Process::start("load", self.data, self.program, args)?;
        sleep(BEFORE_GROWTH);
        cluster.scale(SHARDS)?;
        load.wait_for_success(COMMAND_TIMEOUT)?;
        print!("{}", load.output());
        Ok(())
    }

    fn start(&self, shards: usize, placement: &str) -> anyhow::Result<LocalCluster> {
        let extra_flags = format!("--durability everysec --placement {placement}");
        LocalCluster::start(self.program, self.data, placement, shards, &extra_flags)
    }

    fn write(&self, rows: &str, caption: &str) -> anyhow::Result<()> {
        let text = format!("# {caption}\nseries,server,keys\n{rows}");
        fs::write(self.table, text).with_context(|| self.table.display().to_string())
    }
}

/// Returns the key count of each shard. Shards update their counts periodically, so this waits
/// until the total is [`KEYS`].
fn keys_per_shard(cluster: &LocalCluster) -> anyhow::Result<BTreeMap<String, u64>> {
    let mut keys = BTreeMap::new();
    try_until("all written keys are counted", KEY_COUNT_TIMEOUT, || {
        let shards = cluster.status()?.shards.into_iter();
        keys = shards.map(|shard| (shard.name, shard.keys)).collect();
        Ok(keys.values().sum::<u64>() == KEYS)
    })?;
    Ok(keys)
}

/// Formats CSV rows for a bar chart: `series,server,keys`.
fn bars(series: &str, keys: &BTreeMap<String, u64>) -> String {
    keys.iter().map(|(shard, keys)| format!("{series},{shard},{keys}\n")).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn all_figures_are_covered_with_unique_file_names() {
        let numbers: BTreeSet<u8> = FIGURES.iter().map(|(number, ..)| *number).collect();
        assert_eq!(numbers, (1..=7).collect());
        let names: BTreeSet<&str> = FIGURES.iter().map(|(_, name, ..)| *name).collect();
        assert_eq!(names.len(), FIGURES.len());
        assert_eq!(REPORTED.iter().sum::<u64>(), KEYS);
    }

    #[test]
    fn one_bar_per_shard() {
        let keys = BTreeMap::from([("kv-0".to_owned(), 3), ("kv-1".to_owned(), 4)]);
        assert_eq!(bars("classic", &keys), "classic,kv-0,3\nclassic,kv-1,4\n");
    }
}
