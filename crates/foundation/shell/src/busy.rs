//! Shell. Tells a process that is working on a long command from one that hangs.
//!
//! The state is global because the shards of one process may share a thread, so that a command on
//! one of them delays the others too.

use std::cell::{Cell, RefCell};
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

/// Work that is done during long commands, for as long as it returns true.
type Callback = Box<dyn FnMut() -> bool>;

thread_local! {
    static IS_IN_SHARD_COMMAND: Cell<bool> = const { Cell::new(false) };
    static CALLBACKS: RefCell<Vec<Callback>> = const { RefCell::new(Vec::new()) };
}

/// Calls `callback` again and again while a shard runs a long command on this thread, until it
/// returns false. No other task of the thread is running then, so it may borrow their state.
pub fn during_long_commands(callback: impl FnMut() -> bool + 'static) {
    CALLBACKS.with_borrow_mut(|callbacks| callbacks.push(Box::new(callback)));
}

/// Records that a shard starts or ends a command that may be long, on this thread.
#[inline]
pub fn set_in_shard_command(is_running: bool) {
    IS_IN_SHARD_COMMAND.set(is_running);
}

/// Whether a shard's command occupies this thread, so that a task that is spawned on it must wait.
pub fn is_in_shard_command() -> bool {
    IS_IN_SHARD_COMMAND.get()
}

/// Records that a command which has used `cpu_time` so far is still making progress.
pub fn report(cpu_time: Duration) {
    if cpu_time >= MIN_CPU_TIME {
        BUSY_UNTIL.store(since_boot().as_secs() + VALID_SECONDS + 1, Relaxed);
        if is_in_shard_command() {
            // They are taken out, in case one of them reports too.
            let mut callbacks = CALLBACKS.take();
            callbacks.retain_mut(|callback| callback());
            CALLBACKS.with_borrow_mut(|added| added.append(&mut callbacks));
        }
    }
}

/// Whether a long command has made progress in the last few seconds.
pub fn is_busy() -> bool {
    since_boot().as_secs() < BUSY_UNTIL.load(Relaxed)
}
