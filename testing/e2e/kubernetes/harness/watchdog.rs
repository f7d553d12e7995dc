//! Shell. Limits how long a scenario may run.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;
use std::{process, thread};

use super::settings::is_long;

/// The time limit of a scenario. It is meant to catch hangs, not slow machines.
pub(crate) fn default_limit() -> Duration {
    if is_long() { Duration::from_hours(2) } else { Duration::from_mins(20) }
}

/// Runs `body`, and ends the whole test program if it exceeds `limit`. A thread cannot be
/// cancelled, and later scenarios could not use a cluster whose faults were never reverted.
pub(crate) fn within<T>(limit: Duration, body: impl FnOnce() -> T) -> T {
    let test = thread::current();
    let (_running, ended) = channel::<()>();
    thread::spawn(move || {
        if ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
            println!("Error: {} timed out after {limit:?}", test.name().unwrap_or("a scenario"));
            process::exit(1);
        }
    });
    body()
}
