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
pub const FREE_BYTES: usize = 64 << 10;

/// A connection's memory usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The total size of its pending commands and buffered replies.
    pub bytes: usize,
    /// The size of the replies that are ready for the client to read.
    pub unread_bytes: usize,
    /// Whether the connection is stalled until the client reads.
    pub must_read: bool,
}

/// Why a connection is evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excess {
    /// The shared memory budget is exhausted.
    Spent,
    /// The client has not read anything for too long.
    Unread,
}

impl fmt::Display for Excess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Spent => {
                "total client memory exceeds --max-clients-bytes, and this client has the most \
                 unread replies"
            }
            Self::Unread => "the client keeps sending commands without reading the replies",
        })
    }
}

/// The memory budget shared by all client connections of a process.
#[derive(Debug)]
pub struct Budget {
    bytes_max: usize,
    unread_wait: Duration,
    holders: Mutex<Holders>,
}

#[derive(Debug, Default)]
struct Holders {
    bytes: usize,
    n_ever: u64,
    by_number: BTreeMap<u64, Holder>,
}

#[derive(Debug)]
struct Holder {
    kept: Kept,
    waker: Waker,
}

impl Budget {
    /// Creates a budget with a limit in bytes, which excludes connections within [`FREE_BYTES`],
    /// and a timeout for stalled clients.
    pub fn new(bytes_max: usize, unread_wait: Duration) -> Arc<Self> {
        Arc::new(Self { bytes_max, unread_wait, holders: Mutex::default() })
    }

    /// Creates the share of a new connection, which uses no memory yet.
    pub fn share(self: &Arc<Self>) -> Share {
        Share { budget: Arc::clone(self), number: None, unread: None }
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
    fn remove(&mut self, number: u64) -> Option<Waker> {
        let Holder { kept, waker } = self.by_number.remove(&number)?;
        self.bytes -= kept.bytes;
        Some(waker)
    }

    /// The connection to evict. Clients that read their replies are evicted last.
    fn greatest(&self) -> Option<u64> {
        let size = |holder: &Holder| (holder.kept.unread_bytes > 0, holder.kept.bytes);
        let greatest = self.by_number.iter().max_by_key(|(_, holder)| size(holder));
        greatest.map(|(number, _)| *number)
    }
}

/// One connection's share of a [`Budget`], which is released on drop.
#[derive(Debug)]
pub struct Share {
    budget: Arc<Budget>,
    /// The connection's key in the budget, assigned while its usage is counted.
    number: Option<u64>,
    /// For a stalled connection, the unread bytes and the time when that number last changed.
    unread: Option<(usize, Instant)>,
}

impl Share {
    /// Records the connection's current usage. If it is stalled, returns the deadline by which the
    /// client must read something. `waker` is woken if the connection is evicted before then.
    ///
    /// # Errors
    /// The connection has been evicted and must be closed.
    pub fn keep(
        &mut self,
        kept: Kept,
        now: impl FnOnce() -> Instant,
        waker: &Waker,
    ) -> Result<Option<Instant>, Excess> {
        self.count(kept, waker)?;
        if !kept.must_read {
            self.unread = None;
            return Ok(None);
        }
        let now = now();
        let since = match self.unread {
            Some((bytes, since)) if bytes == kept.unread_bytes => since,
            _ => now,
        };
        self.unread = Some((kept.unread_bytes, since));
        let limit = since + self.budget.unread_wait;
        if limit <= now { Err(Excess::Unread) } else { Ok(Some(limit)) }
    }

    fn count(&mut self, kept: Kept, waker: &Waker) -> Result<(), Excess> {
        if kept.bytes <= FREE_BYTES {
            self.release();
            return Ok(());
        }
        let mut holders = self.budget.holders();
        let number = match self.number {
            Some(number) => holders.remove(number).map(|_| number).ok_or(Excess::Spent)?,
            None => {
                holders.n_ever += 1;
                holders.n_ever
            }
        };
        self.number = Some(number);
        holders.bytes += kept.bytes;
        holders.by_number.insert(number, Holder { kept, waker: waker.clone() });
        while holders.bytes > self.budget.bytes_max
            && let Some(greatest) = holders.greatest()
        {
            let chosen = holders.remove(greatest);
            if greatest == number {
                return Err(Excess::Spent);
            }
            chosen.iter().for_each(Waker::wake_by_ref);
        }
        Ok(())
    }

