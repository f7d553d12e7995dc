//! Shell. Tracks whether routers are long-polling this process.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use shell::clock::since_boot;

/// How long a poll counts. A router starts a new one every second.
const VALID_MS: u64 = 1_500;

/// Whether a router has polled recently. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct RouterContact {
    /// When the latest poll stops counting, in milliseconds since boot.
    until_ms: Arc<AtomicU64>,
}

impl RouterContact {
    /// The contact of a process that is itself a router.
    pub(crate) fn permanent() -> Self {
        Self { until_ms: Arc::new(AtomicU64::new(u64::MAX)) }
    }

    /// Records the arrival of a router's poll.
    pub fn record(&self) {
        self.until_ms.fetch_max(now_ms().saturating_add(VALID_MS), Relaxed);
    }

    /// Whether some router is still polling.
    #[must_use]
    pub fn is_recent(&self) -> bool {
        now_ms() < self.until_ms.load(Relaxed)
    }
}

fn now_ms() -> u64 {
    u64::try_from(since_boot().as_millis()).unwrap_or(u64::MAX)
}
