//! Shell. Simulated randomness, disk latency and clock skew. All state is local to the simulation's
//! thread and determined by the seed.

mod drift;
mod process;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

pub use crate::coroutine::{block_on, suspendable};
use crate::splitmix::SplitMix64;
pub use drift::{set_clock_drift, since_boot_of};
pub use process::Process;

thread_local! {
    static RANDOM: RefCell<SplitMix64> = const { RefCell::new(SplitMix64::new(1)) };
    static MAX_DISK_DELAY: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static CLOCK_OFFSETS: RefCell<BTreeMap<IpAddr, i64>> = const { RefCell::new(BTreeMap::new()) };
}

/// Resets the state for a new simulation with this seed.
pub fn seed(seed: u64) {
    RANDOM.set(SplitMix64::new(seed));
    MAX_DISK_DELAY.set(Duration::ZERO);
    CLOCK_OFFSETS.take();
    drift::reset();
}

/// 64 random bits.
pub fn next_u64() -> u64 {
    RANDOM.with_borrow_mut(SplitMix64::next_u64)
}

/// Sets the maximum delay before and after each piece of blocking work.
pub fn set_max_disk_delay(max_delay: Duration) {
    MAX_DISK_DELAY.set(max_delay);
}

/// Sets the skew of a host's wall clock from the simulation's clock, in milliseconds.
pub fn set_clock_offset(host: IpAddr, offset_ms: i64) {
    CLOCK_OFFSETS.with_borrow_mut(|offsets| offsets.insert(host, offset_ms));
}

/// The skew of a host's wall clock, in milliseconds.
pub fn clock_offset(host: IpAddr) -> i64 {
    CLOCK_OFFSETS.with_borrow(|offsets| offsets.get(&host).copied().unwrap_or(0))
}

/// The wall clock of the current process.
pub(crate) fn since_epoch() -> Duration {
    let now = turmoil::since_epoch().unwrap_or_default();
    let offset_ms = Process::current().map_or(0, |process| clock_offset(process.machine()));
    let offset = Duration::from_millis(offset_ms.unsigned_abs());
    if offset_ms < 0 { now.saturating_sub(offset) } else { now + offset }
}

/// The monotonic clock of the current process.
pub(crate) fn since_boot() -> Duration {
    let now = turmoil::sim_elapsed().unwrap_or_default();
    Process::current().map_or(now, |process| since_boot_of(process.machine(), now))
}

/// Sleeps for a random disk latency.
pub async fn delay() {
    let max_delay_us = u64::try_from(MAX_DISK_DELAY.get().as_micros()).unwrap_or(u64::MAX);
    if max_delay_us > 0 {
        tokio::time::sleep(Duration::from_micros(next_u64() % max_delay_us)).await;
    }
}
