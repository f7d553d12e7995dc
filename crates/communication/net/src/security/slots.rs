//! Shell. Limits the number of inbound handshakes, without letting stalled ones lock others out.

use std::pin::pin;
use std::time::Duration;

use shell::open_files::{Purpose, cap_to_quota};
use tls::Scope;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::sleep;

/// The limit on concurrent inbound handshakes in one scope. A low open file limit lowers it.
pub const MAX_HANDSHAKES: usize = 4_096;
/// The age at which a handshake counts as stalled. Younger ones are never evicted, so the clients
/// of a burst wait for each other instead.
const STALL_TIME: Duration = Duration::from_secs(1);
/// How often a waiting connection asks a stalled handshake to give way.
const EVICTION_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Slots {
    free: Semaphore,
    /// Stalled handshakes queue here, the oldest first.
    evictions: Notify,
    stall_time: Duration,
}

impl Slots {
    pub(super) fn for_scope(scope: Scope) -> Self {
        let purpose = match scope {
            Scope::Clients => Purpose::ClientHandshakes,
            Scope::Internal => Purpose::Handshakes,
        };
        Self::new(cap_to_quota(MAX_HANDSHAKES, purpose), STALL_TIME)
    }

    pub(super) fn new(limit: usize, stall_time: Duration) -> Self {
        Self { free: Semaphore::new(limit), evictions: Notify::new(), stall_time }
    }

    #[cfg(test)]
    pub(super) fn n_free(&self) -> usize {
        self.free.available_permits()
    }

    /// Waits for a slot, in order of arrival. Dropping the result frees the slot.
    pub(super) async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        let (mut slot, mut delay) = (pin!(self.free.acquire()), Duration::ZERO);
        loop {
            tokio::select! {
                biased;
                slot = &mut slot => return slot.ok(),
                () = sleep(delay) => self.evictions.notify_one(),
            }
            delay = EVICTION_INTERVAL;
        }
    }

    /// Completes when a handshake that starts now has stalled, and another needs its slot.
    pub(super) async fn evicted(&self) {
        sleep(self.stall_time).await;
        self.evictions.notified().await;
        // A notification can outlast the shortage that caused it.
        while self.free.available_permits() > 0 {
            self.evictions.notified().await;
        }
    }
}
