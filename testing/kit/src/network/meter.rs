//! Pure. Counts the bytes and the sequential round trips that pass through the proxy.
//!
//! Round trips are counted with a logical clock. A request is stamped with the clock plus one, and
//! its reply advances the clock to that stamp. Parallel requests therefore count once.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;

/// The totals of all connections. See [`crate::profile::Costs`].
#[derive(Default)]
pub(crate) struct Totals {
    pub(crate) round_trips: AtomicU64,
    pub(crate) request_bytes: AtomicU64,
    pub(crate) network_bytes: AtomicU64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    ToServer,
    ToClient,
}

/// What a connection is for, as its first two commands show.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Unknown,
    /// A router has connected to a shard.
    Handshake,
    Requests,
    /// Replication, handoffs, HTTP, or a router's long poll or feed.
    Other,
}

/// Counts one connection.
pub(super) struct Meter<'a> {
    totals: &'a Totals,
    purpose: Cell<Purpose>,
    /// The stamp of the latest request.
    stamp: Cell<u64>,
}

impl<'a> Meter<'a> {
    pub(super) const fn new(totals: &'a Totals) -> Self {
        Self { totals, purpose: Cell::new(Purpose::Unknown), stamp: Cell::new(0) }
    }

    /// Records bytes that have left their sender.
    pub(super) fn sent(&self, direction: Direction, bytes: &[u8]) {
        if direction == Direction::ToServer {
            self.classify(bytes);
            self.stamp.set(self.totals.round_trips.load(SeqCst) + 1);
        }
        self.totals.network_bytes.fetch_add(bytes.len() as u64, SeqCst);
        if self.purpose.get() == Purpose::Requests {
            self.totals.request_bytes.fetch_add(bytes.len() as u64, SeqCst);
        }
    }

    /// Records that bytes are about to reach their receiver.
    pub(super) fn arriving(&self, direction: Direction) {
        if direction == Direction::ToClient && self.purpose.get() == Purpose::Requests {
            self.totals.round_trips.fetch_max(self.stamp.get(), SeqCst);
        }
    }

    fn classify(&self, bytes: &[u8]) {
        // The name of a command follows the length of its array and its own length.
        let name = || bytes.split(|byte| *byte == b'\n').nth(2).map(<[u8]>::trim_ascii_end);
        self.purpose.set(match self.purpose.get() {
            Purpose::Unknown if matches!(name(), Some(b"RINGKV.HELLO")) => Purpose::Handshake,
            Purpose::Handshake if matches!(name(), Some(b"RINGKV.WATCH" | b"RINGKV.FEED")) => {
                Purpose::Other
            }
            Purpose::Handshake | Purpose::Requests => Purpose::Requests,
            Purpose::Unknown | Purpose::Other => Purpose::Other,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends a command on all connections, and then delivers their replies.
    fn exchange(meters: &[Meter<'_>], name: &str) {
        for meter in meters {
            meter.sent(Direction::ToServer, resp::Command::new(&[name]).raw());
        }
        for meter in meters {
            meter.sent(Direction::ToClient, b"+OK\r\n");
            meter.arriving(Direction::ToClient);
        }
    }

    #[test]
    fn parallel_requests_count_once_and_long_polls_not_at_all() {
        let totals = Totals::default();
        let meters = [(); 3].map(|()| Meter::new(&totals));
        exchange(&meters, "RINGKV.HELLO");
        exchange(&meters[2..], "RINGKV.WATCH");
        assert_eq!(totals.round_trips.load(SeqCst), 0);
        let background = totals.network_bytes.load(SeqCst);
        exchange(&meters[..2], "GET");
        exchange(&meters[..1], "GET");
        assert_eq!(totals.round_trips.load(SeqCst), 2);
        assert_eq!(totals.request_bytes.load(SeqCst), 3 * (13 + 5));
        assert_eq!(totals.network_bytes.load(SeqCst) - background, 3 * (13 + 5));
    }
}
