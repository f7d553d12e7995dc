//! Pure. The requests of one connection that wait for a transaction's lock, while later ones pass.

use std::collections::{BTreeMap, VecDeque};

use resp::Command;
use router_protocol::Header;
use shell::memory::{MemoryBudget, Reservation};

use crate::memory::UNCOUNTED_BYTES;

/// The most requests that one connection parks.
const MAX_PARKED_REQUESTS: usize = 1_024;
/// The most bytes of requests that one connection parks.
const MAX_PARKED_BYTES: usize = 4 << 20;
/// They also take no more than the shared memory budget divided by this.
const BUDGET_DIVISOR: usize = 32;

/// A request that has had no effect, and has no reply yet.
pub(super) struct ParkedRequest {
    pub(super) command: Command,
    pub(super) header: Option<Header>,
    /// How many requests the connection had decoded before it.
    pub(super) number: u64,
}

pub(super) struct Parked {
    /// By the ID of their transaction, and then by their number.
    waiting: BTreeMap<(u64, u64), ParkedRequest>,
    /// Those whose wake-ups have arrived, in that order.
    woken: VecDeque<ParkedRequest>,
    n_bytes: usize,
    max_bytes: usize,
    /// Separate from the connection's input, which must still be read: it may release the locks.
    memory: Reservation,
}

impl Parked {
    pub(super) fn new(budget: &MemoryBudget) -> Self {
        Self {
            waiting: BTreeMap::new(),
            woken: VecDeque::new(),
            n_bytes: 0,
            max_bytes: MAX_PARKED_BYTES.min(budget.capacity() / BUDGET_DIVISOR),
            memory: budget.charge(0),
        }
    }

    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.n_bytes == 0
    }

    /// The size of the largest request that may still be parked, in bytes.
    pub(super) fn room_bytes(&self) -> usize {
        let has_room = self.waiting.len() + self.woken.len() < MAX_PARKED_REQUESTS;
        if has_room { self.max_bytes.saturating_sub(self.n_bytes) } else { 0 }
    }

    /// Keeps a request until its transaction is woken.
    pub(super) fn insert(&mut self, transaction: u64, request: &ParkedRequest) {
        // A slice of the connection's input would keep the whole buffer alive.
        let command = Command::new(&Vec::from_iter(request.command.args()));
        self.resize(self.n_bytes + command.raw().len());
        self.waiting.insert((transaction, request.number), ParkedRequest { command, ..*request });
    }

    /// Lets the requests of a transaction run again. Returns whether it has any that waited.
    pub(super) fn wake(&mut self, transaction: u64) -> bool {
        let n_woken = self.woken.len();
        let requests = (transaction, 0)..=(transaction, u64::MAX);
        self.woken.extend(self.waiting.extract_if(requests, |_, _| true).map(|(_, it)| it));
        self.woken.len() > n_woken
    }

    #[inline]
    pub(super) fn has_woken(&self) -> bool {
        !self.woken.is_empty()
    }

    pub(super) fn pop_woken(&mut self) -> Option<ParkedRequest> {
        let request = self.woken.pop_front()?;
        self.resize(self.n_bytes - request.command.raw().len());
        Some(request)
    }

    fn resize(&mut self, n_bytes: usize) {
        self.n_bytes = n_bytes;
        self.memory.resize(n_bytes.saturating_sub(UNCOUNTED_BYTES));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(number: u64, n_bytes: usize) -> ParkedRequest {
        let command = Command::new(&["RINGKV.TXN", &"x".repeat(n_bytes)]);
        ParkedRequest { command, header: None, number }
    }

    #[test]
    fn requests_run_again_in_the_order_of_their_wakeups() {
        let mut parked = Parked::new(&MemoryBudget::unlimited());
        for (transaction, number) in [(7, 1), (8, 2), (7, 3), (9, 4)] {
            parked.insert(transaction, &request(number, 1));
        }
        assert!(!parked.has_woken());
        assert_eq!([8, 6, 7, 8].map(|id| parked.wake(id)), [true, false, true, false]);
        let numbers = [(); 4].map(|()| parked.pop_woken().map(|it| it.number));
        assert_eq!(numbers, [Some(2), Some(1), Some(3), None]);
        assert!(!parked.is_empty() && parked.wake(9));
        assert!(parked.pop_woken().is_some() && parked.is_empty());
    }

    #[test]
    fn their_number_is_limited() {
        let mut parked = Parked::new(&MemoryBudget::unlimited());
        for number in 0..MAX_PARKED_REQUESTS as u64 {
            assert!(parked.room_bytes() > 0);
            parked.insert(number, &request(number, 1));
        }
        assert!(parked.wake(0) && parked.room_bytes() == 0);
        assert!(parked.pop_woken().is_some() && parked.room_bytes() > 0);
    }

    #[test]
    fn their_bytes_are_limited_and_counted() {
        for (capacity, max_bytes) in [(1 << 30, MAX_PARKED_BYTES), (BUDGET_DIVISOR << 20, 1 << 20)]
        {
            let budget = MemoryBudget::new(capacity);
            let (mut parked, large) = (Parked::new(&budget), request(0, 500_000));
            let n_bytes = large.command.raw().len();
            parked.insert(1, &large);
            assert_eq!(parked.room_bytes(), max_bytes - n_bytes);
            assert_eq!(budget.used(), n_bytes - UNCOUNTED_BYTES);
            assert!(parked.wake(1) && parked.pop_woken().is_some());
            assert_eq!((parked.room_bytes(), budget.used()), (max_bytes, 0));
        }
    }
}
