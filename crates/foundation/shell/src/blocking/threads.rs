//! Shell. Blocking on the operating system's threads.

use std::io;
use std::sync::mpsc::{Receiver, RecvError};
pub use std::thread::sleep;

pub use parking_lot::Condvar;
use parking_lot::{Mutex, MutexGuard};
pub use tokio::task::spawn_blocking as start;

/// A thread started by [`spawn`].
pub type Thread = std::thread::JoinHandle<()>;

/// Runs the work on a new thread.
///
/// # Errors
/// The operating system refuses to start a thread.
pub fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    std::thread::Builder::new().name(name.to_owned()).spawn(work)
}

/// Marks a future that may block the thread that polls it. This matters only in a simulation.
pub const fn allow<F: Future + Send + 'static>(future: F) -> F {
    future
}

/// Whether the caller is able to block, which is always the case outside a simulation.
#[inline]
pub const fn is_allowed() -> bool {
    true
}

/// Locks a mutex whose holder may block.
#[inline]
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// Blocks until the channel has a message.
///
/// # Errors
/// All senders have been dropped.
pub fn receive<T>(receiver: &Receiver<T>) -> Result<T, RecvError> {
    receiver.recv()
}
