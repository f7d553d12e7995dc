//! Shell. The benchmark of data that fits in memory: one shard of ringkv against Kvrocks and
//! Valkey.

use clap::Args;

use super::backup::pipe;
use super::dataset::Dataset;
use super::measurement::{MeasureOptions, Side};
use super::programs::{Server, kvrocks, kvrocks_environment, valkey};
use super::workload::{Durability, KVROCKS, Kind, VALKEY, Workload};
use super::{Report, Setup};
use crate::goals::{Figure, Goal};
use crate::local_cluster::LocalCluster;
use crate::processes::{disk_bytes, wait_until_idle};

const CONNECTIONS: u32 = 50;
const VALUE_BYTES: u32 = 100;

#[derive(Debug, Args)]
pub(crate) struct CachedBenchmark {
    #[command(flatten)]
    measuring: MeasureOptions,
    /// Size of ringkv's read cache and of Kvrocks' block cache; with the default, most reads come
    /// from the page cache
    #[arg(long, value_name = "MIB", default_value_t = 32)]
    cache_mib: u32,
    /// Number of JSON values whose disk space is measured, or 0 to skip that measurement
    #[arg(long, value_name = "N", default_value_t = 500_000)]
    json_values: u64,
}

impl CachedBenchmark {
    /// Measures the disk space, and then every workload on new servers.
    pub(crate) fn run(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        if self.json_values > 0 {
            let directory = tempfile::tempdir_in(setup.directory)?;
            self.measure_space(&Setup { directory: directory.path(), ..*setup }, report)?;
        }
        let ringkv = start_shard(setup, self.cache_mib)?;
        let kvrocks = start_kvrocks(setup, self.cache_mib, "")?;
        let valkey = valkey(setup.directory, Durability::Everysec, "")?;
        let sides = [
            Side::of("ringkv", &ringkv),
            Side::direct(KVROCKS, &kvrocks),
            Side::direct(VALKEY, &valkey),
        ];
        let workloads = [Kind::Get, Kind::Set].map(|kind| {
            [1, 16].map(|pipeline| Workload {
                kind,
                connections: CONNECTIONS,
                pipeline,
                value_bytes: VALUE_BYTES,
            })
        });
        let measuring = self.measuring.with_default_workloads(workloads.as_flattened());
        measuring.run(&sides, Durability::Everysec, setup, report)
    }

    fn measure_space(&self, setup: &Setup<'_>, report: &mut Report) -> anyhow::Result<()> {
        let settings = "--rocksdb.compression lz4 --rocksdb.write_buffer_size 16 \
                        --rocksdb.wal_ttl_seconds 0 --rocksdb.wal_size_limit_mb 0";
        let ringkv = start_shard(setup, self.cache_mib)?;
        let kvrocks = start_kvrocks(setup, self.cache_mib, settings)?;
        let dataset = Dataset::new(self.json_values);
        for (name, port, pid) in [
            ("ringkv", ringkv.port, ringkv.supervisor()),
            ("kvrocks", kvrocks.port, kvrocks.process.id()),
        ] {
            let directory = setup.directory.join(name);
            let empty = disk_bytes(&directory)?;
            pipe(&dataset, port)?;
            wait_until_idle(&[pid])?;
            let share = (disk_bytes(&directory)? - empty) / dataset.bytes() as f64;
            let label = format!("JSON, bytes on disk ÷ stored, {name}");
            report.figures.push(Figure::new(label, share, Goal::Informational));
        }
        Ok(())
    }
}

/// Starts one shard of ringkv.
pub(super) fn start_shard(setup: &Setup<'_>, cache_mib: u32) -> anyhow::Result<LocalCluster> {
    let flags = format!("--durability everysec --cache-bytes {}", u64::from(cache_mib) << 20);
    println!("ringkv local --shards 1 {flags}");
    LocalCluster::start(setup.program, setup.directory, "ringkv", 1, &flags)
}

/// Starts Kvrocks with a worker for each core.
pub(super) fn start_kvrocks(
    setup: &Setup<'_>,
    cache_mib: u32,
    settings: &str,
) -> anyhow::Result<Server> {
    let workers = std::thread::available_parallelism()?;
    let settings = format!("--workers {workers} --rocksdb.block_cache_size {cache_mib} {settings}");
    kvrocks(&kvrocks_environment().program("kvrocks"), setup.directory, &settings)
}
