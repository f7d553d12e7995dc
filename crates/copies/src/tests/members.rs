//! Groups that grow, and get a new copy in the place of a lost one.

use super::group::Group;

#[test]
fn one_copy_becomes_three_and_a_lost_one_is_replaced() {
    let mut group = Group::of_three();
    let follower = group.copies.get_mut(&2).unwrap();
    assert!(!follower.leads() && follower.propose(b"entry".to_vec()).is_none());
    assert!(follower.begin_write().is_none(), "it says nothing to the leader");
    group.copies.remove(&1);
    group.pass(100);
    group.start(4);
    group.settle(&[2, 3, 4]);
    assert_eq!(group.voters(), [2, 3, 4]);
    let leader = group.leader().id();
    group.settle(&[leader]);
    assert_eq!(group.voters(), [leader]);
}

#[test]
fn a_copy_that_has_not_everything_does_not_count() {
    let mut group = Group::new();
    // Nobody reaches it.
    group.settle(&[1, 2]);
    assert_eq!(group.voters(), [1]);
    assert!(group.leader().propose(b"entry".to_vec()).is_some());
    group.start(2);
    group.settle(&[1, 2]);
    assert_eq!(group.voters(), [1, 2]);
}

#[test]
fn a_copy_that_lost_its_disk_notices_and_does_not_go_on() {
    let mut group = Group::new();
    group.start(2);
    group.settle(&[1, 2]);
    assert_eq!(group.n_forgotten, 0);
    group.start(2);
    group.pass(5);
    assert!(group.n_forgotten > 0);
}

#[test]
fn no_group_of_two_is_on_the_way_to_three() {
    let mut group = Group::new();
    group.start(2);
    group.settle(&[1, 2, 3]);
    assert_eq!(group.voters(), [1]);
}

#[test]
fn voters_stay_while_a_copy_that_is_wanted_is_away() {
    let mut group = Group::of_three();
    let away = group.copies.remove(&2).unwrap();
    group.start(4);
    for _ in 0..40 {
        group.leader().prepare(&[1, 4]);
        group.pass(1);
    }
    assert_eq!(group.copies[&4].applied(), group.copies[&1].applied());
    group.settle(&[1, 2, 4]);
    assert_eq!(group.voters(), [1, 2, 3]);
    group.copies.insert(2, away);
    group.settle(&[1, 2, 4]);
    assert_eq!(group.voters(), [1, 2, 4]);
}
