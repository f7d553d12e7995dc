//! Shell. The benchmark of data that is larger than memory: one shard of ringkv against Kvrocks.
//! Each runs under the same memory limit, and `ringkv bench` is the client of both.

pub(super) mod limits;

use std::num::{NonZeroU32, NonZeroU64};
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use serde::Deserialize;
use stages::packages;
use testkit::cgroup::Cgroup;

use super::programs::{kvrocks, kvrocks_environment};
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::{command, disk_bytes, memory_of, output_of, wait_until_idle, written_bytes};
use crate::redis_client::Connection;
use crate::rounds::Rounds;
use crate::table::number;
use limits::{SLOW_DISK_PROGRAMS, SlowDisk, wrap};

const MIN_RATIO: f64 = 1.2;
const MAX_RESTART_SECONDS: f64 = 2.0;
const TIMEOUT: Duration = Duration::from_secs(3_600);
/// Kvrocks gets the block size, the write buffers and the separation of large values that ringkv
/// has. It keeps no old logs for replicas, and does not limit the rate of its compactions.
pub(super) const KVROCKS_SETTINGS: &str = "--workers 8 --rocksdb.block_size 4096 \
    --rocksdb.write_buffer_size 16 --rocksdb.enable_blob_files yes --rocksdb.wal_ttl_seconds 0 \
    --rocksdb.wal_size_limit_mb 0 --rocksdb.rate_limiter_auto_tuned no";

#[derive(Debug, Args)]
pub(crate) struct DiskBenchmark {
    /// The sizes of values to measure
    #[arg(long, value_name = "BYTES", value_delimiter = ',')]
    #[arg(default_value = "1000,10000,100000,1000000")]
    value_bytes: Vec<NonZeroU64>,
    /// Total size of the values
    #[arg(long, value_name = "MB", default_value_t = 1_000)]
    megabytes: u64,
    /// The memory limit of each server, which includes its page cache
    #[arg(long, value_name = "MIB", default_value_t = 256)]
    memory_mib: u64,
    /// Delay every read from the disk by this long, using a loop device and FUSE
    #[arg(long, value_name = "MS")]
    read_delay_ms: Option<u32>,
    /// Number of times that each side is measured
    #[arg(long, value_name = "N", default_value = "3")]
    rounds: NonZeroU32,
    /// Duration of one measurement of reads
    #[arg(long, value_name = "SECONDS", default_value_t = 3)]
    seconds: u32,
    /// Duration of the one measurement of overwriting, or 0 to skip it
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    overwrite_seconds: u32,
    /// Leave out Kvrocks
    #[arg(long)]
    alone: bool,
}

/// A running server.
struct Side {
    name: &'static str,
    port: u16,
    pid: u32,
}

/// One size of values on running servers.
struct Dataset<'a> {
    program: &'a Path,
    sides: Vec<Side>,
    label: String,
    /// The options of `ringkv bench` that describe the keys and values.
    options: String,
}

/// The fields of `ringkv bench --json` that are used.
#[derive(Clone, Copy, Debug, Deserialize)]
struct Run {
    throughput: f64,
    errors: u64,
    p50_us: f64,
    max_us: f64,
}

impl DiskBenchmark {
    pub(crate) fn run(
        &self,
        setup: &Setup<'_>,
        may_install: bool,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let slow_disk = self.read_delay_ms.map(|delay_ms| {
            packages::ensure_installed(&SLOW_DISK_PROGRAMS, may_install)?;
            SlowDisk::new(setup.directory, (12 * self.megabytes + 4_096) << 20, delay_ms)
        });
        let slow_disk = slow_disk.transpose()?;
        for value_bytes in &self.value_bytes {
            let parent = slow_disk.as_ref().map_or(setup.directory, |disk| &disk.mount);
            let directory = tempfile::tempdir_in(parent)?;
            self.measure(setup.program, directory.path(), value_bytes.get(), report)?;
        }
        Ok(())
    }

    fn measure(
        &self,
        program: &Path,
        directory: &Path,
        value_bytes: u64,
        report: &mut Report,
    ) -> anyhow::Result<()> {
        let limit =
            |name| Cgroup::create(name, self.memory_mib).context("a memory limit needs root");
        let (ours, theirs) = (limit("ringkv")?, limit("kvrocks")?);
        let limited = wrap(&ours, program, directory)?;
        let start =
            || LocalCluster::start(&limited, directory, "ringkv", 1, "--durability everysec");
        let ringkv = start()?;
        let peer = wrap(&theirs, &kvrocks_environment().program("kvrocks"), directory)?;
        let settings =
            format!("{KVROCKS_SETTINGS} --rocksdb.block_cache_size {}", self.memory_mib / 4);
        let peer = (!self.alone).then(|| kvrocks(&peer, directory, &settings)).transpose()?;
        let mut sides = vec![Side { name: "ringkv", port: ringkv.port, pid: ringkv.supervisor() }];
        sides.extend(peer.iter().map(|it| Side {
            name: "kvrocks",
            port: it.port,
            pid: it.process.id(),
        }));
        let n_keys = self.megabytes * 1_000_000 / value_bytes;
        let options = format!("--keys {n_keys} --value-size {value_bytes}");
        let dataset = Dataset { program, sides, label: format!("{value_bytes} B"), options };
        dataset.load(directory, (n_keys * value_bytes) as f64, report)?;
        self.measure_reads(&dataset, report)?;
        self.measure_writes(&dataset, report)?;
        for side in &dataset.sides {
            let peak = memory_of(side.pid)?.peak_mib;
            dataset.record(report, &format!("peak memory, {}, MiB", side.name), peak);
        }
        drop(ringkv);
        let started = Instant::now();
        let restarted = start()?;
        Connection::open(restarted.port)?.run("EXISTS key:000000000000")?;
        let (label, seconds) = (format!("{}, restart, s", dataset.label), started.elapsed());
        report.figures.push(Figure::new(
            label,
            seconds.as_secs_f64(),
            Goal::AtMost(MAX_RESTART_SECONDS),
        ));
        Ok(())
    }

