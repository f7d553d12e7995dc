//! Tests of leadership transfers, elections, and the proposals of a deposed leader.

use super::group::Group;
use crate::timing::CALM;
use crate::{
    Fitness, Follower, Proposals, Resignation, ServerCopy, TICK, Trouble, is_spare, resignation,
    successor,
};

/// Replicas 2 and 3 as seen by the leader, each with the given fitness.
fn others(group: &mut Group, fitness: [Fitness; 2]) -> Vec<(Follower, Fitness)> {
    let now = group.now;
    group.leader().followers(now).into_iter().zip(fitness).collect()
}

const fn well(rank: usize) -> Fitness {
    Fitness { trouble: None, rank: Some(rank) }
}

const fn with(trouble: Trouble, rank: usize) -> Fitness {
    Fitness { trouble: Some(trouble), rank: Some(rank) }
}

#[test]
fn an_unhealthy_leader_transfers_leadership_to_a_healthier_replica() {
    use Trouble::{DiskFull, DiskHangs, Stopping, Unreadable};
    let mut group = Group::of_three();
    let two = others(&mut group, [well(1), well(2)]);
    let one = others(&mut group, [with(DiskFull, 1), well(2)]);
    let none = others(&mut group, [with(Stopping, 1), with(DiskFull, 2)]);
    for (trouble, expected) in [
        (Stopping, [true, true, true]),
        (DiskHangs, [true, true, false]),
        (DiskFull, [true, true, false]),
        (Unreadable, [true, true, false]),
    ] {
        let found = [&two, &one, &none].map(|others| resignation(with(trouble, 0), others));
        assert_eq!(found, expected.map(|it| it.then_some(Resignation::Trouble(trouble))));
    }
    assert_eq!([&two, &one, &none].map(|it| successor(it)), [Some(2), Some(3), Some(3)]);
    assert_eq!([&two, &one].map(|it| is_spare(it)), [true, false]);
    assert_eq!(resignation(well(0), &two), None);
    let unwanted = Fitness { trouble: None, rank: None };
    assert_eq!(resignation(unwanted, &two), Some(Resignation::Unwanted));
}

#[test]
fn leadership_returns_to_the_preferred_replica_once_it_is_stable() {
    let mut group = Group::of_three();
    let after = |group: &mut Group, n_ticks| {
        group.pass(n_ticks);
        let others = others(group, [well(0), well(2)]);
        (resignation(well(1), &others), successor(&others))
    };
    let calm = CALM.div_duration_f64(TICK) as u32;
    let away = group.copies.remove(&2).unwrap();
    assert_eq!(after(&mut group, calm), (None, Some(3)));
    assert!(others(&mut group, [well(0), well(2)])[0].0.lag >= CALM);
    group.copies.insert(2, away);
    assert_eq!(after(&mut group, 20), (None, Some(2)));
    assert_eq!(after(&mut group, calm), (Some(Resignation::Preferred), Some(2)));
}

/// Each handoff step is a commit, and the peer shard is notified when its waiter is released.
#[test]
fn a_deposed_leader_does_not_complete_an_overwritten_proposal() {
    let (mut group, mut proposals) = (Group::of_three(), Proposals::default());
    proposals.push(group.leader().propose(b"receiving".to_vec()), "receiving");
    group.pass(1);
    let owned = group.leader().propose(b"owned".to_vec());
    proposals.push(owned, "owned");
    // Drop the appends that carry this entry.
    group.said_by(1);
    let deposed = group.copies.remove(&1).unwrap();
    group.pass(100);
    group.copies.insert(1, deposed);
    group.pass(20);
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
        let dead = group.copies.remove(&id).unwrap();
        group.pass(26);
        assert_eq!(group.leader().term(), term + 1);
        group.copies.insert(id, dead);
        group.pass(10);
    }
}

#[test]
fn a_restarted_replica_votes_in_a_leadership_transfer() {
    let mut group = Group::of_three();
    let disk = group.copies.remove(&3).unwrap().log().clone();
    group.copies.insert(3, ServerCopy::start(3, disk, group.now).unwrap().0);
    group.leader().hand_over(2);
    let last_words = group.said_by(1);
    group.copies.remove(&1);
    group.deliver(last_words);
    group.pass(1);
    assert!(group.copies[&2].leads());
}
