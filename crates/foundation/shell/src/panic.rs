//! Shell. Aborts the process on a panic in any thread, because its state can no longer be trusted.

use std::panic;
use std::process;

/// Installs a hook that reports a panic as usual and then aborts without unwinding. Unlike `panic =
/// "abort"`, this also works in the profile of the tests, which must unwind.
pub fn abort_on_panic() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        report(info);
        process::abort();
    }));
}
