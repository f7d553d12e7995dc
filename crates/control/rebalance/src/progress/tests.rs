use handoff::{Incarnation, Shard};
use ring::{Point, RangeSet, RingRange};

use super::*;
use crate::tests::world::World;

/// Plans one round and records it in `progress`.
fn plan(world: &mut World, progress: &mut Progress, now_ms: &mut u64) -> Plan {
    world.observe();
    let plan = world.plan();
    *now_ms += 10;
    progress.observe(*now_ms, &world.document, &world.observed.states, &plan);
    plan
}

/// Runs rounds until the cluster converges, and returns the progress reported after each.
fn follow(world: &mut World, progress: &mut Progress, now_ms: &mut u64) -> Vec<Rebalance> {
    let mut reported = Vec::new();
    for _ in 0..400 {
        let plan = plan(world, progress, now_ms);
        let done = plan.state == ClusterState::Converged && !world.has_pending_change();
        reported.extend(progress.current(*now_ms));
        if done {
            return reported;
        }
        world.execute(&plan);
        world.progress();
    }
    panic!("not converged");
}

#[test]
fn a_rebalance_is_tracked_from_its_first_handoff_to_its_last() {
    let (mut world, mut progress, mut now) = (World::new(3, 11), Progress::default(), 0);
    follow(&mut world, &mut progress, &mut now);
    assert_eq!(progress.last(), None, "the first ring moves nothing");

    world.scale_to(5);
    let reported = follow(&mut world, &mut progress, &mut now);
    assert!(reported.iter().all(|change| change.from == 3 && change.to == 5));
    assert_eq!(progress.current(now), None);
    let last = progress.last().unwrap();
    let done = last.handoffs.iter().filter(|one| one.state == HandoffState::Done);
    assert_eq!(last.keys_moved, 10 * done.count() as u64);
    assert_eq!(last.keys_moved, last.keys_total, "the final total is exact");
    assert_eq!(last.pairs.iter().map(|pair| pair.keys_moved).sum::<u64>(), last.keys_moved);
    assert!(last.pairs.iter().all(|pair| pair.target == "kv-3" || pair.target == "kv-4"));
    assert!(last.duration_ms > 0);
    let all = last.handoffs.len();
    assert!(reported.iter().all(|change| change.handoffs.len() + change.handoffs_waiting == all));
    assert!(reported.iter().any(|change| change.handoffs_waiting > 0), "some handoffs are queued");
}

#[test]
fn rejected_handoffs_are_not_counted() {
    let (mut world, mut progress, mut now) = (World::new(3, 11), Progress::default(), 0);
    follow(&mut world, &mut progress, &mut now);
    world.scale_to(5);
    let mut n_refused = 0;
    while n_refused < 10 {
        let plan = plan(&mut world, &mut progress, &mut now);
        let starts = plan.actions.iter().filter(|one| matches!(one, Action::Start(_))).count();
        if starts == 0 {
            world.execute(&plan);
        }
        n_refused += starts;
    }
    follow(&mut world, &mut progress, &mut now);
    let last = progress.last().unwrap();
    assert!(last.handoffs.iter().all(|one| one.state == HandoffState::Done));
    assert_eq!(last.keys_moved, last.keys_total);
}

#[test]
fn uncounted_ranges_are_estimated_from_their_share_of_the_ring() {
    let quarter = |n: u128| {
        let from = n << 126;
        RangeSet::from_iter(RingRange::new(Point(from), Point(from + (u128::MAX >> 2))))
    };
    let mut running = RunningRebalance {
        started_ms: 0,
        from: 1,
        to: 2,
        epoch: 2,
        handoffs: BTreeMap::new(),
        last_sequence: 0,
        pending_moves: PendingMoves { handoffs: 1, ring_share: 0.25 },
    };
    for n in [0, 1] {
        let id = HandoffId(n);
        let [source, target] = ["kv-0", "kv-1"]
            .map(|name| Shard { name: name.to_owned(), incarnation: Incarnation(0) });
        let handoff = Handoff { id, source, target, ranges: quarter(n), epoch: 2 };
        running.track(&handoff);
    }
    assert_eq!(running.summary(0).keys_total, 0, "nothing is counted yet");
    let (_, counted) = running.handoffs.get_mut(&HandoffId(0)).unwrap();
    (counted.keys_total, counted.bytes_total) = (1_000, 50_000);
    let reported = running.summary(0);
    assert_eq!((reported.keys_total, reported.bytes_total), (3_000, 150_000));
}
