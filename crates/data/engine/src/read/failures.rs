//! Shell. Counts failed reads of stored data and logs them at a limited rate. The error itself is
//! returned to the caller of the read.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use shell::log_limiter::LogLimiter;

use crate::StoreError;

/// Minimum interval between log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const REMEDY: &str =
    "check the disk; data that stays unreadable can only be restored from a backup";

/// The number of failed reads and the latest error. Clones share their state.
#[derive(Clone, Debug)]
pub struct ReadFailures {
    count: Counter,
    last: Arc<Mutex<(Option<String>, LogLimiter)>>,
}

impl Default for ReadFailures {
    fn default() -> Self {
        let last = Arc::new(Mutex::new((None, LogLimiter::new(LOG_INTERVAL))));
        Self { count: Counter::default(), last }
    }
}

impl ReadFailures {
    /// Records a failed read. One that would have blocked, or whose snapshot has been revoked, is
    /// no sign of damage.
    pub fn record(&self, error: &StoreError) {
        if matches!(error, StoreError::WouldBlock | StoreError::SnapshotRevoked(_)) {
            return;
        }
        let n_failures = self.count.inc() + 1;
        let (last, limiter) = &mut *self.last.lock();
        *last = Some(error.to_string());
        if limiter.record().is_some() {
            tracing::error!(%error, n_failures, remedy = REMEDY, "stored data cannot be read");
        }
    }

    /// Returns the counter of failed reads since startup.
    pub fn count(&self) -> Counter {
        self.count.clone()
    }

    /// Returns the latest error message with a suggested remedy, if any read has failed.
    pub fn last(&self) -> Option<String> {
        self.last.lock().0.as_ref().map(|error| format!("{error}; {REMEDY}"))
    }
}
