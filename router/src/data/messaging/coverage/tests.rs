use std::time::Duration;

use super::Delivery::{Complete, InDoubt};
use super::*;

fn started(owns_ranges: bool, until: Instant) -> Coverage {
    let mut coverage = Coverage::new(false, until);
    assert_eq!(coverage.on_started(false), Complete);
    coverage.on_synced(1, owns_ranges, None);
    coverage
}

#[test]
fn a_planned_leader_change_needs_the_direct_successor() {
    let until = Instant::now();
    for (is_continuous, expected) in [(true, Complete), (false, InDoubt)] {
        let mut coverage = started(true, until);
        coverage.on_ended(Predecessor::Leader(7), until);
        assert_eq!(coverage.on_closed(until), Complete);
        assert_eq!(coverage.start_request(), Request::Start(Some(Predecessor::Leader(7))));
        assert!(coverage.delays(1, true) && !coverage.delays(2, false));
        assert_eq!(coverage.on_started(is_continuous), expected);
    }
}

#[test]
fn a_lost_feed_disconnects_once_if_the_shard_returns_in_time() {
    let until = Instant::now() + Duration::from_secs(1);
    let mut coverage = started(true, until);
    assert_eq!(coverage.on_closed(until), InDoubt);
    assert_eq!(coverage.on_tick(until - Duration::from_millis(1)), Complete);
    assert!(coverage.delays(1, true));
    assert_eq!(coverage.on_started(false), Complete);
}

#[test]
fn clients_that_subscribed_without_a_shard_are_disconnected_when_it_returns() {
    let until = Instant::now();
    let mut coverage = Coverage::new(true, until);
    assert_eq!(coverage.on_tick(until), InDoubt);
    assert_eq!(coverage.on_tick(until), Complete);
    assert!(!coverage.delays(1, true));
    assert_eq!(coverage.on_started(true), InDoubt);
}

#[test]
fn only_a_shard_without_ranges_can_disappear_unnoticed() {
    let until = Instant::now();
    assert_eq!(started(true, until).if_dropped(), InDoubt);
    let mut coverage = started(false, until);
    assert_eq!(coverage.on_closed(until), Complete);
    assert_eq!(coverage.if_dropped(), Complete);
    let mut coverage = started(true, until);
    coverage.on_ended(Predecessor::Empty, until);
    assert_eq!(coverage.if_dropped(), Complete);
}

#[test]
fn a_lost_feed_resumes_after_its_last_message_if_the_shard_keeps_a_journal() {
    let until = Instant::now();
    let lost = |last_message| {
        let mut coverage = started(true, until);
        coverage.on_synced(2, true, Some(10));
        coverage.on_message(last_message);
        (coverage.on_closed(until), coverage)
    };
    for (is_continuous, expected) in [(true, Complete), (false, InDoubt)] {
        let (delivery, mut coverage) = lost(Some(12));
        assert_eq!((delivery, coverage.start_request()), (Complete, Request::Resume(13, None)));
        assert_eq!(coverage.on_started(is_continuous), expected);
        assert_eq!(coverage.can_resume(), is_continuous);
    }
    let (_, mut coverage) = lost(Some(12));
    assert_eq!(coverage.on_tick(until), InDoubt);
    assert_eq!(coverage.start_request(), Request::Start(None));
    assert_eq!(lost(None).0, InDoubt);
}
