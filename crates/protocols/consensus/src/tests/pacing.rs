//! Tests of batching appends to the slower follower.

use raft::Storage as _;

use super::group::Group;
use crate::ReplicaId;
use crate::pacing::{MAX_HELD, MAX_HELD_BYTES};
use crate::timing::{BATCH_INTERVAL, HEDGE_DELAY};

/// A group of three in which replica 2 is the fastest and replica 3 has just received an entry.
fn busy_group() -> Group {
    let mut group = Group::of_three();
    group.tick(2);
    assert_eq!(write(&mut group, 1), [(2, 1), (3, 1)], "an idle group sends entries at once");
    group
}

/// Proposes an entry of `n_bytes` bytes and returns the result of [`exchange`].
fn write(group: &mut Group, n_bytes: usize) -> Vec<(ReplicaId, usize)> {
    group.leader().propose(vec![1; n_bytes]).unwrap();
    exchange(group)
}

/// Delivers all messages. Returns the recipient and entry count of those that the leader had ready.
fn exchange(group: &mut Group) -> Vec<(ReplicaId, usize)> {
    let messages = group.outgoing(1);
    let mut sent: Vec<_> = messages.iter().map(|it| (it.to, it.entries.len())).collect();
    sent.sort_unstable();
    group.deliver(messages);
    while group.deliver_all() {}
    sent
}

fn n_uncommitted(group: &mut Group) -> u64 {
    let leader = group.leader();
    leader.log().last_index().unwrap() - leader.applied()
}

#[test]
fn one_follower_gets_each_entry_at_once_and_the_other_gets_batches() {
    let mut group = busy_group();
    for _ in 0..5 {
        assert_eq!((write(&mut group, 1), n_uncommitted(&mut group)), (vec![(2, 1)], 0));
    }
    assert_eq!(group.leader().next_send_time(), Some(group.now + BATCH_INTERVAL));
    group.now += BATCH_INTERVAL;
    assert_eq!(exchange(&mut group), [(3, 5)]);
    assert_eq!(group.leader().next_send_time(), None);
    let last = |id| group.replicas.get_mut(&id).unwrap().log().last_index().unwrap();
    let [first, second, third] = [1, 2, 3].map(last);
    assert_eq!((second, third), (first, first));
}

#[test]
fn an_unresponsive_follower_delays_only_one_commit() {
    let mut group = busy_group();
    write(&mut group, 1);
    group.replicas.remove(&2);
    write(&mut group, 1);
    assert_eq!(n_uncommitted(&mut group), 1);
    assert_eq!(group.leader().next_send_time(), Some(group.now + HEDGE_DELAY));
    group.now += HEDGE_DELAY;
    assert_eq!((exchange(&mut group), n_uncommitted(&mut group)), (vec![(3, 2)], 0));
    for _ in 0..3 {
        assert!(write(&mut group, 1).contains(&(3, 1)));
        assert_eq!(n_uncommitted(&mut group), 0);
    }
}

#[test]
fn batches_are_limited_in_entries_and_bytes() {
    let mut group = busy_group();
    for _ in 0..3 {
        (1..MAX_HELD).for_each(|_| assert_eq!(write(&mut group, 1), [(2, 1)]));
        assert_eq!(write(&mut group, 1), [(2, 1), (3, MAX_HELD)]);
    }
    assert_eq!(write(&mut group, MAX_HELD_BYTES - 1), [(2, 1)]);
    assert_eq!(write(&mut group, 1), [(2, 1), (3, 2)]);
}

#[test]
fn a_transfer_target_gets_held_entries_at_once() {
    let mut group = busy_group();
    write(&mut group, 1);
    group.leader().transfer_leadership(3);
    exchange(&mut group);
    assert!(group.replicas[&3].is_leader());
}

#[test]
fn nothing_is_held_during_a_membership_change() {
    let mut group = busy_group();
    group.start(4);
    group.leader().add_learners(&[1, 2, 3, 4]);
    group.tick(10);
    for _ in 0..3 {
        assert_eq!(write(&mut group, 1), [(2, 1), (3, 1), (4, 1)]);
    }
}
