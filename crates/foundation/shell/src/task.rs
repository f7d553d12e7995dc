//! Shell. Spawns the tasks of a storage process. In production these are tokio's own functions.
//!
//! In a simulation, the processes of one machine share a runtime. A task that is spawned here
//! belongs to the process that spawns it, so it dies and freezes with that process.

#[cfg(feature = "simulation")]
use tokio::task::JoinHandle;
#[cfg(not(feature = "simulation"))]
pub use tokio::task::{spawn, spawn_local};

/// Ties a future to the current process, before it is spawned on a `JoinSet` or a `TaskTracker`.
#[cfg(not(feature = "simulation"))]
pub const fn inherit<F: Future>(future: F) -> F {
    future
}

/// Ties a future to the current process, before it is spawned on a `JoinSet` or a `TaskTracker`.
#[cfg(feature = "simulation")]
pub fn inherit<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let future = Box::pin(future);
    let adopted = match crate::simulation::Process::current() {
        Some(process) => Ok(process.adopt(future)),
        None => Err(future),
    };
    async move {
        match adopted {
            Ok(adopted) => adopted.await,
            Err(future) => future.await,
        }
    }
}

/// Spawns a task of the current process.
#[cfg(feature = "simulation")]
pub fn spawn<F: Future<Output: Send> + Send + 'static>(future: F) -> JoinHandle<F::Output> {
    tokio::spawn(inherit(future))
}

/// Spawns a task of the current process on the current `LocalSet`.
#[cfg(feature = "simulation")]
pub fn spawn_local<F: Future + 'static>(future: F) -> JoinHandle<F::Output> {
    tokio::task::spawn_local(inherit(future))
}
