//! Pure. How long a commit waits for clients that were just answered.
//!
//! Who is answered after an fsync is likely to write again at once. If the next fsync began
//! without them, there would always be two halves of all clients that take turns with the disk,
//! and twice as many fsyncs as there need be.

use std::time::Duration;

use tokio::time::Instant;

/// The most that a commit waits; half as long as the last one took where that is less.
const MAX_WAIT: Duration = Duration::from_millis(1);
/// So many times as long where a server has several copies: each commit costs an fsync at all of
/// them, and messages there and back.
const COPIES_FACTOR: u32 = 4;

/// What the next commit waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupCommit {
    n_writes: usize,
    until: Instant,
}

impl GroupCommit {
    /// After a commit that took so long, when so many writes were under way. One write was that of
    /// a lone client, who has nobody to wait for.
    pub(super) fn after(
        n_writes: usize,
        took: Duration,
        has_copies: bool,
        now: Instant,
    ) -> Option<Self> {
        let wait = (took / 2).min(MAX_WAIT) * if has_copies { COPIES_FACTOR } else { 1 };
        (n_writes > 1).then(|| Self { n_writes, until: now + wait })
    }

    /// How long to wait still where so many are queued; `None` when it is over.
    pub(super) fn rest(&self, n_queued: usize, now: Instant) -> Option<Duration> {
        let rest = self.until.saturating_duration_since(now);
        (n_queued < self.n_writes && !rest.is_zero()).then_some(rest)
    }
}

#[cfg(test)]
mod tests;
