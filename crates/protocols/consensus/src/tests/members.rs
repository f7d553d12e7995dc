//! Tests of membership changes: growing a group and replacing a lost replica.

use super::group::Group;
use crate::{Log as _, LogFault, Replica};

#[test]
fn one_replica_grows_to_three_and_a_lost_replica_is_replaced() {
    let mut group = Group::of_three();
    let follower = group.replicas.get_mut(&2).unwrap();
    assert!(!follower.is_leader() && follower.propose(b"entry".to_vec()).is_none());
    assert!(follower.begin_write().is_none(), "the proposal must not be forwarded");
    group.replicas.remove(&1);
    group.tick(100);
    group.start(4);
    group.reconcile_members(&[2, 3, 4]);
    assert_eq!(group.voters(), [2, 3, 4]);
    let leader = group.leader().id();
    group.reconcile_members(&[leader]);
    assert_eq!(group.voters(), [leader]);
}

#[test]
fn a_learner_is_not_promoted_until_it_has_caught_up() {
    let mut group = Group::new();
    // Replica 2 is not running yet.
    group.reconcile_members(&[1, 2]);
    assert_eq!(group.voters(), [1]);
    assert!(group.leader().propose(b"entry".to_vec()).is_some());
    group.start(2);
    group.reconcile_members(&[1, 2]);
    assert_eq!(group.voters(), [1, 2]);
}

#[test]
fn a_replica_that_lost_its_disk_reports_a_log_fault() {
    let mut group = Group::new();
    group.start(2);
    group.reconcile_members(&[1, 2]);
    assert_eq!(group.faults, []);
    group.start(2);
    group.tick(5);
    assert!(group.faults.contains(&LogFault::LostEntries));
}

#[test]
fn growing_to_three_voters_never_passes_through_two() {
    let mut group = Group::new();
    group.start(2);
    group.reconcile_members(&[1, 2, 3]);
    assert_eq!(group.voters(), [1]);
}

#[test]
fn voters_are_unchanged_while_a_desired_replica_is_unreachable() {
    let mut group = Group::of_three();
    let offline = group.replicas.remove(&2).unwrap();
    group.start(4);
    for _ in 0..40 {
        group.leader().add_learners(&[1, 4]);
        group.tick(1);
    }
    assert_eq!(group.replicas[&4].applied(), group.replicas[&1].applied());
    group.reconcile_members(&[1, 2, 4]);
    assert_eq!(group.voters(), [1, 2, 3]);
    group.replicas.insert(2, offline);
    group.reconcile_members(&[1, 2, 4]);
    assert_eq!(group.voters(), [1, 2, 4]);
}

#[test]
fn a_leader_that_inherits_its_own_removal_has_no_lease_and_steps_down() {
    let mut group = Group::of_three();
    group.leader().reconcile_members(&[1]);
    let change = group.outgoing(1);
    group.deliver(change);
    let offline = group.replicas.remove(&1).unwrap();
    group.tick(30);
    let new_leader = group.leader().id();
    group.replicas.insert(1, offline);
    for _heartbeat in 0..3 {
        group.replicas.get_mut(&new_leader).unwrap().on_peer_connected();
        while group.deliver_all() {
            assert_eq!(group.replicas[&new_leader].lease_expiry(), None);
        }
    }
    assert_eq!(group.replicas[&new_leader].voters(), [1]);
    assert!(!group.replicas[&new_leader].is_leader());
    // Replica 1 takes its absence for a slow write, and extends its election timeout.
    group.tick(90);
    assert_eq!(group.leader().id(), 1);
}

#[test]
fn a_replica_starts_at_most_one_membership_change_behind_its_log() {
    let mut group = Group::of_three();
    let mut disk = group.kill(1);
    // Simulate a crash between writing the entries and writing the commit index.
    disk.store_commit(0).unwrap();
    let (replica, _) = Replica::start(1, disk, group.now).unwrap();
    assert!(!replica.is_leader(), "the replica must not consider itself the sole voter");
    assert_eq!((replica.members().voters.len(), replica.members().voters_outgoing), (3, vec![1]));
}
