//! Shell. How fast this node streams, over all its handoffs: by a bound on bytes a second, where
//! there is one; else at full speed while no clients are served, and with rests between pieces
//! beside clients.
//!
//! What was captured is charged and never waits, as writers would wait for it; the scan pays for
//! both. But it pays at most twice its own bytes: however much is written, it goes on at half the
//! bound, and so every handoff ends.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use shard_api::Peers;
use tokio::sync::watch;
use tokio::time::Instant;

use super::{RateLimit, Rests};
use crate::metrics::Metrics;

/// From how many commands a second on clients count as being served.
const BUSY_COMMANDS_PER_SECOND: u64 = 1_000;
/// How often it is looked at how many there were.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// How many times longer than a piece of work the rest after it is. Of a scan only the reading is
/// known here, about a quarter of what a piece costs on both sides.
const REST_FACTOR: u32 = 24;
/// The longest rest, after which it is looked at again whether there is a bound.
const MAX_REST: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct Throttle {
    clients: Arc<Metrics>,
    rests: Rests,
    limit: RateLimit,
    /// With the bound on bytes a second.
    peers: watch::Receiver<Peers>,
    account: Mutex<Account>,
}

#[derive(Debug)]
struct Account {
    /// How many captured bytes may still be charged before the scan has sent more.
    captured_left: u64,
    clients: Activity,
}

impl Throttle {
    /// Counts the commands of these metrics.
    pub(crate) fn new(
        clients: Arc<Metrics>,
        rests: Rests,
        limit: RateLimit,
        peers: watch::Receiver<Peers>,
    ) -> Self {
        let activity = Activity { looked_at: Instant::now(), n_commands: 0, is_busy: false };
        let account = Mutex::new(Account { captured_left: 0, clients: activity });
        Self { clients, rests, limit, peers, account }
    }

    /// The bound that is in force now, in bytes per second.
    fn rate(&self) -> Option<u64> {
        self.peers.borrow().max_bytes_per_second
    }

    /// Counts bytes of the scan that are sent, and which it took so long to read.
    pub(crate) fn charge_scan(&self, n_bytes: u64, reading: Duration) {
        let rest = self.rest_after(reading);
        self.account.lock().captured_left = n_bytes;
        match self.rate() {
            None => self.rests.add(rest, Instant::now()),
            Some(rate) => self.limit.charge(n_bytes, rate, Instant::now()),
        }
    }

    /// For how long to leave the processors to clients after so much work in the background.
    pub(crate) fn rest_after(&self, work: Duration) -> Duration {
        let n_commands = self.clients.total_commands();
        if self.account.lock().clients.are_served(Instant::now(), n_commands) {
            work.saturating_mul(REST_FACTOR).min(MAX_REST)
        } else {
            Duration::ZERO
        }
    }

    /// Counts captured bytes that are sent.
    pub(crate) fn charge_captured(&self, n_bytes: u64) {
        let mut account = self.account.lock();
        let charged = n_bytes.min(account.captured_left);
        account.captured_left -= charged;
        if let Some(rate) = self.rate() {
            self.limit.charge(charged, rate, Instant::now());
        }
    }

    /// Returns when nothing is owed.
    pub(crate) async fn ready(&self) {
        while !self.is_ready() {
            tokio::time::sleep(self.owed().min(MAX_REST)).await;
        }
    }

    /// Whether nothing is owed.
    pub(crate) fn is_ready(&self) -> bool {
        self.owed().is_zero()
    }

    fn owed(&self) -> Duration {
        match self.rate() {
            None => self.rests.left(Instant::now()),
            Some(rate) => self.limit.owed(rate, Instant::now()),
        }
    }
}

/// Whether clients are served, by a look that is not much older than [`LOOK_EVERY`].
#[derive(Debug)]
struct Activity {
    looked_at: Instant,
    n_commands: u64,
    is_busy: bool,
}

impl Activity {
    fn are_served(&mut self, now: Instant, n_commands: u64) -> bool {
        let since = now.saturating_duration_since(self.looked_at);
        if since >= LOOK_EVERY {
            let n_more = n_commands.saturating_sub(self.n_commands);
            let per_second = u128::from(n_more) * 1_000_000 / since.as_micros().max(1);
            self.is_busy = per_second >= u128::from(BUSY_COMMANDS_PER_SECOND);
            (self.looked_at, self.n_commands) = (now, n_commands);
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
        (Throttle::new(clients, Rests::default(), RateLimit::default(), peers), sender)
    }

    fn set_rate(peers: &watch::Sender<Peers>, max_bytes_per_second: Option<u64>) {
        peers.send_modify(|peers| peers.max_bytes_per_second = max_bytes_per_second);
    }

    #[test]
    fn captured_bytes_at_most_halve_the_scan() {
        let (throttle, peers) = throttle();
        set_rate(&peers, Some(10_000));
        throttle.charge_captured(1_000_000);
        assert_eq!(throttle.owed(), Duration::ZERO);
        throttle.charge_scan(1_000, Duration::ZERO);
        throttle.charge_captured(600);
        throttle.charge_captured(1_000_000);
        assert!(throttle.owed() <= 200 * MS, "{:?}", throttle.owed());
    }

    #[test]
    fn a_scan_waits_for_what_a_snapshot_has_sent() {
        let (throttle, peers) = throttle();
        set_rate(&peers, Some(1_024));
        assert!(throttle.is_ready());
        throttle.limit.charge(1 << 30, 1_024, Instant::now());
        assert!(!throttle.is_ready());
    }

    #[test]
    fn clients_are_served_from_so_many_commands_a_second_on() {
        let (begin, second) = (Instant::now(), Duration::from_secs(1));
        for (n_commands, busy) in [(999, false), (1_000, true)] {
            let mut activity = Activity { looked_at: begin, n_commands: 0, is_busy: false };
            assert_eq!(activity.are_served(begin + second, n_commands), busy);
            let soon = begin + second + LOOK_EVERY / 2;
            assert_eq!(activity.are_served(soon, n_commands), busy, "not looked at again yet");
            assert!(!activity.are_served(begin + second * 2, n_commands), "none since");
        }
    }

    #[test]
    fn a_scan_rests_beside_clients_only() {
        let (throttle, peers) = throttle();
        throttle.charge_scan(1_000, 10 * MS);
        assert_eq!(throttle.owed(), Duration::ZERO);
        throttle.account.lock().clients.is_busy = true;
        throttle.charge_scan(1_000, 10 * MS);
        let owed = throttle.owed();
        assert!(owed > 100 * MS && owed <= 10 * REST_FACTOR * MS, "{owed:?}");
        assert_eq!(throttle.rest_after(Duration::from_secs(10)), MAX_REST);
        set_rate(&peers, Some(u64::MAX));
        assert!(throttle.owed() <= MS, "a bound says how fast, clients or not");
        throttle.charge_scan(1_000, 10 * MS);
        set_rate(&peers, None);
        assert!(throttle.owed() <= owed, "no rests are left from a time with a bound");
    }
}
