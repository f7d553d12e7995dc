//! Shell. Ends a run whose only thread is deadlocked. That thread never sleeps in a healthy run:
//! on a busy machine it waits for a CPU, which the kernel reports as running.

use std::time::Duration;
use std::{fs, process, thread};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The run fails when the thread is asleep at this many checks in a row.
const MAX_CHECKS_ASLEEP: u32 = 10;

/// Watches the main thread from a thread that takes no part in the simulation.
pub(crate) fn start(seed: u64) {
    thread::spawn(move || {
        let mut n_asleep = 0;
        while n_asleep < MAX_CHECKS_ASLEEP {
            thread::sleep(CHECK_INTERVAL);
            n_asleep = if is_main_thread_asleep() { n_asleep + 1 } else { 0 };
        }
        eprintln!(
            "seed {seed}: the simulation's only thread is blocked, and a debugger shows where; \
             wait only through `shell::blocking`, and use its `lock` for a mutex held during a wait"
        );
        process::abort();
    });
}

fn is_main_thread_asleep() -> bool {
    fs::read_to_string("/proc/self/status").is_ok_and(|status| status.contains("State:\tS"))
}
