//! Shell. Reads of stored data that failed. Whoever asked has an error; here they are counted, and
//! told without a flood.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use shell::seldom::Seldom;

use crate::StoreError;

/// So long after a line in the log the next one may come.
const LOG_PAUSE: Duration = Duration::from_secs(60);
const REMEDY: &str =
    "check the disk; what stays unreadable is only in a copy of the data directory";

/// See the module. Clones are the same one.
#[derive(Clone, Debug)]
pub struct ReadFailures {
    count: Counter,
    last: Arc<Mutex<(Option<String>, Seldom)>>,
}

impl Default for ReadFailures {
    fn default() -> Self {
        let last = Arc::new(Mutex::new((None, Seldom::new(LOG_PAUSE))));
        Self { count: Counter::default(), last }
    }
}

impl ReadFailures {
    /// Records a failed read.
    pub fn note(&self, error: &StoreError) {
        let n_failures = self.count.inc() + 1;
        let (last, log) = &mut *self.last.lock();
        *last = Some(error.to_string());
        if log.tell().is_some() {
            tracing::error!(%error, n_failures, remedy = REMEDY, "stored data cannot be read");
        }
    }

    /// How many there were since the start.
    pub fn count(&self) -> Counter {
        self.count.clone()
    }

    /// What the last one since the start said, and what to do.
    pub fn last(&self) -> Option<String> {
        self.last.lock().0.as_ref().map(|error| format!("{error}; {REMEDY}"))
    }
}
