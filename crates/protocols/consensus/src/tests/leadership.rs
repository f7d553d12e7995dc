//! Tests of leadership transfers, elections, and the proposals of a deposed leader.

use std::time::Duration;

use super::group::Group;
use crate::timing::MIN_STABLE_TIME;
use crate::{
    Degradation, Fitness, Follower, HealthIssue, HealthMetrics, Proposals, Replica, TICK,
    TransferPolicy, TransferReason, may_discard_data, transfer_target,
};

fn transfer_reason(own: Fitness, others: &[(Follower, Fitness)]) -> Option<TransferReason> {
    TransferPolicy::default().reason(own, Degradation::default(), others, Duration::ZERO)
}

/// Replicas 2 and 3 as seen by the leader, each with the given fitness.
fn others(group: &mut Group, fitness: [Fitness; 2]) -> Vec<(Follower, Fitness)> {
    let now = group.now;
    group.leader().followers(now).into_iter().zip(fitness).collect()
}

fn healthy(rank: usize) -> Fitness {
    Fitness { health_issue: None, rank: Some(rank), metrics: HealthMetrics::default() }
}

fn with(health_issue: HealthIssue, rank: usize) -> Fitness {
    Fitness {
        health_issue: Some(health_issue),
        rank: Some(rank),
        metrics: HealthMetrics::default(),
    }
}

#[test]
fn an_unhealthy_leader_transfers_leadership_to_a_healthier_replica() {
    use HealthIssue::{DiskFull, DiskHangs, Stopping, Unreadable};
    let mut group = Group::of_three();
    let two = others(&mut group, [healthy(1), healthy(2)]);
    let one = others(&mut group, [with(DiskFull, 1), healthy(2)]);
    let none = others(&mut group, [with(Stopping, 1), with(DiskFull, 2)]);
    for (health_issue, expected) in [
        (Stopping, [true, true, true]),
        (DiskHangs, [true, true, false]),
        (DiskFull, [true, true, false]),
        (Unreadable, [true, true, false]),
    ] {
        let found =
            [&two, &one, &none].map(|others| transfer_reason(with(health_issue, 0), others));
        assert_eq!(found, expected.map(|it| it.then_some(TransferReason::Unhealthy(health_issue))));
    }
    assert_eq!(
        [&two, &one, &none].map(|it| transfer_target(TransferReason::NotDesired, it)),
        [Some(2), Some(3), Some(3)]
    );
    assert_eq!([&two, &one].map(|it| may_discard_data(it)), [true, false]);
    assert_eq!(transfer_reason(healthy(0), &two), None);
    let not_desired = Fitness { rank: None, ..healthy(0) };
    assert_eq!(transfer_reason(not_desired, &two), Some(TransferReason::NotDesired));
}

#[test]
fn only_an_unhealthy_leader_cannot_wait() {
    use TransferReason::{NotDesired, Preferred, SlowDisk, Unhealthy, Unreachable};
    let reasons = [Unhealthy(HealthIssue::Stopping), SlowDisk, Unreachable, NotDesired, Preferred];
    assert_eq!(reasons.map(TransferReason::is_urgent), [true, true, true, false, false]);
}

#[test]
fn leadership_returns_to_the_preferred_replica_once_it_is_stable() {
    let mut group = Group::of_three();
    let after = |group: &mut Group, n_ticks| {
        group.tick(n_ticks);
        let others = others(group, [healthy(0), healthy(2)]);
        (transfer_reason(healthy(1), &others), transfer_target(TransferReason::Preferred, &others))
    };
    let stable_ticks = MIN_STABLE_TIME.div_duration_f64(TICK) as u32;
    let offline = group.replicas.remove(&2).unwrap();
    assert_eq!(after(&mut group, stable_ticks), (None, Some(3)));
    assert!(others(&mut group, [healthy(0), healthy(2)])[0].0.lag >= MIN_STABLE_TIME);
    group.replicas.insert(2, offline);
    assert_eq!(after(&mut group, 20), (None, Some(2)));
    assert_eq!(after(&mut group, stable_ticks), (Some(TransferReason::Preferred), Some(2)));
}

/// The proposals stand for handoff steps. Releasing a step's waiter notifies the peer shard, which
/// must not hear of a step that was overwritten.
#[test]
fn a_deposed_leader_does_not_complete_an_overwritten_proposal() {
    let (mut group, mut proposals) = (Group::of_three(), Proposals::default());
    proposals.push(group.leader().propose(b"receiving".to_vec()), "receiving");
    group.tick(1);
    let owned = group.leader().propose(b"owned".to_vec());
    proposals.push(owned, "owned");
    // Drop the appends that carry this entry.
    group.outgoing(1);
    let deposed = group.replicas.remove(&1).unwrap();
    group.tick(100);
    group.replicas.insert(1, deposed);
    group.tick(20);
    let committed = &group.applied[&1];
    assert!(committed.iter().any(|entry| entry.index == owned.unwrap().index));
    let released: Vec<_> = committed.iter().filter_map(|it| proposals.release(it)).collect();
    assert_eq!(released, ["receiving"]);
}

#[test]
fn every_failover_takes_a_single_election() {
    let mut group = Group::of_three();
    for _ in 0..20 {
        let (id, term) = (group.leader().id(), group.leader().term());
        let dead = group.replicas.remove(&id).unwrap();
        group.tick(26);
        assert_eq!(group.leader().term(), term + 1);
        group.replicas.insert(id, dead);
        group.tick(10);
    }
}

#[test]
fn a_restarted_replica_votes_in_a_leadership_transfer() {
    let mut group = Group::of_three();
    let disk = group.replicas.remove(&3).unwrap().log().clone();
    group.replicas.insert(3, Replica::start(3, disk, group.now).unwrap().0);
    group.leader().transfer_leadership(2);
    let last_messages = group.outgoing(1);
    group.replicas.remove(&1);
    group.deliver(last_messages);
    group.tick(1);
    assert!(group.replicas[&2].is_leader());
}
