//! Shell. Clocks, behind a trait so that tests can control time.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

// Unlike std's `Instant`, tokio's follows simulated time.
use tokio::time::Instant;

#[cfg(feature = "simulation")]
use crate::simulation::since_epoch;

/// A source of time.
pub trait Clock: Send + Sync {
    /// Wall-clock time in milliseconds since the Unix epoch. It may jump in either direction.
    fn unix_ms(&self) -> u64;

    /// Like [`Self::unix_ms`], in microseconds.
    fn unix_micros(&self) -> u64 {
        self.unix_ms().saturating_mul(1_000)
    }

    /// Time since an arbitrary moment. It never decreases.
    fn monotonic(&self) -> Duration;
}

/// A clock for tests, which advances only on request. Its wall clock can be skewed.
#[derive(Debug, Default)]
pub struct TestClock {
    elapsed_ms: AtomicU64,
    skew_ms: AtomicU64,
}

impl TestClock {
    /// Advances both clocks, in milliseconds.
    pub fn advance(&self, ms: u64) {
        self.elapsed_ms.fetch_add(ms, Ordering::SeqCst);
    }

    /// Sets the wall clock's skew in milliseconds. Pass a negative skew in two's complement.
    pub fn set_skew(&self, ms: u64) {
        self.skew_ms.store(ms, Ordering::SeqCst);
    }

    /// Advances the monotonic clock by a minute, and sets the wall clock to `unix_ms`.
    pub fn set(&self, unix_ms: u64) {
        self.advance(60_000);
        self.set_skew(unix_ms.wrapping_sub(self.elapsed_ms.load(Ordering::SeqCst)));
    }
}

impl Clock for TestClock {
    fn unix_ms(&self) -> u64 {
        self.elapsed_ms.load(Ordering::SeqCst).wrapping_add(self.skew_ms.load(Ordering::SeqCst))
    }

    fn monotonic(&self) -> Duration {
        Duration::from_millis(self.elapsed_ms.load(Ordering::SeqCst))
    }
}

/// The clocks of the operating system.
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Creates a clock whose monotonic time starts now.
    pub fn new() -> Self {
        Self { start: Instant::now() }
    }
}

/// The system's wall-clock time in seconds since the Unix epoch, as certificates state it.
pub fn unix_seconds() -> i64 {
    (SystemClock::new().unix_ms() / 1_000).cast_signed()
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    fn unix_ms(&self) -> u64 {
        u64::try_from(since_epoch().as_millis()).unwrap_or(u64::MAX)
    }

    fn unix_micros(&self) -> u64 {
        u64::try_from(since_epoch().as_micros()).unwrap_or(u64::MAX)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

/// Time since boot, including time spent suspended on Linux. In a simulation, the drifting clock
/// of the current machine.
pub fn since_boot() -> Duration {
    #[cfg(all(target_os = "linux", not(feature = "simulation")))]
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    #[cfg(all(not(target_os = "linux"), not(feature = "simulation")))]
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    #[cfg(feature = "simulation")]
    let time = crate::simulation::since_boot();
    time.try_into().unwrap_or_default()
}

/// CPU time used by the calling thread. Always zero in a simulation.
pub fn thread_time() -> Duration {
    if cfg!(feature = "simulation") {
        return Duration::ZERO;
    }
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().unwrap_or_default()
}

/// How long the calling thread has waited for a CPU in total, which includes throttling by a quota.
/// It is zero in a simulation, and if the kernel does not report it. Each call reads a file.
pub fn scheduling_delay() -> Duration {
    if cfg!(feature = "simulation") {
        return Duration::ZERO;
    }
    let statistics = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    let nanoseconds = statistics.split(' ').nth(1).and_then(|field| field.parse().ok());
    Duration::from_nanos(nanoseconds.unwrap_or(0))
}

#[cfg(not(feature = "simulation"))]
fn since_epoch() -> Duration {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default()
}
