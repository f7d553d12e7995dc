//! Shell. Blocking work, such as disk I/O, and the ways in which it may wait for other threads.
//!
//! A simulation has only one thread, which a real wait would deadlock. There, this module runs the
//! same code in coroutines, and each wait suspends its caller. So code that runs in a simulation
//! must wait only through this module, and take any mutex that is held during a wait with [`lock`].

#[cfg(feature = "simulation")]
mod simulated;
#[cfg(not(feature = "simulation"))]
mod threads;

#[cfg(feature = "simulation")]
use simulated as platform;
#[cfg(not(feature = "simulation"))]
use threads as platform;

pub use platform::{Condvar, Thread, allow, is_allowed, lock, receive, sleep, spawn, start};

/// The work did not complete, because it panicked or the runtime is shutting down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interrupted(String);

impl std::fmt::Display for Interrupted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a blocking task did not complete: {}", self.0)
    }
}

impl std::error::Error for Interrupted {}

/// Runs the work on tokio's blocking pool and returns its result. Once started, it completes even
/// if the future is dropped.
///
/// # Errors
/// The work panicked, or the runtime is shutting down.
pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Interrupted> {
    start(work).await.map_err(|error| Interrupted(error.to_string()))
}
