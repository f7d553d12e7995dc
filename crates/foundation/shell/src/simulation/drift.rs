//! Shell. The monotonic clocks of simulated machines, which may run fast or slow.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

const MILLION: u32 = 1_000_000;

thread_local! {
    static CLOCKS: RefCell<BTreeMap<IpAddr, DriftingClock>> =
        const { RefCell::new(BTreeMap::new()) };
}

struct DriftingClock {
    /// The simulation's time at which the rate was set.
    changed_at: Duration,
    /// What the clock showed at that time.
    reading: Duration,
    /// Microseconds on this clock for each second of the simulation.
    rate: u32,
}

pub(super) fn reset() {
    CLOCKS.take();
}

/// Makes a machine's monotonic clock run fast, or slow if the drift is negative. `now` is the
/// simulation's time. The clock does not jump, and tokio's timers are not affected.
pub fn set_clock_drift(machine: IpAddr, parts_per_million: i64, now: Duration) {
    let rate = u32::try_from(i64::from(MILLION) + parts_per_million).unwrap_or(0);
    let clock = DriftingClock { changed_at: now, reading: since_boot_of(machine, now), rate };
    CLOCKS.with_borrow_mut(|clocks| clocks.insert(machine, clock));
}

/// What a machine's monotonic clock shows at the simulation's time `now`.
pub fn since_boot_of(machine: IpAddr, now: Duration) -> Duration {
    CLOCKS.with_borrow(|clocks| match clocks.get(&machine) {
        Some(clock) => clock.reading + now.saturating_sub(clock.changed_at) * clock.rate / MILLION,
        None => now,
    })
}
