//! Shell. Measures a shard's disk, memory and archiving, for its state and for its metrics.

use engine::TableStatistics;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use shard_api::{StorageUsage, Usage};
use shell::clock::{Clock as _, SystemClock};
use store::Store;
use tokio::time::Instant;

use crate::memory::share::host_bytes_for_cache;
use crate::metrics::Metrics;

/// How long a measurement is reused. A coordinator polls much more often during a rebalance.
const MAX_AGE: Duration = Duration::from_secs(1);

/// Measures the usage on demand.
pub(crate) struct UsageMeter {
    store: Store,
    data_dir: PathBuf,
    metrics: Arc<Metrics>,
    latest: Mutex<Option<(Instant, Option<Usage>)>>,
}

impl UsageMeter {
    pub(crate) fn new(store: Store, data_dir: PathBuf, metrics: Arc<Metrics>) -> Self {
        Self { store, data_dir, metrics, latest: Mutex::default() }
    }

    /// Returns a recent measurement, or `None` if the file system does not tell.
    pub(crate) fn usage(&self) -> Option<Usage> {
        let mut latest = self.latest.lock();
        latest.take_if(|(at, _)| at.elapsed() >= MAX_AGE);
        latest.get_or_insert_with(|| (Instant::now(), self.measure())).1
    }

    fn measure(&self) -> Option<Usage> {
        // A simulation must not depend on the machine that runs it.
        if cfg!(feature = "simulation") {
            return None;
        }
        let space = rustix::fs::statvfs(&self.data_dir).ok()?;
        // With replication, this is the space on a quorum, which may exceed that on this disk.
        let writable_bytes = self.store.free_bytes().ok()?;
        let available_bytes = space.f_bavail.saturating_mul(space.f_frsize);
        let retained_bytes = self.store.retained_log().n_bytes;
        let tables = self.store.table_statistics();
        Some(Usage {
            disk_bytes: space.f_blocks.saturating_mul(space.f_frsize),
            disk_free_bytes: writable_bytes.min(available_bytes.saturating_add(retained_bytes)),
            disk_full: writable_bytes == 0,
            memory: shard_api::memory_usage(),
            restorable_ms: self.restorable_ms(),
            storage: Some(StorageUsage {
                tables: tables.n_tables,
                table_bytes: tables.n_bytes,
                uncompressed_table_bytes: tables.uncompressed_bytes,
                scanned_bytes: tables.uncompressed_scanned_bytes,
                bytes_to_compress: tables.bytes_to_compress,
                tombstones: tables.n_tombstones,
                garbage_bytes: tables.garbage_bytes,
                level0_runs: tables.n_l0_runs,
                compactions: tables.n_compactions,
                retained_log_bytes: retained_bytes,
                expiry_backlog_seconds: self.metrics.expiry_backlog_seconds.get() as u64,
                index_bytes: tables.index_bytes,
                needed_cache_bytes: tables.needed_cache_bytes,
                needed_memory_bytes: tables
                    .needed_cache_bytes
                    .map(|n_bytes| host_bytes_for_cache(n_bytes, self.store.lease().is_some())),
            }),
        })
    }

    fn restorable_ms(&self) -> Option<u64> {
        let marker = self.store.marker().ok()??;
        let is_known = marker.restorable_ms > 0 && marker.is_live(SystemClock::new().unix_ms());
        is_known.then_some(marker.restorable_ms)
    }
}

impl fmt::Debug for UsageMeter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("UsageMeter").finish_non_exhaustive()
    }
}

/// The name, the description and the value of each gauge of the table files.
fn table_gauges(tables: &TableStatistics) -> [(&'static str, &'static str, u64); 9] {
    [
        ("ringkv_tables", "Table files of the store.", tables.n_tables),
        ("ringkv_table_bytes", "Size of the table files.", tables.n_bytes),
        (
            "ringkv_table_uncompressed_bytes",
            "Size that the table files would have without compressed blocks.",
            tables.uncompressed_bytes,
        ),
        (
            "ringkv_table_bytes_to_compress",
            "Size of the table files that are waiting for compression after an upgrade.",
            tables.bytes_to_compress,
        ),
        ("ringkv_table_tombstones", "Deletions in the table files.", tables.n_tombstones),
        (
            "ringkv_garbage_bytes",
            "Estimated space that compaction would free.",
            tables.garbage_bytes,
        ),
        ("ringkv_level0_runs", "Flushes that are waiting for compaction.", tables.n_l0_runs),
        (
            "ringkv_index_bytes",
            "Memory that the indexes of the table files need.",
            tables.index_bytes,
        ),
        (
            "ringkv_needed_cache_bytes",
            "Cache size that would hold those indexes; 0 while they fit.",
            tables.needed_cache_bytes.unwrap_or(0),
        ),
    ]
}

impl Collector for UsageMeter {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 while writes that add data are refused because the disk is full.";
        encoder
            .encode_descriptor("ringkv_disk_full", help, None, MetricType::Gauge)?
            .encode_gauge(&i64::from(self.store.is_disk_full()))?;
        let tables = self.store.table_statistics();
        let log = self.store.retained_log();
        let usage = self.usage();
        for (name, help, value) in table_gauges(&tables).into_iter().chain([
            (
                "ringkv_retained_log_bytes",
                "Flushed log that is kept for an archiver or a lagging replica.",
                log.n_bytes,
            ),
            (
                "ringkv_retained_log_unarchived_bytes",
                "Retained log that has yet to be archived.",
                log.unarchived_bytes,
            ),
            (
                "ringkv_retained_log_limit_bytes",
                "Size beyond which retained log is deleted, even if that leaves a gap.",
                log.limit_bytes,
            ),
            (
                "ringkv_restorable_timestamp_seconds",
                "Time of the newest restore point; 0 if no archiver has reported one for a day.",
                usage.and_then(|usage| usage.restorable_ms).unwrap_or(0) / 1_000,
            ),
        ]) {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&value.cast_signed())?;
        }
        let help = "Compactions of table files.";
        ConstCounter::new(tables.n_compactions).encode(encoder.encode_descriptor(
            "ringkv_compactions",
            help,
            None,
            MetricType::Counter,
        )?)?;
        let Some(usage) = usage else { return Ok(()) };
        let help = "Fraction of the disk that is used or reserved. Writes are refused at 1.";
        let mut gauge =
            encoder.encode_descriptor("ringkv_disk_used_ratio", help, None, MetricType::Gauge)?;
        gauge.encode_gauge(&usage.disk_used_share())
    }
}
