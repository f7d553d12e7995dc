//! Pure. Whether a client is stalled, and when it next tries to send its waiting commands.

use std::time::Duration;

use shell::backoff::Backoff;
use tokio::time::Instant;

/// The delay between retries.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(20));
/// How long a command that has met a lock waits if no wake-up arrives.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(20);
/// Retries after which a command is sent even though the table shows its range as frozen. The
/// table may be stale, and only the shard knows.
const MAX_RETRIES_TRUSTING_TABLE: u32 = 4;

/// A stalled client accepts no new command until it has sent all of its waiting ones.
#[derive(Default)]
pub(crate) struct Retry {
    is_stalled: bool,
    is_collecting: bool,
    /// When a stalled client retries. `None` means as soon as nothing is in flight.
    retry_at: Option<Instant>,
    /// Retries since the table changed or a waiting command got its reply.
    retries: u32,
}

impl Retry {
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    pub(crate) fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// Whether to hold back commands for a range that the table shows as frozen.
    pub(crate) fn trusts_table(&self) -> bool {
        self.retries < MAX_RETRIES_TRUSTING_TABLE
    }

    /// Stalls without counting a retry.
    pub(crate) fn stall(&mut self) {
        self.is_stalled = true;
    }

    /// Whether new commands are queued without being sent, to find more for the same run.
    pub(crate) fn is_collecting(&self) -> bool {
        self.is_collecting
    }

    pub(crate) fn start_collecting(&mut self) {
        self.is_collecting = true;
    }

    /// Stalls, so that the collected commands are sent before any new one.
    pub(crate) fn stop_collecting(&mut self) {
        self.is_collecting = false;
        self.stall();
    }

    /// Records that a request came back unexecuted. Only the first retry is immediate.
    pub(super) fn refused(&mut self, now: Instant) {
        self.stall();
        self.retry_at = self.retries.checked_sub(1).map(|retries| now + BACKOFF.delay(retries));
        self.retries = self.retries.saturating_add(1);
    }

    /// Records that a command could not be sent. Skips the immediate retry, which would fail too.
    pub(crate) fn not_sent(&mut self, now: Instant) {
        self.retries = self.retries.max(1);
        self.refused(now);
    }

    /// Stalls until a wake-up, because a command has met a transaction's lock.
    pub(crate) fn wait_for_lock(&mut self, now: Instant) {
        self.stall();
        self.retry_at = Some(now + LOCK_RETRY_DELAY);
    }

    /// Sets when a stalled client takes its next step. `None` means once nothing is in flight.
    pub(crate) fn pause_until(&mut self, at: Option<Instant>) {
        self.retry_at = at;
    }

    pub(crate) fn reset_backoff(&mut self) {
        self.retries = 0;
    }

    pub(crate) fn resume(&mut self) {
        (self.is_stalled, self.retry_at) = (false, None);
    }
}
