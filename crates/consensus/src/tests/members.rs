//! Tests of membership changes: growing a group and replacing a lost replica.

use super::group::Group;
use crate::{Log as _, LogFault, ServerCopy};

#[test]
fn one_replica_grows_to_three_and_a_lost_replica_is_replaced() {
    let mut group = Group::of_three();
    let follower = group.copies.get_mut(&2).unwrap();
    assert!(!follower.leads() && follower.propose(b"entry".to_vec()).is_none());
    assert!(follower.begin_write().is_none(), "the proposal must not be forwarded");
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
fn a_learner_is_not_promoted_until_it_has_caught_up() {
    let mut group = Group::new();
    // Replica 2 is not running yet.
    group.settle(&[1, 2]);
    assert_eq!(group.voters(), [1]);
    assert!(group.leader().propose(b"entry".to_vec()).is_some());
    group.start(2);
    group.settle(&[1, 2]);
    assert_eq!(group.voters(), [1, 2]);
}

#[test]
fn a_replica_that_lost_its_disk_reports_a_log_fault() {
    let mut group = Group::new();
    group.start(2);
    group.settle(&[1, 2]);
    assert_eq!(group.faults, []);
    group.start(2);
    group.pass(5);
    assert!(group.faults.contains(&LogFault::Forgotten));
}

#[test]
fn growing_to_three_voters_never_passes_through_two() {
    let mut group = Group::new();
    group.start(2);
    group.settle(&[1, 2, 3]);
    assert_eq!(group.voters(), [1]);
}

#[test]
fn voters_are_unchanged_while_a_desired_replica_is_unreachable() {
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

#[test]
fn a_leader_that_inherits_its_own_removal_has_no_lease_and_steps_down() {
    let mut group = Group::of_three();
    group.leader().settle(&[1]);
    let change = group.said_by(1);
    group.deliver(change);
    let away = group.copies.remove(&1).unwrap();
    group.pass(30);
    let heir = group.leader().id();
    group.copies.insert(1, away);
    for _heartbeat in 0..3 {
        group.copies.get_mut(&heir).unwrap().reached();
        while group.talk() {
            assert_eq!(group.copies[&heir].answers_until(), None);
        }
    }
    assert_eq!(group.copies[&heir].voters(), [1]);
    assert!(!group.copies[&heir].leads());
    group.pass(30);
    assert_eq!(group.leader().id(), 1);
}

#[test]
fn a_replica_starts_at_most_one_membership_change_behind_its_log() {
    let mut group = Group::of_three();
    let mut disk = group.kill(1);
    // Simulate a crash between writing the entries and writing the commit index.
    disk.store_commit(0).unwrap();
    let (copy, _) = ServerCopy::start(1, disk, group.now).unwrap();
    assert!(!copy.leads(), "the replica must not consider itself the sole voter");
    assert_eq!((copy.members().voters.len(), copy.members().voters_outgoing), (3, vec![1]));
}
