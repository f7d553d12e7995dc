//! Shell. Limits the memory of all client connections together, and how long a client may leave its
//! replies unread.
//!
//! When the budget is exceeded, the largest connection is evicted, preferring those that have
//! unread replies.

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use tokio::time::Instant;

/// Connections that use at most this many bytes are not counted, so most never take the lock.
pub const UNCOUNTED_BYTES: usize = 64 << 10;

/// A connection's memory usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryUsage {
    /// The total size of its pending commands and buffered replies.
    pub bytes: usize,
    /// The size of the replies that are ready for the client to read.
    pub unread_bytes: usize,
    /// Whether the connection is stalled until the client reads.
    pub must_read: bool,
}

/// Why a connection is evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvictionReason {
    /// The shared memory budget is exhausted.
    OverBudget,
    /// The client has not read anything for too long.
    ReadTimeout,
}

impl fmt::Display for EvictionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OverBudget => {
                "total client memory exceeds --max-clients-bytes, and this client has the most \
                 unread replies"
            }
            Self::ReadTimeout => "the client keeps sending commands without reading the replies",
        })
    }
}

/// The memory budget shared by all client connections of a process.
#[derive(Debug)]
pub struct Budget {
    max_bytes: usize,
    unread_timeout: Duration,
    holders: Mutex<Holders>,
}

#[derive(Debug, Default)]
struct Holders {
    bytes: usize,
    last_id: u64,
    by_id: BTreeMap<u64, Holder>,
}

#[derive(Debug)]
struct Holder {
    usage: MemoryUsage,
    waker: Waker,
}

impl Budget {
    /// Creates a budget of `max_bytes`, which does not count connections of up to
    /// [`UNCOUNTED_BYTES`]. A stalled client is evicted if it reads nothing for `unread_timeout`.
    pub fn new(max_bytes: usize, unread_timeout: Duration) -> Arc<Self> {
        Arc::new(Self { max_bytes, unread_timeout, holders: Mutex::default() })
    }

    /// Creates the share of a new connection, which uses no memory yet.
    pub fn share(self: &Arc<Self>) -> Share {
        Share { budget: Arc::clone(self), id: None, unread: None }
    }

    /// The bytes currently counted against the budget.
    pub fn bytes(&self) -> usize {
        self.holders().bytes
    }

    fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Holders {
    fn remove(&mut self, id: u64) -> Option<Waker> {
        let Holder { usage, waker } = self.by_id.remove(&id)?;
        self.bytes -= usage.bytes;
        Some(waker)
    }

    /// The connection to evict. Clients that read their replies are evicted last.
    fn eviction_candidate(&self) -> Option<u64> {
        let size = |holder: &Holder| (holder.usage.unread_bytes > 0, holder.usage.bytes);
        let largest = self.by_id.iter().max_by_key(|(_, holder)| size(holder));
        largest.map(|(id, _)| *id)
    }
}

/// One connection's share of a [`Budget`], which is released on drop.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    /// The connection's key in the budget, assigned while its usage is counted.
    id: Option<u64>,
    /// For a stalled connection, the unread bytes and the time when that number last changed.
    unread: Option<(usize, Instant)>,
}

impl Share {
    /// Records the connection's current usage. If it is stalled, returns the deadline by which the
    /// client must read something. `waker` is woken if the connection is evicted before then.
    ///
    /// # Errors
    /// The connection has been evicted and must be closed.
    pub fn update(
        &mut self,
        usage: MemoryUsage,
        now: impl FnOnce() -> Instant,
        waker: &Waker,
    ) -> Result<Option<Instant>, EvictionReason> {
        self.count(usage, waker)?;
        if !usage.must_read {
            self.unread = None;
            return Ok(None);
        }
        let now = now();
        let since = match self.unread {
            Some((bytes, since)) if bytes == usage.unread_bytes => since,
            _ => now,
        };
        self.unread = Some((usage.unread_bytes, since));
        let deadline = since + self.budget.unread_timeout;
        if deadline <= now { Err(EvictionReason::ReadTimeout) } else { Ok(Some(deadline)) }
    }

