//! Shell. Exports whether a shard's store refuses writes for lack of space.

use std::fmt;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use store::Store;

/// Asks the store at each scrape, because its threshold depends on its background work.
pub(crate) struct DiskMetrics(pub(crate) Store);

impl fmt::Debug for DiskMetrics {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("DiskMetrics").finish_non_exhaustive()
    }
}

impl Collector for DiskMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "1 while writes that add data are refused because the disk is full.";
        let mut gauge =
            encoder.encode_descriptor("ringkv_disk_full", help, None, MetricType::Gauge)?;
        gauge.encode_gauge(&i64::from(self.0.is_disk_full()))
    }
}
