//! Tests of the leader lease.

use std::time::Duration;

use super::group::Group;

#[test]
fn a_lease_starts_at_the_request_even_if_responses_are_late() {
    let mut group = Group::of_three();
    let asked = group.now;
    group.leader().confirm(asked);
    let questions = group.said_by(1);
    group.deliver(questions);
    let answers: Vec<_> = [2, 3].into_iter().flat_map(|id| group.said_by(id)).collect();
    group.now += Duration::from_millis(900);
    group.deliver(answers);
    group.said_by(1);
    let now = group.now;
    let leader = group.leader();
    assert!(leader.may_answer(asked, now), "the read arrived before the request was sent");
    assert!(!leader.may_answer(now, now), "another replica may be the leader by now");
}

#[test]
fn a_leadership_transfer_revokes_the_lease() {
    let mut group = Group::of_three();
    group.pass(5);
    let now = group.now;
    let leader = group.leader();
    assert!(leader.may_answer(now, now));
    leader.hand_over(2);
    assert!(!leader.may_answer(now, now));
    group.pass(2);
    assert!(group.copies[&2].leads());
}

#[test]
fn pausing_all_replicas_expires_the_lease_but_keeps_the_leader() {
    let mut group = Group::of_three();
    group.now += Duration::from_secs(5);
    let (now, term) = (group.now, group.leader().term());
    assert!(!group.leader().may_answer(now, now));
    group.pass(1);
    assert!(group.leader().may_answer(now, now));
    assert_eq!(group.leader().term(), term);
}

#[test]
fn the_lease_stays_revoked_after_a_leadership_transfer_times_out() {
    let mut group = Group::of_three();
    group.pass(5);
    group.leader().hand_over(2);
    let late = group.said_by(1);
    group.pass(60);
    let leader = group.leader();
    assert_eq!((leader.id(), leader.answers_until()), (1, None));
    group.deliver(late);
    group.pass(1);
    assert_eq!(group.leader().id(), 2);
}
