//! Shell. Throttles all of a shard's outgoing handoffs. A configured rate limit always applies.
//! Without one, scans run at full speed on an idle shard and pause between chunks on a busy one.
//!
//! Captured writes (client writes to the moving ranges) count against the limit, but only the scan
//! is delayed, so clients are not blocked. At most one captured byte is charged per scanned byte,
//! so the scan gets at least half of the rate under any write load, and every handoff finishes.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shard_api::Peers;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{PauseDeadline, RateLimit};
use crate::metrics::Metrics;

/// Command rate at or above which the shard counts as busy.
const BUSY_COMMANDS_PER_SECOND: u64 = 1_000;
/// Minimum interval between samples of the command rate.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// Ratio of a pause to the work before it. For a scan, only the read time is measured, which is
/// about a quarter of what a chunk costs the source and the target together.
const PAUSE_FACTOR: u32 = 24;
/// Maximum length of one pause or sleep, after which the rate limit is checked again.
const MAX_SCAN_PAUSE: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Throttle {
    clients: Arc<Metrics>,
    scan_pauses: PauseDeadline,
    limit: RateLimit,
    /// Supplies the current rate limit.
    peers: watch::Receiver<Peers>,
    account: Mutex<Account>,
}

#[derive(Debug)]
struct Account {
    /// Captured bytes that may still be charged before the scan sends its next chunk.
    captured_left: u64,
    clients: Activity,
}

impl Throttle {
    /// Creates a throttle that detects load from the command count in `clients`.
    pub(crate) fn new(
        clients: Arc<Metrics>,
        scan_pauses: PauseDeadline,
        limit: RateLimit,
        peers: watch::Receiver<Peers>,
    ) -> Self {
        let account = Mutex::new(Account { captured_left: 0, clients: Activity::new() });
        Self { clients, scan_pauses, limit, peers, account }
    }

    /// Returns the current rate limit in bytes per second.
    fn rate(&self) -> Option<u64> {
        self.peers.borrow().max_bytes_per_second
    }

    /// Charges a scan chunk of `n_bytes` that took `reading` of CPU time to read.
    pub(crate) fn charge_scan(&self, n_bytes: u64, reading: Duration) {
        let pause = self.pause_after(reading);
        self.account.lock().captured_left = n_bytes;
        match self.rate() {
            None => self.scan_pauses.add(pause, Instant::now()),
            Some(rate) => self.limit.charge(n_bytes, rate, Instant::now()),
        }
    }

    /// Returns how long to pause after `work` of background CPU time. Zero on an idle shard.
    pub(crate) fn pause_after(&self, work: Duration) -> Duration {
        let n_commands = self.clients.total_commands();
        if self.account.lock().clients.is_under_load(Instant::now(), n_commands) {
            work.saturating_mul(PAUSE_FACTOR).min(MAX_SCAN_PAUSE)
        } else {
            Duration::ZERO
        }
    }

    /// Charges captured bytes that are being sent.
    pub(crate) fn charge_captured(&self, n_bytes: u64) {
        let mut account = self.account.lock();
        let charged = n_bytes.min(account.captured_left);
        account.captured_left -= charged;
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

/// Detects client load by sampling the command count, at most once per [`SAMPLE_INTERVAL`].
#[derive(Debug)]
pub(crate) struct Activity {
    sampled_at: Instant,
    n_commands: u64,
    is_busy: bool,
}

impl Activity {
    pub(crate) fn new() -> Self {
        Self { sampled_at: Instant::now(), n_commands: 0, is_busy: false }
    }

    pub(crate) fn is_under_load(&mut self, now: Instant, n_commands: u64) -> bool {
        let since = now.saturating_duration_since(self.sampled_at);
        if since >= SAMPLE_INTERVAL {
            let n_more = n_commands.saturating_sub(self.n_commands);
            let per_second = u128::from(n_more) * 1_000_000 / since.as_micros().max(1);
            self.is_busy = per_second >= u128::from(BUSY_COMMANDS_PER_SECOND);
            (self.sampled_at, self.n_commands) = (now, n_commands);
        }
        self.is_busy
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::registry::Registry;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn throttle() -> (Throttle, watch::Sender<Peers>) {
        let clients = Arc::new(Metrics::register(&mut Registry::default()));
        let (sender, peers) = watch::channel(Peers::default());
        (Throttle::new(clients, PauseDeadline::default(), RateLimit::default(), peers), sender)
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

    #[test]
    fn shard_is_busy_at_or_above_the_threshold_rate() {
        let (begin, second) = (Instant::now(), Duration::from_secs(1));
        for (n_commands, busy) in [(999, false), (1_000, true)] {
            let mut activity = Activity { sampled_at: begin, n_commands: 0, is_busy: false };
            assert_eq!(activity.is_under_load(begin + second, n_commands), busy);
            let soon = begin + second + SAMPLE_INTERVAL / 2;
            assert_eq!(activity.is_under_load(soon, n_commands), busy, "not sampled again yet");
            assert!(!activity.is_under_load(begin + second * 2, n_commands), "no commands since");
        }
    }

    #[test]
    fn scan_pauses_only_under_client_load() {
        let (throttle, peers) = throttle();
        throttle.charge_scan(1_000, 10 * MS);
        assert_eq!(throttle.remaining_delay(), Duration::ZERO);
        throttle.account.lock().clients.is_busy = true;
        throttle.charge_scan(1_000, 10 * MS);
        let remaining_delay = throttle.remaining_delay();
        assert!(
            remaining_delay > 100 * MS && remaining_delay <= 10 * PAUSE_FACTOR * MS,
            "{remaining_delay:?}"
        );
        assert_eq!(throttle.pause_after(Duration::from_secs(10)), MAX_SCAN_PAUSE);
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
