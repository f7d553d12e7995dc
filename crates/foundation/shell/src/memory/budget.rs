//! Shell. The memory budget of a process, from which work reserves before it allocates.
//!
//! Two rules prevent deadlocks. A task does not wait for a budget while it holds a reservation from
//! it that only the task itself can release. Memory that is released only when a peer or a later
//! stage makes progress comes from a [part](MemoryBudget::part), which leaves room for that stage.

use std::fmt;
use std::iter::successors;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU64, AtomicUsize};

use tokio::sync::{Mutex, Notify};

/// A number of bytes that concurrent work shares. Clones refer to the same budget.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<Pool>);

#[derive(Debug, Default)]
struct Pool {
    capacity: usize,
    used: AtomicUsize,
    parent: Option<MemoryBudget>,
    /// Held by the first waiting reservation. The others queue for it in order of arrival.
    turn: Mutex<()>,
    released: Notify,
    n_waiting: AtomicUsize,
    n_waits: AtomicU64,
}

/// Work that would exceed a budget even if nothing else used it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TooLarge {
    /// The bytes that the work needs.
    pub bytes: usize,
    /// The size of the budget, in bytes.
    pub capacity: usize,
}

impl fmt::Display for TooLarge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { bytes, capacity } = self;
        write!(
            f,
            "needs {bytes} bytes of memory, but the limit is {capacity}; \
             use smaller commands or raise the memory limit"
        )
    }
}

impl std::error::Error for TooLarge {}

impl MemoryBudget {
    /// Creates a budget of `capacity` bytes.
    pub fn new(capacity: usize) -> Self {
        Self(Arc::new(Pool { capacity, ..Pool::default() }))
    }

    /// Creates a budget that never makes work wait.
    pub fn unlimited() -> Self {
        Self::new(usize::MAX)
    }

    /// Creates a budget for one kind of work, which may use up to `capacity` bytes of this one.
    /// Nothing is set aside for it, and work that waits for a full part delays no other work.
    #[must_use]
    pub fn part(&self, capacity: usize) -> Self {
        let capacity = capacity.min(self.capacity());
        Self(Arc::new(Pool { capacity, parent: Some(self.clone()), ..Pool::default() }))
    }

    /// The size of the budget, in bytes.
    pub fn capacity(&self) -> usize {
        self.0.capacity
    }

    /// The bytes that are reserved or charged, including those of the parts.
    #[inline]
    pub fn used(&self) -> usize {
        self.0.used.load(SeqCst)
    }

    /// How many tasks are waiting because this budget is full. Parts count their own.
    pub fn n_waiting(&self) -> usize {
        self.0.n_waiting.load(SeqCst)
    }

    /// How often a task has had to wait because this budget was full. Parts count their own.
    pub fn n_waits(&self) -> u64 {
        self.0.n_waits.load(SeqCst)
    }

    /// Whether a task is waiting for this budget, or for the one that it is a part of.
    pub fn is_contended(&self) -> bool {
        self.pools().any(|pool| pool.n_waiting.load(SeqCst) > 0)
    }

    /// Whether [charges](Self::charge) have taken this budget beyond its capacity.
    #[inline]
    pub fn is_overdrawn(&self) -> bool {
        self.used() > self.0.capacity
    }

    /// Checks that `bytes` fit into the budget when it is otherwise unused.
    ///
    /// # Errors
    /// They never fit.
    pub fn check(&self, bytes: usize) -> Result<(), TooLarge> {
        let capacity = self.capacity();
        if bytes <= capacity { Ok(()) } else { Err(TooLarge { bytes, capacity }) }
    }

    /// Waits until `bytes` are free, in order of arrival. Dropping the future reserves nothing.
    ///
    /// More than the capacity is granted once the whole capacity is free. Work that can be refused
    /// calls [`Self::check`] first.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        let awaited = bytes.min(self.capacity());
        let mut claim = Claim { budget: self, bytes: awaited, n_pools: 0 };
        for pool in self.pools() {
            pool.take(awaited).await;
            claim.n_pools += 1;
        }
        claim.n_pools = 0;
        let mut reservation = Reservation { budget: self.clone(), bytes: awaited };
        reservation.resize(bytes);
        reservation
    }

    /// Reserves `bytes` if they are free and no other reservation is waiting.
    pub fn try_reserve(&self, bytes: usize) -> Option<Reservation> {
        let mut reservation = self.charge(0);
        reservation.try_resize(bytes).then_some(reservation)
    }

    /// Counts memory that exists already or cannot wait, even if that overdraws the budget.
    pub fn charge(&self, bytes: usize) -> Reservation {
        let mut reservation = Reservation { budget: self.clone(), bytes: 0 };
        reservation.resize(bytes);
        reservation
    }

    /// Waits until the budget is not overdrawn, without queueing behind reservations.
    pub async fn wait_while_overdrawn(&self) {
        if self.is_overdrawn() {
            let _waiting = Waiting::new(&self.0);
            self.0.wait_until(|| !self.is_overdrawn()).await;
        }
    }

    /// This budget's pool, followed by those that it is a part of.
    fn pools(&self) -> impl Iterator<Item = &Pool> + Send {
        successors(Some(&*self.0), |pool| pool.parent.as_ref().map(|parent| &*parent.0))
    }
}

