//! Pure. Group commit: decides how long a commit waits for more writes to join it.
//!
//! A client that gets its reply after an fsync is likely to write again immediately. If the next
//! fsync started without it, clients would settle into two alternating groups and cause twice as
//! many fsyncs as necessary.

use std::time::Duration;

use tokio::time::Instant;

/// A commit waits half as long as the previous one took, up to this limit.
const MAX_WAIT: Duration = Duration::from_millis(1);
/// Multiplies the wait in a replicated shard, where each commit costs a network round trip and an
/// fsync on every replica.
const REPLICATED_FACTOR: u32 = 4;

/// The next commit waits until `n_writes` writes are queued or the deadline passes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct GroupCommit {
    n_writes: usize,
    until: Instant,
}

impl GroupCommit {
    /// Starts a window after a commit, given its duration and the number of writes in flight.
    /// Returns `None` for a single write, because there are no other clients to wait for.
    pub(super) fn after(
        n_writes: usize,
        took: Duration,
        is_replicated: bool,
        now: Instant,
    ) -> Option<Self> {
        let wait = (took / 2).min(MAX_WAIT) * if is_replicated { REPLICATED_FACTOR } else { 1 };
        (n_writes > 1).then(|| Self { n_writes, until: now + wait })
    }

    /// Returns the remaining wait, or `None` if the commit should start now.
    pub(super) fn remaining(&self, n_queued: usize, now: Instant) -> Option<Duration> {
        let rest = self.until.saturating_duration_since(now);
        (n_queued < self.n_writes && !rest.is_zero()).then_some(rest)
    }
}

#[cfg(test)]
mod tests;
