//! Shell. The memory that a connection holds, and how long its peer may leave it unused (ADR 37).

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use shell::memory::Reservation;
use tokio::time::{Instant, sleep_until};

use crate::memory::{ShardMemory, UNCOUNTED_BYTES};

/// A peer counts as stalled until it has transferred this much.
pub(super) const MIN_PROGRESS_BYTES: u64 = 1 << 20;
/// A router may stall this many times longer, because many clients share its connection.
pub(super) const ROUTER_STALL_FACTOR: u32 = 5;

/// Why a client is disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Eviction {
    #[error("the client has stalled while it holds memory that other work is waiting for")]
    Stalled,
    #[error("the client keeps sending commands without reading the replies")]
    ReadTimeout,
}

/// A connection's claim on [`ShardMemory::overflow`].
enum Overflow {
    Unused,
    /// The future is kept so that it does not lose its place in the queue.
    Awaited(LocalBoxFuture<'static, Reservation>),
    Granted(Reservation),
    /// The request has arrived. The grant ends once it has run.
    Spent(Reservation),
}

/// The commands that a connection has received but not run.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requests {
    pub(super) buffered_bytes: usize,
    /// The bytes that the last command has announced but not sent.
    pub(super) missing_bytes: usize,
    /// Whether nothing can run until more has been read.
    pub(super) needs_input: bool,
    /// Whether a MULTI block is open, which counts as one request.
    pub(super) is_in_transaction: bool,
}

/// The reservations of one connection.
pub(super) struct ConnectionMemory {
    requests: Reservation,
    overflow: Overflow,
    replies: Reservation,
}

impl ConnectionMemory {
    pub(super) fn new(shard: &ShardMemory) -> Self {
        Self {
            requests: shard.requests.charge(0),
            overflow: Overflow::Unused,
            replies: shard.replies.charge(0),
        }
    }

    #[inline]
    pub(super) fn charge_replies(&mut self, bytes: usize) {
        self.replies.resize(if bytes > UNCOUNTED_BYTES { bytes } else { 0 });
    }

    /// Reserves memory for the requests. Returns whether more input may be read. If not, and input
    /// is needed, [`Self::wait`] completes when that changes.
    #[inline]
    pub(super) fn reserve_requests(&mut self, shard: &ShardMemory, requests: Requests) -> bool {
        let bytes = requests.buffered_bytes + requests.missing_bytes;
        if bytes <= UNCOUNTED_BYTES {
            self.requests.resize(0);
        } else if !self.requests.try_resize(bytes) {
            return self.reserve_overflow(shard, requests);
        }
        self.overflow = Overflow::Unused;
        true
    }

    #[cold]
    fn reserve_overflow(&mut self, shard: &ShardMemory, requests: Requests) -> bool {
        let Requests { buffered_bytes, missing_bytes, needs_input, is_in_transaction } = requests;
        if matches!(self.overflow, Overflow::Spent(_)) && needs_input && !is_in_transaction {
            self.overflow = Overflow::Unused;
        }
        match &mut self.overflow {
            Overflow::Granted(grant) | Overflow::Spent(grant) => {
                grant.resize(grant.bytes().max(buffered_bytes + missing_bytes));
                self.requests.resize(0);
                return needs_input;
            }
            Overflow::Unused | Overflow::Awaited(_) if !needs_input => {
                self.overflow = Overflow::Unused;
            }
            Overflow::Unused => {
                let part = shard.overflow.clone();
                let grant = async move { part.reserve(part.capacity()).await };
                self.overflow = Overflow::Awaited(grant.boxed_local());
            }
            Overflow::Awaited(_) => {}
        }
        false
    }

    /// Notes that a large request is complete, so that the next one queues behind other clients.
    pub(super) fn end_request(&mut self) {
        if let Overflow::Granted(grant) | Overflow::Spent(grant) =
            std::mem::replace(&mut self.overflow, Overflow::Unused)
        {
            self.overflow = Overflow::Spent(grant);
        }
    }

    /// Whether the connection holds or awaits any of the budget.
    #[inline]
    pub(super) const fn is_counted(&self) -> bool {
        self.requests.bytes() + self.replies.bytes() > 0
            || !matches!(self.overflow, Overflow::Unused)
    }

    /// Whether other work is waiting for a part of the budget that this connection uses.
    pub(super) fn delays_others(&self, shard: &ShardMemory) -> bool {
        let has_grant = matches!(self.overflow, Overflow::Granted(_) | Overflow::Spent(_));
        has_grant && shard.overflow.is_contended()
            || self.requests.bytes() > 0 && shard.requests.is_contended()
            || self.replies.bytes() > 0 && shard.replies.is_contended()
    }

    /// Waits until awaited memory has been granted, or until `deadline`.
    pub(super) async fn wait(&mut self, deadline: Option<Instant>) {
        let granted = poll_fn(|cx| {
            let Overflow::Awaited(grant) = &mut self.overflow else { return Poll::Pending };
            let grant = std::task::ready!(grant.poll_unpin(cx));
            self.overflow = Overflow::Granted(grant);
            Poll::Ready(())
        });
        let Some(deadline) = deadline else { return granted.await };
        tokio::select! {
            biased;
            () = granted => {}
            () = sleep_until(deadline) => {}
        }
    }
}

/// Measures for how long a connection has waited for its peer without enough progress.
#[derive(Debug, Default)]
pub(super) struct StallTimer(Option<Stall>);

#[derive(Debug)]
struct Stall {
    /// The bytes that had been transferred when the stall began.
    n_transferred: u64,
    updated_at: Instant,
    duration: Duration,
}

impl StallTimer {
    /// The timer must be updated this often while it runs.
    pub(super) const INTERVAL: Duration = Duration::from_millis(100);

    pub(super) const fn stop(&mut self) {
        self.0 = None;
    }

    /// Starts the timer, or restarts it if `n_transferred` has grown by `min_bytes`. Returns how
    /// long it has run.
    pub(super) fn update(&mut self, now: Instant, n_transferred: u64, min_bytes: u64) -> Duration {
        self.0.take_if(|stall| n_transferred.abs_diff(stall.n_transferred) >= min_bytes);
        let new = Stall { n_transferred, updated_at: now, duration: Duration::ZERO };
        let stall = self.0.get_or_insert(new);
        // A late update means that the shard was busy, which is not the peer's fault.
        stall.duration += (now - stall.updated_at).min(Self::INTERVAL);
        stall.updated_at = now;
        stall.duration
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trickle_counts_as_a_stall_but_a_busy_shard_does_not() {
        let start = Instant::now();
        let mut timer = StallTimer::default();
        let updates = [(0, 0), (100, 9), (5_000, 9), (5_100, 10)];
        let stalled_ms = updates.map(|(ms, n_transferred)| {
            timer.update(start + Duration::from_millis(ms), n_transferred, 10).as_millis()
        });
        assert_eq!(stalled_ms, [0, 100, 200, 0]);
    }
}
