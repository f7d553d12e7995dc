//! Shell. The read lease of a replicated shard. The leader may serve a command from its local state
//! while its lease is valid, or once a quorum has confirmed its leadership after the command
//! arrived.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use shell::clock::since_boot;
use tokio::sync::{Notify, watch};

/// The read lease of a leader. All times are measured since system boot.
#[derive(Debug, Default)]
pub struct Lease {
    /// When the lease expires, in nanoseconds.
    until: AtomicU64,
    /// When the latest request that a quorum has acknowledged was sent.
    confirmed: watch::Sender<Duration>,
    confirmation_requested: Notify,
    /// Requests that were sent up to this time give no lease. Locked while `until` changes.
    suspended_at: Mutex<Option<Duration>>,
}

impl Lease {
    /// Checks whether the commands received so far may be executed. Without a valid lease,
    /// leadership must have been confirmed after they arrived. `arrived` holds a time by which they
    /// had all arrived; if it is needed and unset, it is set to the current time.
    ///
    /// # Errors
    /// Returns the time to pass to [`Lease::wait`] if leadership must be confirmed first.
    #[inline]
    pub fn check(&self, arrived: &Cell<Option<Duration>>) -> Result<(), Duration> {
        let now = since_boot();
        if now < Duration::from_nanos(self.until.load(Ordering::Acquire)) {
            return Ok(());
        }
        let by = arrived.get().unwrap_or(now);
        arrived.set(Some(by));
        if by < *self.confirmed.borrow() { Ok(()) } else { Err(by) }
    }

    /// Like [`Lease::check`], for a command that suggests that another replica leads. The clock may
    /// have stopped, so this suspends the lease for all commands until the next confirmation.
    ///
    /// # Errors
    /// Returns the time to pass to [`Lease::wait`] if leadership must be confirmed first.
    pub fn challenge(&self, arrived: &Cell<Option<Duration>>) -> Result<(), Duration> {
        let by = arrived.get().unwrap_or_else(since_boot);
        arrived.set(Some(by));
        let mut suspended_at = self.suspended_at.lock();
        if by < *self.confirmed.borrow() {
            return Ok(());
        }
        *suspended_at = (*suspended_at).max(Some(by));
        self.until.store(0, Ordering::Release);
        Err(by)
    }

    /// When the lease expires, unless it has been revoked.
    pub fn expiry(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.until.load(Ordering::Acquire))).filter(|it| !it.is_zero())
    }

    /// Extends the lease to `until`, or revokes it if that is `None`. `confirmed` is the send time
    /// of the latest request that a quorum has acknowledged.
    pub fn renew(&self, until: Option<Duration>, confirmed: Option<Duration>) {
        let suspended_at = self.suspended_at.lock();
        let until = until.filter(|_| suspended_at.is_none() || *suspended_at < confirmed);
        let until = until.map_or(0, |until| u64::try_from(until.as_nanos()).unwrap_or(u64::MAX));
        self.until.store(until, Ordering::Release);
        if let Some(at) = confirmed {
            self.confirmed.send_if_modified(|known| std::mem::replace(known, at) != at);
        }
    }

    /// Requests a leadership confirmation, and waits until commands received by `arrived` may run.
    pub async fn wait(&self, arrived: Duration) {
        let mut confirmed = self.confirmed.subscribe();
        self.confirmation_requested.notify_one();
        // Cannot fail, because `self` owns the sender.
        let _ = confirmed.wait_for(|confirmed| arrived < *confirmed).await;
    }

    /// Completes when a command is waiting for a leadership confirmation.
    pub async fn confirmation_requested(&self) {
        self.confirmation_requested.notified().await;
    }
}
