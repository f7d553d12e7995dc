//! Tests of when followers give up on their leader, and of the election that follows.

use std::time::Duration;

use super::group::Group;
use crate::{LeaseDuration, ReplicaId};

const ALL: &[ReplicaId] = &[1, 2, 3];

fn has_leader(group: &Group) -> bool {
    group.replicas.values().any(|replica| replica.is_leader())
}

fn notify_exit(group: &mut Group, to: ReplicaId, leader: ReplicaId, term: u64) {
    group.replicas.get_mut(&to).unwrap().on_leader_exit(leader, term, group.now);
}

/// Removes the leader, and counts the ticks until there is another. `each_tick` gets its term.
fn failover_ticks(mut group: Group, each_tick: impl Fn(&mut Group, u64)) -> u32 {
    let term = group.leader().term();
    group.kill(1);
    let n_ticks = (1..100).find(|_| {
        each_tick(&mut group, term);
        group.tick(1);
        has_leader(&group)
    });
    assert_eq!(group.leader().term(), term + 1);
    n_ticks.unwrap()
}

#[test]
fn a_silent_leader_is_replaced_early_only_if_all_replicas_have_fast_failover() {
    let ticks = |ids| failover_ticks(Group::with_fast_failover(ids), |_, _| {});
    assert_eq!(ticks(ALL), 10);
    assert_eq!(ticks(&[1, 2]), 20);
    assert!(ticks(&[2, 3]) > 20);
}

#[test]
fn keepalives_protect_a_blocked_leader_only_until_the_election_timeout() {
    for (age, expected) in [(0, 22..=28), (1, 10..=10)] {
        let n_ticks = failover_ticks(Group::with_fast_failover(ALL), |group, term| {
            group.replicas.values_mut().for_each(|it| it.on_keepalive(term - age, group.now));
        });
        assert!(expected.contains(&n_ticks), "{n_ticks}");
    }
}

#[test]
fn a_leader_that_renews_its_lease_needs_no_keepalives() {
    let mut group = Group::with_fast_failover(ALL);
    for _ in 0..10 {
        group.tick(1);
        assert!(group.leader().keepalives_due_at() > Some(group.now));
    }
    assert_eq!(group.replicas[&2].keepalives_due_at(), None);
}

#[test]
fn an_exit_notice_elects_a_leader_at_once_whatever_the_order_and_the_logs() {
    for order in [[2, 3], [3, 2]] {
        for ahead in [None, Some(2), Some(3)] {
            for is_simultaneous in [false, true] {
                let mut group = Group::with_fast_failover(ALL);
                let term = group.leader().term();
                group.leader().propose(vec![7]).unwrap();
                group.leader().on_peer_connected();
                let messages = group.outgoing(1);
                group.kill(1);
                group.deliver(messages.iter().filter(|it| Some(it.to) == ahead).cloned().collect());
                group.deliver_all();
                for id in order {
                    notify_exit(&mut group, id, 1, term);
                    // The leader's last messages arrive after the notice.
                    group.deliver(messages.iter().filter(|it| it.to == id).cloned().collect());
                    while !is_simultaneous && group.deliver_all() {}
                }
                while group.deliver_all() {}
                assert_eq!(group.leader().term(), term + 1);
                assert!(ahead.is_none_or(|id| id == group.leader().id()));
            }
        }
    }
}

#[test]
fn an_exit_notice_for_another_replica_or_term_is_ignored() {
    let mut group = Group::with_fast_failover(ALL);
    let term = group.leader().term();
    for (leader, term) in [(3, term), (1, term - 1), (1, term + 1)] {
        notify_exit(&mut group, 2, leader, term);
        assert_eq!(group.replicas[&2].leader(), Some(1));
    }
}

#[test]
fn a_follower_does_not_blame_the_leader_for_its_own_stalls() {
    let mut group = Group::with_fast_failover(ALL);
    let follower = group.replicas.get_mut(&2).unwrap();
    (1..=4).for_each(|seconds| follower.tick(group.now + Duration::from_secs(seconds)));
    assert_eq!(follower.leader(), Some(1));
}

#[test]
fn a_learner_does_not_campaign() {
    let mut group = Group::with_fast_failover(ALL);
    group.start(4);
    group.leader().add_learners(&[1, 2, 3, 4]);
    group.tick(10);
    assert_eq!(group.replicas[&4].leader(), Some(1));
    let term = group.leader().term();
    notify_exit(&mut group, 4, 1, term);
    assert_eq!(group.outgoing(4), []);
}

#[test]
fn the_length_of_a_lease_is_limited() {
    let lengths = [199, 200, 800, 801, (1 << 16) + 400].map(LeaseDuration::from_millis);
    assert_eq!(lengths.map(|it| it.is_some()), [false, true, true, false, false]);
}