    /// Whether the last recorded usage was large enough to count against the budget.
    pub const fn is_counted(&self) -> bool {
        self.number.is_some()
    }

    /// Completes when the connection is evicted. Only for the task that calls [`Share::keep`].
    pub async fn spent(&self) {
        poll_fn(|_| if self.is_spent() { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    fn is_spent(&self) -> bool {
        self.number.is_some_and(|number| !self.budget.holders().by_number.contains_key(&number))
    }

    fn release(&mut self) {
        if let Some(number) = self.number.take() {
            self.budget.holders().remove(number);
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

    const MAX: usize = 10 * FREE_BYTES;
    const WAIT: Duration = Duration::from_secs(1);

    fn kept(bytes: usize) -> Kept {
        Kept { bytes, ..Kept::default() }
    }

    fn unread(bytes: usize) -> Kept {
        Kept { bytes, unread_bytes: 1, must_read: false }
    }

    fn keep(share: &mut Share, kept: Kept) -> bool {
        let kept = share.keep(kept, Instant::now, Waker::noop());
        assert!(matches!(kept, Ok(None) | Err(Excess::Spent)), "{kept:?}");
        kept.is_ok()
    }

    #[test]
    fn small_connections_are_not_counted() {
        let budget = Budget::new(0, WAIT);
        let mut share = budget.share();
        assert!(keep(&mut share, unread(FREE_BYTES)));
        assert!(!keep(&mut share, unread(FREE_BYTES + 1)));
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn the_largest_connection_with_unread_replies_is_evicted() {
        let budget = Budget::new(MAX, WAIT);
        let [mut reader, mut small, mut great] = [(); 3].map(|()| budget.share());
        assert!(keep(&mut reader, kept(MAX / 2)));
        assert!(keep(&mut small, unread(MAX / 5)));
        assert!(keep(&mut great, unread(MAX / 5 + 1)));
        assert!(keep(&mut reader, kept(MAX * 3 / 5)));
        assert!(great.is_spent() && !small.is_spent() && !reader.is_spent());
        assert!(!keep(&mut great, unread(MAX / 5 + 1)));
        assert!(keep(&mut small, unread(MAX / 5)));
        assert!(!keep(&mut reader, kept(MAX + 1)), "exceeds the budget on its own");
    }

    #[test]
    fn dropping_a_share_releases_its_memory() {
        let budget = Budget::new(MAX, WAIT);
        let [mut first, mut second] = [(); 2].map(|()| budget.share());
        assert!(keep(&mut first, kept(MAX)));
        drop(first);
        assert!(keep(&mut second, kept(MAX)));
        assert!(keep(&mut second, kept(0)));
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn a_stalled_client_may_read_slowly_but_must_make_progress() {
        let budget = Budget::new(MAX, WAIT);
        let (mut share, start) = (budget.share(), Instant::now());
        let mut keep = |unread_bytes, must_read, at| {
            share.keep(Kept { bytes: 0, unread_bytes, must_read }, || start + at, Waker::noop())
        };
        assert_eq!(keep(9, true, Duration::ZERO), Ok(Some(start + WAIT)));
        assert_eq!(keep(8, true, WAIT), Ok(Some(start + WAIT * 2)));
        assert_eq!(keep(8, true, WAIT * 3 / 2), Ok(Some(start + WAIT * 2)));
        assert_eq!(keep(8, false, WAIT * 2), Ok(None));
        assert_eq!(keep(8, true, WAIT * 3), Ok(Some(start + WAIT * 4)));
        assert_eq!(keep(8, true, WAIT * 4), Err(Excess::Unread));
    }
}
