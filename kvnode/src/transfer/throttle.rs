//! Shell. Throttles all of a shard's outgoing handoffs. A configured rate limit always applies.
//! Without one, scans run at full speed on an idle shard and pause between chunks on a busy one.
//!
//! Captured writes (client writes to the moving ranges) count against the limit, but only the scan
//! is delayed, so clients are not blocked. At most one captured byte is charged per scanned byte,
//! so the scan gets at least half of the rate under any write load, and every handoff finishes.

use std::time::Duration;

use parking_lot::Mutex;
use shard_api::Peers;
use store::{Pacer, Task};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{PauseDeadline, RateLimit};

/// Maximum length of one pause or sleep, after which the rate limit is checked again.
const MAX_SCAN_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Throttle {
    pacer: Pacer,
    scan_pauses: PauseDeadline,
    limit: RateLimit,
    /// Supplies the current rate limit.
    peers: watch::Receiver<Peers>,
    /// Captured bytes that may still be charged before the scan sends its next chunk.
    captured_left: Mutex<u64>,
}

impl Throttle {
    pub(crate) const fn new(
        pacer: Pacer,
        scan_pauses: PauseDeadline,
        limit: RateLimit,
        peers: watch::Receiver<Peers>,
    ) -> Self {
        Self { pacer, scan_pauses, limit, peers, captured_left: Mutex::new(0) }
    }

    /// Returns the current rate limit in bytes per second.
    fn rate(&self) -> Option<u64> {
        self.peers.borrow().max_bytes_per_second
    }

    /// Charges a scan chunk of `n_bytes` that took `reading` of CPU time to read.
    pub(crate) fn charge_scan(&self, n_bytes: u64, reading: Duration) {
        *self.captured_left.lock() = n_bytes;
        match self.rate() {
            None => self.scan_pauses.add(self.pause_after(Task::Handoff, reading), Instant::now()),
            Some(rate) => self.limit.charge(n_bytes, rate, Instant::now()),
        }
    }

    /// Returns how long to pause after `work` of background CPU time. Zero on an idle shard.
    pub(crate) fn pause_after(&self, task: Task, work: Duration) -> Duration {
        self.pacer.pause_after(task, work).min(MAX_SCAN_PAUSE)
    }

    /// Charges captured bytes that are being sent.
    pub(crate) fn charge_captured(&self, n_bytes: u64) {
        let mut captured_left = self.captured_left.lock();
        let charged = n_bytes.min(*captured_left);
        *captured_left -= charged;
        if let Some(rate) = self.rate() {
            self.limit.charge(charged, rate, Instant::now());
        }
    }

    /// Waits until the next chunk may be sent.
    pub(crate) async fn ready(&self) {
        while !self.is_ready() {
            tokio::time::sleep(self.remaining_delay().min(MAX_SCAN_PAUSE)).await;
        }
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.remaining_delay().is_zero()
    }

    fn remaining_delay(&self) -> Duration {
        match self.rate() {
            None => self.scan_pauses.remaining(Instant::now()),
            Some(rate) => self.limit.owed(rate, Instant::now()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn throttle() -> (Throttle, watch::Sender<Peers>) {
        let (sender, peers) = watch::channel(Peers::default());
        (
            Throttle::new(Pacer::default(), PauseDeadline::default(), RateLimit::default(), peers),
            sender,
        )
    }

    fn set_rate(peers: &watch::Sender<Peers>, max_bytes_per_second: Option<u64>) {
        peers.send_modify(|peers| peers.max_bytes_per_second = max_bytes_per_second);
    }

    #[test]
    fn captured_bytes_at_most_halve_the_scan() {
        let (throttle, peers) = throttle();
        set_rate(&peers, Some(10_000));
        throttle.charge_captured(1_000_000);
        assert_eq!(throttle.remaining_delay(), Duration::ZERO);
        throttle.charge_scan(1_000, Duration::ZERO);
        throttle.charge_captured(600);
        throttle.charge_captured(1_000_000);
        assert!(throttle.remaining_delay() <= 200 * MS, "{:?}", throttle.remaining_delay());
    }

    #[test]
    fn scan_shares_the_rate_limit_with_snapshots() {
        let (throttle, peers) = throttle();
        set_rate(&peers, Some(1_024));
        assert!(throttle.is_ready());
        throttle.limit.charge(1 << 30, 1_024, Instant::now());
        assert!(!throttle.is_ready());
    }

    #[tokio::test(start_paused = true)]
    async fn scan_pauses_only_under_client_load() {
        let (throttle, peers) = throttle();
        throttle.charge_scan(1_000, 10 * MS);
        assert_eq!(throttle.remaining_delay(), Duration::ZERO);
        let started = Instant::now();
        throttle.pacer.watch_clients(move || started.elapsed().as_micros() as u64);
        tokio::time::advance(1_000 * MS).await;
        throttle.charge_scan(1_000, 10 * MS);
        let remaining_delay = throttle.remaining_delay();
        assert_eq!(remaining_delay, 240 * MS);
        assert_eq!(throttle.pause_after(Task::Trim, Duration::from_secs(10)), MAX_SCAN_PAUSE);
        set_rate(&peers, Some(u64::MAX));
        assert!(throttle.remaining_delay() <= MS, "a rate limit replaces the pauses");
        throttle.charge_scan(1_000, 10 * MS);
        set_rate(&peers, None);
        assert!(
            throttle.remaining_delay() <= remaining_delay,
            "no pauses accrue under a rate limit"
        );
    }
}
