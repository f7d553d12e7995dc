use std::time::Duration;

use ring::{Point, RangeSet, RingRange};

use super::*;

const MAX_PAUSE: Duration = ms(250);

const fn ms(n: u64) -> Duration {
    Duration::from_millis(n)
}

/// A gate whose hold 1 began at time 0, with the claims "a".
fn holding() -> Gate<&'static str> {
    let mut gate = Gate::default();
    let _ = gate.hold(1, "a", 0, ms(0), MAX_PAUSE).unwrap();
    gate
}

fn ranges(start: u128, last: u128) -> RangeSet {
    RingRange::new(Point(start), Point(last)).unwrap().into()
}

fn accept(claims: &[RangeSet]) -> Result<(), Rejection> {
    let mut cut = Cut::new(claims.len());
    for (shard, ranges) in claims.iter().enumerate() {
        cut.on_held(shard);
        cut.on_confirmed(shard, ranges.clone());
    }
    cut.accept()
}

#[test]
fn commands_wait_from_the_hold_until_the_release() {
    let mut gate = holding();
    assert_eq!(gate.held_until(|| ms(3)), Some(MAX_PAUSE));
    assert_eq!(gate.release(1, &"a", ms(4)).unwrap().confirm(true), Ok(("a", ms(4))));
    assert_eq!(gate.held_until(|| panic!("an open gate must not read the clock")), None);
    assert_eq!(gate.release(1, &"a", ms(5)), Err(Unconfirmed::Unknown));
}

#[test]
fn a_hold_lapses_at_its_deadline_and_is_not_confirmed() {
    let mut gate = holding();
    assert_eq!(gate.held_until(|| ms(249)), Some(MAX_PAUSE));
    assert_eq!(gate.held_until(|| MAX_PAUSE), None);
    assert_eq!(gate.held_until(|| panic!("a lapsed gate must not read the clock")), None);
    assert_eq!(gate.release(1, &"a", MAX_PAUSE), Err(Unconfirmed::Lapsed));
    assert_eq!(holding().release(1, &"a", MAX_PAUSE), Err(Unconfirmed::Lapsed));
}

#[test]
fn changed_claims_are_not_confirmed_but_commands_resume() {
    let mut gate = holding();
    assert_eq!(gate.release(1, &"b", ms(1)), Err(Unconfirmed::ClaimsChanged));
    assert_eq!(gate.held_until(|| ms(1)), None);
}

#[test]
fn a_deposed_leader_does_not_confirm() {
    let released = holding().release(1, &"a", ms(1)).unwrap();
    assert_eq!(released.confirm(false), Err(Unconfirmed::NotLeader));
}

#[test]
fn another_barrier_neither_replaces_nor_releases_a_hold() {
    let mut gate = holding();
    assert_eq!(gate.hold(2, "a", 0, ms(1), MAX_PAUSE), Err(Refusal::Holding));
    assert_eq!(gate.release(2, &"a", ms(1)), Err(Unconfirmed::Unknown));
    assert_eq!(gate, holding());
}

#[test]
fn the_interval_between_holds_starts_at_the_release_or_the_lapse() {
    let (mut released, mut released_late) = (holding(), holding());
    let _ = released.release(1, &"a", ms(1)).unwrap();
    assert_eq!(released_late.release(1, &"a", 2 * MAX_PAUSE), Err(Unconfirmed::Lapsed));
    for (gate, end) in [(released, ms(1)), (released_late, MAX_PAUSE), (holding(), MAX_PAUSE)] {
        assert_eq!(gate.check(end + MIN_HOLD_INTERVAL - ms(1)), Err(Refusal::TooSoon));
        assert_eq!(gate.check(end + MIN_HOLD_INTERVAL), Ok(()));
    }
}

#[test]
fn the_snapshot_waits_for_the_last_batch() {
    let pending = Gate::default().hold(1, "a", 7, ms(0), MAX_PAUSE).unwrap();
    assert_eq!(pending.last_batch(), 7);
}

#[test]
fn shards_are_released_only_once_all_are_holding() {
    let mut cut = Cut::new(2);
    cut.on_held(1);
    assert_eq!(cut.step(), Step::Wait);
    cut.on_held(0);
    assert_eq!(cut.step(), Step::Release);
    cut.on_confirmed(0, RangeSet::full());
    assert_eq!((cut.step(), cut.accept()), (Step::Release, Err(Rejection::Unconfirmed)));
}

#[test]
fn one_failure_aborts_the_barrier_for_good() {
    let mut cut = Cut::new(2);
    cut.on_failed(0);
    assert_eq!(cut.step(), Step::Abort);
    for (shard, ranges) in [(0, RangeSet::default()), (1, RangeSet::full())] {
        cut.on_held(shard);
        cut.on_confirmed(shard, ranges);
    }
    assert_eq!((cut.step(), cut.accept()), (Step::Abort, Err(Rejection::Unconfirmed)));
}

#[test]
fn the_claims_must_cover_the_ring_exactly_once() {
    let (low, none) = (ranges(0, 9), RangeSet::default());
    assert_eq!(accept(&[ranges(10, u128::MAX), none, low.clone()]), Ok(()));
    assert_eq!(accept(&[ranges(11, u128::MAX), low.clone()]), Err(Rejection::Gap));
    assert_eq!(accept(&[ranges(9, u128::MAX), low]), Err(Rejection::Overlap));
    assert_eq!(accept(&[]), Err(Rejection::Gap));
}