    fn measure_reads(&self, dataset: &Dataset<'_>, report: &mut Report) -> anyhow::Result<()> {
        let (reads, mut seed) = (|seconds| format!("--mix read-only --seconds {seconds}"), 0);
        let mut cold = |distribution, seconds| {
            let reads = reads(seconds);
            seed += 1;
            format!("{} {reads} --distribution {distribution} --seed {seed}", dataset.options)
        };
        for distribution in ["uniform", "zipf"] {
            let rounds = Rounds::measure(self.rounds, &dataset.sides, |side| {
                dataset.bench(side, &cold(distribution, self.seconds))
            })?;
            let (name, goal) = (format!("GET/s, {distribution}"), Goal::AtLeast(MIN_RATIO));
            dataset.compare(report, &name, &rounds, |run| run.throughput, goal);
        }
        let hot = format!("{} --keys 1 --clients 1", reads(self.seconds));
        let rounds = Rounds::measure(self.rounds, &dataset.sides, |side| {
            // The cold reads start earlier and end later. Alone, the hot key's client would collect
            // most of its samples within a few milliseconds.
            let cold = cold("uniform", self.seconds + 1);
            thread::scope(|scope| {
                let others = scope.spawn(|| dataset.bench(side, &cold));
                thread::sleep(Duration::from_millis(500));
                let run = dataset.bench(side, &hot);
                others.join().map_err(|_| anyhow!("the client panicked"))?.and(run)
            })
        })?;
        let median_ms = |run: &Run| run.p50_us / 1e3;
        dataset.compare(report, "hot key, median ms", &rounds, median_ms, Goal::AtMost(1.0));
        Ok(())
    }

    fn measure_writes(&self, dataset: &Dataset<'_>, report: &mut Report) -> anyhow::Result<()> {
        let (options, seconds) = (&dataset.options, self.overwrite_seconds);
        if seconds == 0 {
            return Ok(());
        }
        let writes = format!("{options} --mix write-only --clients 10 --seconds {seconds}");
        let rounds = Rounds::measure(NonZeroU32::MIN, &dataset.sides, |side| {
            dataset.bench(side, &writes).and_then(|run| wait_until_idle(&[side.pid]).map(|()| run))
        })?;
        dataset.compare(report, "SET/s", &rounds, |run| run.throughput, Goal::AtLeast(MIN_RATIO));
        dataset.compare(
            report,
            "longest SET, ms",
            &rounds,
            |run| run.max_us / 1e3,
            Goal::AtMost(1.0),
        );
        Ok(())
    }
}

impl Dataset<'_> {
    /// Writes every key once, and records what that has cost on disk.
    fn load(&self, directory: &Path, n_bytes: f64, report: &mut Report) -> anyhow::Result<()> {
        for side in &self.sides {
            self.bench(side, &format!("{} --preload --clients 10 --requests 10", self.options))?;
            wait_until_idle(&[side.pid])?;
            let used = disk_bytes(&directory.join(side.name))?;
            for (name, bytes) in [("written", written_bytes(side.pid)?), ("on disk", used)] {
                self.record(
                    report,
                    &format!("bytes {name} ÷ stored, {}", side.name),
                    bytes / n_bytes,
                );
            }
        }
        Ok(())
    }

    fn bench(&self, side: &Side, options: &str) -> anyhow::Result<Run> {
        #[derive(Deserialize)]
        struct Output {
            run: Run,
        }
        let args = format!("bench --json --target 127.0.0.1:{} {options}", side.port);
        let json =
            output_of(command(self.program, TIMEOUT).args(args.split(' '))).context(side.name)?;
        let [Output { run }] = serde_json::from_str(&json)?;
        ensure!(run.errors == 0, "{} errors from {} in {args}", run.errors, side.name);
        Ok(run)
    }

    fn record(&self, report: &mut Report, name: &str, value: f64) {
        let label = format!("{}, {name}", self.label);
        println!("{label}: {}", number(value));
        report.figures.push(Figure::new(label, value, Goal::Informational));
    }

    fn compare(
        &self,
        report: &mut Report,
        name: &str,
        rounds: &Rounds<Run>,
        figure: fn(&Run) -> f64,
        goal: Goal,
    ) {
        for (index, side) in self.sides.iter().enumerate() {
            self.record(report, &format!("{name}, {}", side.name), rounds.median(index, figure));
        }
        if self.sides.len() > 1 {
            let label = format!("{}, {name}, ringkv ÷ Kvrocks", self.label);
            report.figures.push(Figure::new(label, rounds.ratio(1, figure).median, goal));
        }
    }
}
