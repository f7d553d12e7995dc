//! Shell. Tells the user of a command why it keeps retrying. All retry loops of a process share one
//! rate limit, because many concurrent requests fail for the same reason.

use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::log_limiter::LogLimiter;

/// Failures are reported once they have lasted for this long, which a failover does not.
pub const QUIET_TIME: Duration = Duration::from_secs(5);

struct Reporter {
    print: fn(&str),
    limiter: LogLimiter,
}

static REPORTER: Mutex<Option<Reporter>> = Mutex::new(None);

/// Sets the function that prints the reports. Until then, there are none.
pub fn print_with(print: fn(&str)) {
    *REPORTER.lock() = Some(Reporter { print, limiter: LogLimiter::default() });
}

/// Reports that an operation, whose first attempt started at `since`, is about to be repeated.
pub fn report(since: Instant, cause: impl Display) {
    if let Some(Reporter { print, limiter }) = &mut *REPORTER.lock()
        && since.elapsed() >= QUIET_TIME
        && limiter.record().is_some()
    {
        print(&format!("still retrying after {} s: {cause}", since.elapsed().as_secs()));
    }
}