    fn count(&mut self, usage: MemoryUsage, waker: &Waker) -> Result<(), EvictionReason> {
        if usage.bytes <= UNCOUNTED_BYTES {
            self.release();
            return Ok(());
        }
        let mut holders = self.budget.holders();
        let id = match self.id {
            // A missing entry means that another connection has evicted this one.
            Some(id) => holders.remove(id).map(|_| id).ok_or(EvictionReason::OverBudget)?,
            None => {
                holders.last_id += 1;
                holders.last_id
            }
        };
        self.id = Some(id);
        holders.bytes += usage.bytes;
        holders.by_id.insert(id, Holder { usage, waker: waker.clone() });
        while holders.bytes > self.budget.max_bytes
            && let Some(largest) = holders.eviction_candidate()
        {
            let chosen = holders.remove(largest);
            if largest == id {
                return Err(EvictionReason::OverBudget);
            }
            chosen.iter().for_each(Waker::wake_by_ref);
        }
        Ok(())
    }

    /// Whether the last recorded usage was large enough to count against the budget.
    pub const fn is_counted(&self) -> bool {
        self.id.is_some()
    }

    /// Completes when the connection is evicted. Await it only in the task that calls
    /// [`Share::update`], because it relies on the waker passed there.
    pub async fn evicted(&self) {
        poll_fn(|_| if self.is_evicted() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    fn is_evicted(&self) -> bool {
        self.id.is_some_and(|id| !self.budget.holders().by_id.contains_key(&id))
    }

    fn release(&mut self) {
        if let Some(id) = self.id.take() {
            self.budget.holders().remove(id);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 10 * UNCOUNTED_BYTES;
    const WAIT: Duration = Duration::from_secs(1);

    fn usage(bytes: usize) -> MemoryUsage {
        MemoryUsage { bytes, ..MemoryUsage::default() }
    }

    fn unread(bytes: usize) -> MemoryUsage {
        MemoryUsage { bytes, unread_bytes: 1, must_read: false }
    }

    fn update(share: &mut Share, usage: MemoryUsage) -> bool {
        let usage = share.update(usage, Instant::now, Waker::noop());
        assert!(matches!(usage, Ok(None) | Err(EvictionReason::OverBudget)), "{usage:?}");
        usage.is_ok()
    }

    #[test]
    fn small_connections_are_not_counted() {
        let budget = Budget::new(0, WAIT);
        let mut share = budget.share();
        assert!(update(&mut share, unread(UNCOUNTED_BYTES)));
        assert!(!update(&mut share, unread(UNCOUNTED_BYTES + 1)));
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn the_largest_connection_with_unread_replies_is_evicted() {
        let budget = Budget::new(MAX, WAIT);
        let [mut reader, mut small, mut large] = [(); 3].map(|()| budget.share());
        assert!(update(&mut reader, usage(MAX / 2)));
        assert!(update(&mut small, unread(MAX / 5)));
        assert!(update(&mut large, unread(MAX / 5 + 1)));
        assert!(update(&mut reader, usage(MAX * 3 / 5)));
        assert!(large.is_evicted() && !small.is_evicted() && !reader.is_evicted());
        assert!(!update(&mut large, unread(MAX / 5 + 1)));
        assert!(update(&mut small, unread(MAX / 5)));
        assert!(!update(&mut reader, usage(MAX + 1)), "over the budget alone, so must be evicted");
    }

    #[test]
    fn dropping_a_share_releases_its_memory() {
        let budget = Budget::new(MAX, WAIT);
        let [mut first, mut second] = [(); 2].map(|()| budget.share());
        assert!(update(&mut first, usage(MAX)));
        drop(first);
        assert!(update(&mut second, usage(MAX)));
        assert!(update(&mut second, usage(0)));
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn a_stalled_client_may_read_slowly_but_must_make_progress() {
        let budget = Budget::new(MAX, WAIT);
        let (mut share, start) = (budget.share(), Instant::now());
        let mut update = |unread_bytes, must_read, at| {
            share.update(
                MemoryUsage { bytes: 0, unread_bytes, must_read },
                || start + at,
                Waker::noop(),
            )
        };
        assert_eq!(update(9, true, Duration::ZERO), Ok(Some(start + WAIT)));
        assert_eq!(update(8, true, WAIT), Ok(Some(start + WAIT * 2)));
        assert_eq!(update(8, true, WAIT * 3 / 2), Ok(Some(start + WAIT * 2)));
        assert_eq!(update(8, false, WAIT * 2), Ok(None));
        assert_eq!(update(8, true, WAIT * 3), Ok(Some(start + WAIT * 4)));
        assert_eq!(update(8, true, WAIT * 4), Err(EvictionReason::ReadTimeout));
    }
}
