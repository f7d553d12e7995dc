//! Shell. The metrics of snapshots for backups and exports.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::metrics::{register, register_with_unit};

#[derive(Debug)]
pub(crate) struct SnapshotMetrics {
    pub(super) open: Gauge,
    pub(super) holds: Counter,
    pub(super) pause_seconds: Histogram,
    pub(super) read_bytes: Counter,
}

impl SnapshotMetrics {
    /// `open` is shared with the components that postpone work while a snapshot is open.
    pub(crate) fn register(registry: &mut Registry, open: Gauge) -> Self {
        let registry = registry.sub_registry_with_prefix("ringkv");
        registry.register("snapshots_open", "Snapshots open for backups or exports", open.clone());
        Self {
            open,
            holds: register(
                registry,
                "snapshot_holds",
                "Times that commands were held for a snapshot, whether or not it was confirmed",
            ),
            pause_seconds: register_with_unit(
                registry,
                "snapshot_pause",
                "Time for which commands were held for a confirmed snapshot",
                Unit::Seconds,
                Histogram::new(exponential_buckets(0.000_5, 2.0, 13)),
            ),
            read_bytes: register_with_unit(
                registry,
                "snapshot_read",
                "Bytes read from snapshots for backups or exports",
                Unit::Bytes,
                Counter::default(),
            ),
        }
    }
}
