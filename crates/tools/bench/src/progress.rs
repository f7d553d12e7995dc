//! Pure. The progress of a run, shared with the code that displays it.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The phase of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    /// Opening the connections.
    #[default]
    Connecting,
    /// Writing every key.
    Preloading,
    /// Applying load without measuring it.
    WarmingUp,
    /// Applying and measuring load.
    Measuring,
}

/// Progress counters that a run updates and other threads read.
#[derive(Debug, Default)]
pub struct Progress {
    phase: Mutex<Phase>,
    replies: AtomicU64,
}

impl Progress {
    /// Returns the current phase and the number of requests completed in it.
    pub fn snapshot(&self) -> (Phase, u64) {
        (*self.phase(), self.replies.load(Ordering::Relaxed))
    }

    pub(crate) fn enter(&self, phase: Phase) {
        *self.phase() = phase;
        self.replies.store(0, Ordering::Relaxed);
    }

    pub(crate) fn add(&self, replies: u64) {
        self.replies.fetch_add(replies, Ordering::Relaxed);
    }

    fn phase(&self) -> MutexGuard<'_, Phase> {
        self.phase.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
