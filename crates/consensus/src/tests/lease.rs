//! For how long a leader answers by itself.

use std::time::Duration;

use super::group::Group;

#[test]
fn a_lease_counts_from_the_question_however_late_the_answers_are() {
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
    assert!(leader.may_answer(asked, now), "what was asked before the question");
    assert!(!leader.may_answer(now, now), "another one may lead by now");
}

#[test]
fn a_leader_that_hands_over_has_no_lease() {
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
fn a_stall_of_all_copies_ends_the_lease_and_not_the_leadership() {
    let mut group = Group::of_three();
    group.now += Duration::from_secs(5);
    let (now, term) = (group.now, group.leader().term());
    assert!(!group.leader().may_answer(now, now));
    group.pass(1);
    assert!(group.leader().may_answer(now, now));
    assert_eq!(group.leader().term(), term);
}

#[test]
fn a_handover_that_has_timed_out_may_still_happen_so_the_lease_does_not_return() {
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
