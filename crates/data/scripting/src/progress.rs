//! Shell. Lets other threads see how long a script has run, and abort it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// The state of the running script, which it exchanges with other threads every few milliseconds.
#[derive(Debug, Default)]
pub struct Progress {
    used_micros: AtomicU64,
    is_killed: AtomicBool,
}

impl Progress {
    /// Prepares for the next script.
    pub fn reset(&self) {
        self.used_micros.store(0, Relaxed);
        self.is_killed.store(false, Relaxed);
    }

    /// How much of its time limit the script has used.
    pub fn used(&self) -> Duration {
        Duration::from_micros(self.used_micros.load(Relaxed))
    }

    /// Aborts the script.
    pub fn kill(&self) {
        self.is_killed.store(true, Relaxed);
    }

    /// Whether [`Self::kill`] has been called.
    pub fn is_killed(&self) -> bool {
        self.is_killed.load(Relaxed)
    }

    /// Sets what [`Self::used`] returns.
    pub fn record(&self, used: Duration) {
        self.used_micros.store(u64::try_from(used.as_micros()).unwrap_or(u64::MAX), Relaxed);
    }
}
