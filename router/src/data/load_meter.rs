//! Shell. Measures the load of the current thread.

use std::time::Duration;

use tokio::runtime::Handle;
use tokio::time::Instant;

use crate::active_workers::policy::Sample;

/// The clocks of a thread at one moment.
pub(super) struct LoadMeter {
    at: Instant,
    busy: Duration,
    cpu: Duration,
}

impl LoadMeter {
    /// Must be called in a single-threaded runtime.
    pub(super) fn start() -> Self {
        // The runtime counts all time that it does not spend waiting for events.
        let busy = Handle::current().metrics().worker_total_busy_duration(0);
        Self { at: Instant::now(), busy, cpu: shell::clock::thread_time() }
    }

    /// The load since the previous sample, without the time for which the thread has `polled`.
    pub(super) fn sample(&mut self, polled: Duration) -> Sample {
        let previous = std::mem::replace(self, Self::start());
        Sample {
            elapsed: self.at - previous.at,
            busy: self.busy.saturating_sub(previous.busy + polled),
            cpu: self.cpu.saturating_sub(previous.cpu + polled),
        }
    }
}
