//! Shell. Runs blocking work, such as disk I/O, on tokio's blocking pool. A simulation runs it
//! inline instead, between two random delays that let other tasks interleave.

/// The work did not complete, because it panicked or the runtime is shutting down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interrupted(String);

impl std::fmt::Display for Interrupted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a blocking task did not complete: {}", self.0)
    }
}

impl std::error::Error for Interrupted {}

/// Runs the work and returns its result. Once started, it completes even if the future is dropped.
///
/// # Errors
/// The work panicked, or the runtime is shutting down.
#[cfg(not(feature = "simulation"))]
pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Interrupted> {
    tokio::task::spawn_blocking(work).await.map_err(|error| Interrupted(error.to_string()))
}

/// Runs the work inline, with a simulated disk delay before and after.
///
/// # Errors
/// Never fails.
#[cfg(feature = "simulation")]
pub async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Interrupted> {
    crate::simulation::delay().await;
    let done = work();
    crate::simulation::delay().await;
    Ok(done)
}
