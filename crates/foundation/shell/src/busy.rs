//! Shell. Tells a process that is working on a long command from one that hangs.
//!
//! The state is global because the shards of one process may share a thread, so that a command on
//! one of them delays the others too.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::clock::since_boot;

/// A command that has used less CPU time is not long. In a simulation, none is.
const MIN_CPU_TIME: Duration = Duration::from_millis(20);
/// How long a report stays valid, in addition to the current second.
const VALID_SECONDS: u64 = 2;

/// The last second since boot in which the process counts as busy, plus one.
static BUSY_UNTIL: AtomicU64 = AtomicU64::new(0);

/// Records that a command which has used `cpu_time` so far is still making progress.
pub fn report(cpu_time: Duration) {
    if cpu_time >= MIN_CPU_TIME {
        BUSY_UNTIL.store(since_boot().as_secs() + VALID_SECONDS + 1, Relaxed);
    }
}

/// Whether a long command has made progress in the last few seconds.
pub fn is_busy() -> bool {
    since_boot().as_secs() < BUSY_UNTIL.load(Relaxed)
}
