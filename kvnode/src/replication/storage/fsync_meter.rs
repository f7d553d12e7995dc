//! Shell. Times the fsyncs of the Raft log.

use std::time::Duration;

use consensus::FsyncLatency;
use prometheus_client::metrics::histogram::Histogram;
use shell::clock::{scheduling_delay, since_boot};

#[derive(Default)]
pub(crate) struct FsyncMeter {
    pub(crate) latency: FsyncLatency,
    /// Receives the unadjusted durations, in seconds.
    pub(crate) histogram: Option<Histogram>,
    pub(crate) n_unsynced_bytes: usize,
}

impl FsyncMeter {
    pub(super) fn measure<T>(&mut self, sync: impl FnOnce() -> T) -> T {
        // Waiting for a CPU is not the disk's fault. It is too costly to measure for every fsync,
        // and a single slow one has no consequences.
        let delay_before = self.latency.was_last_slow().then(scheduling_delay);
        let started = since_boot();
        let result = sync();
        let now = since_boot();
        let elapsed = now.saturating_sub(started);
        let delay = delay_before.map_or(Duration::ZERO, |it| scheduling_delay().saturating_sub(it));
        let n_bytes = std::mem::take(&mut self.n_unsynced_bytes);
        self.latency.record(elapsed.saturating_sub(delay), n_bytes, now);
        if let Some(histogram) = &self.histogram {
            histogram.observe(elapsed.as_secs_f64());
        }
        result
    }
}
