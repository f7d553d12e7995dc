//! Shell. Prometheus metrics for handoffs.

use std::sync::atomic::AtomicU64;
use std::time::Duration;

use hdrhistogram::Histogram as HdrHistogram;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::metrics::{Labelled, register, register_with_unit};

/// Upper limit of the pause histogram: one hour.
const MAX_PAUSE_US: u64 = 3_600_000_000;

/// Counts handoffs and their bytes, and measures how long they pause writes.
#[derive(Debug)]
pub(crate) struct HandoffMetrics {
    exact: Mutex<Option<HdrHistogram<u64>>>,
    pause_seconds: Histogram,
    /// Gauges for the median, 99th percentile and maximum pause.
    quantiles: [(f64, Gauge<f64, AtomicU64>); 3],
    pub(super) keys_received: Counter,
    pub(super) bytes_received: Counter,
    pub(super) bytes_streamed: Counter,
    pub(super) given: Counter,
    pub(super) dropped: Counter,
}

impl HandoffMetrics {
    pub(crate) fn register(registry: &mut Registry) -> Self {
        let registry = registry.sub_registry_with_prefix("ringkv_handoff");
        let pause_seconds = register_with_unit(
            registry,
            "pause",
            "Time from freezing ranges at the source until the target's decision arrived",
            Unit::Seconds,
            Histogram::new(exponential_buckets(0.000_5, 1.5, 24)),
        );
        let quantiles = register_with_unit(
            registry,
            "pause_quantile",
            "Median, 99th percentile and maximum of handoff pauses since startup",
            Unit::Seconds,
            Labelled::<Gauge<f64, AtomicU64>>::default(),
        );
        let of = |quantile| quantiles.get_or_create(&[("quantile", quantile)]).clone();
        Self {
            exact: Mutex::new(HdrHistogram::new_with_bounds(1, MAX_PAUSE_US, 3).ok()),
            pause_seconds,
            quantiles: [(0.5, of("0.5")), (0.99, of("0.99")), (1.0, of("1"))],
            keys_received: register(registry, "keys_received", "Live keys received"),
            bytes_received: register(
                registry,
                "bytes_received",
                "Bytes of keys and values received",
            ),
            bytes_streamed: register(registry, "bytes_streamed", "Bytes streamed"),
            given: register(registry, "given", "Handoffs completed as the source"),
            dropped: register(registry, "dropped", "Handoffs aborted as the source"),
        }
    }

    pub(crate) fn record_pause(&self, pause: Duration) {
        self.pause_seconds.observe(pause.as_secs_f64());
        let us = u64::try_from(pause.as_micros()).unwrap_or(u64::MAX);
        if let Some(exact) = self.exact.lock().as_mut() {
            exact.saturating_record(us);
            for (quantile, gauge) in &self.quantiles {
                let us = exact.value_at_quantile(*quantile);
                gauge.set(Duration::from_micros(us).as_secs_f64());
            }
        }
    }
}