impl Pool {
    async fn take(&self, bytes: usize) {
        if !self.try_take_in_turn(bytes) {
            let _waiting = Waiting::new(self);
            let _turn = self.turn.lock().await;
            self.wait_until(|| self.try_take(bytes)).await;
        }
    }

    fn try_take_in_turn(&self, bytes: usize) -> bool {
        bytes == 0 || (self.n_waiting.load(SeqCst) == 0 && self.try_take(bytes))
    }

    fn try_take(&self, bytes: usize) -> bool {
        let add = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= self.capacity);
        self.used.try_update(SeqCst, SeqCst, add).is_ok()
    }

    /// The caller must hold a [`Waiting`], or releases would not wake it.
    async fn wait_until(&self, is_done: impl Fn() -> bool) {
        loop {
            let released = self.released.notified();
            if is_done() {
                return;
            }
            released.await;
        }
    }

    fn release(&self, bytes: usize) {
        self.used.fetch_sub(bytes, SeqCst);
        if self.n_waiting.load(SeqCst) > 0 {
            self.released.notify_waiters();
        }
    }
}

/// Counts a task as waiting until it is dropped.
struct Waiting<'a>(&'a Pool);

impl<'a> Waiting<'a> {
    fn new(pool: &'a Pool) -> Self {
        pool.n_waiting.fetch_add(1, SeqCst);
        pool.n_waits.fetch_add(1, SeqCst);
        Self(pool)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.n_waiting.fetch_sub(1, SeqCst);
    }
}

/// Bytes taken from the first `n_pools` pools of a budget, which are returned on drop.
struct Claim<'a> {
    budget: &'a MemoryBudget,
    bytes: usize,
    n_pools: usize,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.budget.pools().take(self.n_pools).for_each(|pool| pool.release(self.bytes));
    }
}

/// Bytes of a [`MemoryBudget`], which are released on drop.
#[derive(Debug)]
#[must_use = "dropping a reservation releases it"]
pub struct Reservation {
    budget: MemoryBudget,
    bytes: usize,
}

impl Reservation {
    /// The size of the reservation, in bytes.
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Changes the size without waiting. Growth is [charged](MemoryBudget::charge).
    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        if bytes == self.bytes {
            return;
        }
        for pool in self.budget.pools() {
            if bytes > self.bytes {
                pool.used.fetch_add(bytes - self.bytes, SeqCst);
            } else {
                pool.release(self.bytes - bytes);
            }
        }
        self.bytes = bytes;
    }

    /// Changes the size unless that would have to wait. Returns whether it did.
    #[must_use]
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        let Some(growth) = bytes.checked_sub(self.bytes) else {
            self.resize(bytes);
            return true;
        };
        let mut claim = Claim { budget: &self.budget, bytes: growth, n_pools: 0 };
        for pool in self.budget.pools() {
            if !pool.try_take_in_turn(growth) {
                return false;
            }
            claim.n_pools += 1;
        }
        claim.n_pools = 0;
        self.bytes = bytes;
        true
    }

    /// Moves up to `bytes` into a reservation of their own.
    pub fn split(&mut self, bytes: usize) -> Self {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Self { budget: self.budget.clone(), bytes }
    }

    /// Takes over the bytes of `other`.
    pub fn merge(&mut self, mut other: Self) {
        if Arc::ptr_eq(&self.budget.0, &other.budget.0) {
            self.bytes += std::mem::take(&mut other.bytes);
        } else {
            self.resize(self.bytes + other.bytes);
        }
    }

    /// Ties the reservation to a buffer. Pass the result to `Bytes::from_owner` to release the
    /// reservation together with the last slice of the buffer.
    pub const fn attach<T>(self, buffer: T) -> Reserved<T> {
        Reserved { buffer, _reservation: self }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// A buffer that holds its reservation until it is freed.
#[derive(Debug)]
pub struct Reserved<T> {
    buffer: T,
    _reservation: Reservation,
}

impl<T: AsRef<[u8]>> AsRef<[u8]> for Reserved<T> {
    fn as_ref(&self) -> &[u8] {
        self.buffer.as_ref()
    }
}

#[cfg(test)]
mod tests;
