use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use super::*;

fn poll<T>(future: Pin<&mut (impl Future<Output = T> + Send)>) -> Option<T> {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => Some(value),
        Poll::Pending => None,
    }
}

#[test]
fn small_reservations_do_not_overtake_a_large_one() {
    let budget = MemoryBudget::new(10);
    let first = budget.try_reserve(5).unwrap();
    let mut large = pin!(budget.reserve(10));
    let mut small = pin!(budget.reserve(1));
    assert!(poll(large.as_mut()).is_none() && poll(small.as_mut()).is_none());
    assert!(budget.try_reserve(1).is_none());
    drop(first);
    assert!(poll(small.as_mut()).is_none());
    assert_eq!(poll(large).unwrap().bytes(), 10);
    assert_eq!(poll(small).unwrap().bytes(), 1);
    assert_eq!((budget.used(), budget.n_waiting(), budget.n_waits()), (0, 0, 2));
}

#[test]
fn a_full_part_delays_no_other_work() {
    let budget = MemoryBudget::new(10);
    let part = budget.part(4);
    let _stalled = part.try_reserve(4).unwrap();
    let mut next = pin!(part.reserve(1));
    assert!(poll(next.as_mut()).is_none());
    assert!(part.is_contended() && !budget.is_contended());
    assert!(budget.try_reserve(7).is_none() && budget.try_reserve(6).is_some());
}

#[test]
fn a_cancelled_or_failed_reservation_holds_nothing() {
    let budget = MemoryBudget::new(10);
    let part = budget.part(4);
    let _other = budget.charge(8);
    assert!(poll(pin!(part.reserve(3))).is_none());
    assert!(part.try_reserve(3).is_none());
    assert_eq!((part.used(), budget.used(), budget.n_waiting()), (0, 8, 0));
}

#[test]
fn work_beyond_the_capacity_is_refused_or_runs_alone() {
    let budget = MemoryBudget::new(10);
    assert_eq!(budget.check(10), Ok(()));
    assert_eq!(budget.check(11), Err(TooLarge { bytes: 11, capacity: 10 }));
    let other = budget.charge(1);
    let mut oversized = pin!(budget.reserve(11));
    assert!(poll(oversized.as_mut()).is_none());
    drop(other);
    let mut oversized = poll(oversized).unwrap();
    let mut waiting = pin!(budget.wait_while_overdrawn());
    assert!(poll(waiting.as_mut()).is_none());
    drop(oversized.split(1));
    assert!(poll(waiting).is_some());
}
