//! Shell. When a server may answer from what it has, where other copies could take its place: while
//! its lease holds, or else after a majority has confirmed it anew.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use shell::clock::since_boot;
use tokio::sync::{Notify, watch};

/// The read lease of a leader. All times are since the machine was started.
#[derive(Debug, Default)]
pub struct Lease {
    /// In nanoseconds.
    until: AtomicU64,
    /// When the last question was asked that a majority has answered.
    confirmed: watch::Sender<Duration>,
    wanted: Notify,
}

impl Lease {
    /// Whether commands may be executed that had `arrived` by then. Where that time is needed and
    /// not known, it is now.
    ///
    /// # Errors
    /// The time to [`Lease::wait`] with.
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

    /// It holds `until` then, or not any more.
    pub fn renew(&self, until: Option<Duration>, confirmed: Option<Duration>) {
        let until = until.map_or(0, |until| u64::try_from(until.as_nanos()).unwrap_or(u64::MAX));
        self.until.store(until, Ordering::Release);
        if let Some(at) = confirmed {
            self.confirmed.send_if_modified(|known| std::mem::replace(known, at) != at);
        }
    }

    /// Has the other copies asked, and waits until commands may run that had arrived by then.
    pub async fn wait(&self, arrived: Duration) {
        let mut confirmed = self.confirmed.subscribe();
        self.wanted.notify_one();
        // The sender is in `self`.
        let _ = confirmed.wait_for(|confirmed| arrived < *confirmed).await;
    }

    /// Ends when a command waits for the other copies to be asked.
    pub async fn wanted(&self) {
        self.wanted.notified().await;
    }
}
