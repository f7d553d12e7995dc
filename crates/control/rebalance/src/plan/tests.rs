use std::collections::BTreeMap;

use handoff::{Decisions, Incarnation, OwnershipError};
use proptest::prelude::*;
use ring::{HashTags, RangeSet};

use super::*;
use crate::tests::world::{CLUSTER, Fault, World};

fn check_plan(world: &World, plan: &Plan) {
    let view = View::new(&world.document, &world.observed);
    let epoch = view.next_epoch();
    let mut touched: BTreeMap<String, RangeSet> = BTreeMap::new();
    let mut started = RangeSet::default();
    for action in &plan.actions {
        let Action::Start(handoff) = action else { continue };
        assert!(handoff.epoch >= epoch, "a new handoff needs a new epoch");
        assert!(
            view.busy_ranges().intersection(&handoff.ranges).is_empty(),
            "overlaps an open handoff"
        );
        assert!(started.intersection(&handoff.ranges).is_empty(), "overlaps another new handoff");
        started = started.union(&handoff.ranges);
        assert!(view.owned_by(&handoff.source).covers(&handoff.ranges), "wrong source");
        let planned = world.assignment.restrict(&handoff.ranges);
        assert!(planned.iter().all(|(_, owner)| *owner == handoff.target.name), "wrong target");
        for name in [&handoff.source.name, &handoff.target.name] {
            touched.entry(name.clone()).or_default();
        }
    }
    let running = view.open_handoffs.values().filter(|one| !one.is_decided()).count();
    let starts = plan.actions.iter().filter(|one| matches!(one, Action::Start(_))).count();
    assert!(starts == 0 || running + starts <= World::PARALLEL, "too many concurrent handoffs");
}

/// Runs rounds until the cluster converges. Handoffs advance between polls, to expose races.
fn run_until_converged(world: &mut World, limit: usize) -> Plan {
    for _ in 0..limit {
        world.observe();
        let plan = world.plan();
        check_plan(world, &plan);
        if plan.state == ClusterState::Converged && !world.has_pending_change() {
            return plan;
        }
        world.execute(&plan);
        world.progress();
        world.check_invariants();
    }
    let plan = world.plan();
    panic!("not converged: {:?} {:?}\n{:?}", plan.state, plan.reasons, plan.actions);
}

fn bootstrapped(shards: usize, seed: u64) -> World {
    let mut world = World::new(shards, seed);
    run_until_converged(&mut world, 200);
    world
}

fn in_format(format: u32, document: RingDocument) -> RingDocument {
    RingDocument { format, initial_version: None, ..document }
}

#[test]
fn every_older_format_is_migrated_to_the_baseline_and_keeps_its_mode_and_defaults() {
    for format in [1, 2].into_iter().chain(4..=15) {
        let mut world = World::stored_as(|first| in_format(format, first), 2, format.into());
        run_until_converged(&mut world, 200);
        let was_restoring = world.document.is_restoring();
        assert_eq!(was_restoring, format >= 4 && format % 2 == 0);
        world.desired.max_version = ring::ClusterVersion::BASELINE;
        for round in 0.. {
            assert!(round < 9_000, "format {format} stops at {}", world.document.format);
            if world.document.format == 16 {
                break;
            }
            world.observe();
            let plan = world.plan();
            world.execute(&plan);
            world.check_invariants();
        }
        assert_eq!(world.document.is_restoring(), was_restoring, "{format}");
        assert_eq!(world.document.initial_version, None);
    }
}

#[test]
fn new_shards_wait_for_the_end_of_a_hash_tag_migration() {
    let mut world = World::stored_as(|first| in_format(1, first), 3, 9);
    run_until_converged(&mut world, 200);
    assert_eq!(world.document.format, 1, "nothing is migrated without consent");
    world.desired.max_version = ring::ClusterVersion::BASELINE;
    let mut seen = Vec::new();
    for round in 0.. {
        assert!(round < 9_000, "{:?}", world.document.tag_migration);
        world.observe();
        let (plan, before) = (world.plan(), world.document.clone());
        let is_moving = before.hash_tags().moving().is_some();
        world.execute(&plan);
        world.progress();
        world.check_invariants();
        if world.document.members.len() != before.members.len() {
            assert!(!is_moving);
            seen.push(before.hash_tags().share());
        }
        if is_moving && seen.is_empty() {
            world.scale_to(5);
        }
        if plan.state == ClusterState::Converged && world.document == before {
            break;
        }
    }
    assert_eq!((world.document.hash_tags(), world.document.members.len()), (HashTags::On, 5));
    assert!(seen.len() == 1 && seen[0] >= 1.0, "{seen:?}");
}

#[test]
fn started_handoffs_match_the_ring_diff() {
    let mut world = bootstrapped(3, 2);
    let before = world.ownership();
    world.scale_to(5);
    while world.n_commits < 3 {
        world.observe();
        let plan = world.plan();
        world.execute(&plan);
    }
    let mut moves = Vec::new();
    for _ in 0..20 {
        world.observe();
        let plan = world.plan();
        moves.extend(plan.actions.iter().filter_map(|action| match action {
            Action::Start(handoff) => Some(ring::Move {
                source: handoff.source.name.clone(),
                target: handoff.target.name.clone(),
                ranges: handoff.ranges.clone(),
            }),
            _ => None,
        }));
        world.execute(&plan);
    }
    moves.sort_by(|a, b| (&a.source, &a.target).cmp(&(&b.source, &b.target)));
    moves.dedup(); // Lost requests are planned again.
    assert_eq!(moves, ring::diff(&before, &world.assignment));
}

#[test]
fn a_scale_down_can_be_cancelled_halfway() {
    let mut world = bootstrapped(5, 3);
    let before = world.ownership();
    world.scale_to(3);
    for _ in 0..6 {
        world.observe();
        let plan = world.plan();
        world.execute(&plan);
    }
    assert!(world.n_open_handoffs() > 0);
    world.scale_to(5);
    run_until_converged(&mut world, 400);
    assert_eq!(world.ownership(), before);
}

#[test]
fn leavers_retire_and_leave_the_document() {
    let mut world = bootstrapped(4, 4);
    world.scale_to(2);
    run_until_converged(&mut world, 400);
    assert!(world.document.leaving.is_empty());
    for name in ["kv-2", "kv-3"] {
        assert!(world.shards[name].retired().is_some(), "{name}");
        assert!(world.shards[name].owned().is_empty(), "{name}");
        let has_latest_ring = world.shards[name].ring_epoch() == world.document.epoch;
        assert!(!has_latest_ring, "{name} is about to stop and needs no update");
    }
}

#[test]
fn a_leaver_does_not_retire_while_it_has_an_open_snapshot() {
    let mut world = bootstrapped(3, 4);
    world.scale_to(2);
    let mut plan = world.plan();
    for _ in 0..100 {
        world.observe();
        world.observed.states.values_mut().for_each(|state| state.has_open_snapshot = true);
        plan = world.plan();
        world.execute(&plan);
        world.progress();
    }
    assert!(world.shards["kv-2"].owned().is_empty() && world.shards["kv-2"].retired().is_none());
    assert_eq!(plan.state, ClusterState::Moving);
    assert_eq!(plan.reasons, ["kv-2 stays until a backup has finished"]);
    run_until_converged(&mut world, 100);
    assert!(world.shards["kv-2"].retired().is_some());
}

#[test]
fn a_retired_shard_can_rejoin_while_it_still_exists() {
    let mut world = bootstrapped(3, 12);
    let before = world.ownership();
    world.scale_to(2);
    run_until_converged(&mut world, 400);
    assert!(world.shards["kv-2"].retired().is_some());
    world.scale_to(3);
    run_until_converged(&mut world, 400);
    assert!(world.shards["kv-2"].retired().is_none());
    assert_eq!(world.ownership(), before);
}

#[test]
fn an_unreachable_shard_is_not_reported_lost() {
    let mut world = bootstrapped(3, 5);
    world.inject_fault(Fault::Down("kv-1".into()));
    world.observe();
    let plan = world.plan();
    assert_eq!(plan.state, ClusterState::Blocked);
    assert!(plan.lost.is_empty() && plan.actions.is_empty());
    assert!(plan.reasons.iter().any(|reason| reason.contains("kv-1")), "{:?}", plan.reasons);
}

#[test]
fn a_lost_volume_is_reassigned_only_after_the_loss_is_accepted() {
    let mut world = bootstrapped(3, 6);
    let lost = world.shards["kv-1"].shard().clone();
    let ranges = world.shards["kv-1"].owned().ranges();
    world.inject_fault(Fault::Wiped("kv-1".into()));
    for _ in 0..5 {
        world.observe();
        let plan = world.plan();
        assert_eq!(plan.state, ClusterState::Lost);
        assert_eq!(plan.lost.len(), 1);
        assert_eq!((&plan.lost[0].shard, &plan.lost[0].ranges), (&lost, &ranges));
        assert!(
            !plan.actions.iter().any(|one| matches!(one, Action::Send(_, Change::Grant { .. })))
        );
        world.execute(&plan);
    }
    world.accept_loss(lost.clone());
    run_until_converged(&mut world, 200);
    assert!(world.document.is_dead("kv-1", &lost.incarnation.to_string()));
    assert!(world.document.dead.iter().all(|dead| dead.settled));

    // An acceptance covers one incarnation, so a second loss is reported again.
    world.inject_fault(Fault::Wiped("kv-1".into()));
    world.observe();
    assert_eq!(world.plan().state, ClusterState::Lost);
}

#[test]
fn lost_ranges_are_attributed_through_handoff_records() {
    let mut world = bootstrapped(2, 7);
    world.scale_to(3);
    run_until_converged(&mut world, 400);
    let newest = world.shards["kv-2"].shard().clone();
    let ranges = world.shards["kv-2"].owned().ranges();
    world.inject_fault(Fault::Wiped("kv-2".into()));
    world.observe();
    let plan = world.plan();
    assert_eq!(plan.lost.iter().map(|lost| &lost.shard).collect::<Vec<_>>(), [&newest]);
    assert_eq!(plan.lost[0].ranges, ranges);
}

#[test]
fn a_frozen_source_with_a_lost_target_waits_for_the_loss_to_be_accepted() {
    let mut world = bootstrapped(2, 8);
    world.scale_to(3);
    world.run_until(|world| world.freeze_one());
    let target = world.shards["kv-2"].shard().clone();
    world.inject_fault(Fault::Wiped("kv-2".into()));
    world.observe();
    let plan = world.plan();
    assert_eq!(plan.lost.iter().map(|lost| &lost.shard).collect::<Vec<_>>(), [&target]);
    assert!(plan.lost[0].share > 0.0);
    world.accept_loss(target);
    run_until_converged(&mut world, 400);
}

#[test]
fn a_higher_term_supersedes_the_coordinator() {
    let mut world = bootstrapped(2, 9);
    let incarnation = world.shards["kv-0"].shard().incarnation;
    let head = handoff::RequestHeader { term: 99, incarnation };
    world.shards.get_mut("kv-0").unwrap().accept_header(head).unwrap();
    world.observe();
    let plan = world.plan();
    assert_eq!((plan.state, plan.highest_term), (ClusterState::Superseded, 99));
    assert!(plan.actions.is_empty());
}

#[test]
fn a_replacement_volume_rejects_requests_for_its_predecessor() {
    let mut world = bootstrapped(2, 14);
    world.scale_to(3);
    let mut requested = Vec::new();
    while !requested.contains(&"receive") {
        world.observe();
        let plan = world.plan();
        let successor = Shard { name: "kv-2".to_owned(), incarnation: Incarnation(0xee) };
        let successor = Decisions::new(CLUSTER, successor);
        let now = world.shards.insert("kv-2".to_owned(), successor.clone()).unwrap();
        for action in &plan.actions {
            let (shard, change) = action.request();
            if shard == *now.shard() {
                requested.push(change.name());
                let refused = world.send(&shard, change);
                assert!(
                    matches!(refused, Err(OwnershipError::OtherIncarnation { .. })),
                    "{action:?}"
                );
            }
        }
        assert_eq!(world.shards.insert("kv-2".to_owned(), now), Some(successor));
        world.execute(&plan);
    }
}

#[test]
fn a_rolled_back_volume_is_not_sent_the_current_ring() {
    let mut world = bootstrapped(2, 15);
    let old = world.shards["kv-1"].clone();
    world.scale_to(3);
    run_until_converged(&mut world, 400);
    world.shards.insert("kv-1".to_owned(), old.clone());
    world.scale_to(4);
    for _ in 0..5 {
        world.observe();
        let plan = world.plan();
        assert!(
            plan.reasons.iter().any(|reason| reason.contains("has been rolled back")),
            "{plan:?}"
        );
        world.execute(&plan);
        assert_eq!(world.shards["kv-1"].ring_epoch(), old.ring_epoch());
        assert!(world.shards["kv-1"].admit(&world.document).is_err());
    }
    assert_eq!(world.document.members.len(), 3);

    // Once the volume is wiped, this is an ordinary loss.
    world.inject_fault(Fault::Wiped("kv-1".into()));
    world.observe();
    assert_eq!(world.plan().lost[0].shard, *old.shard());
    world.accept_loss(old.shard().clone());
    run_until_converged(&mut world, 400);
}

#[test]
fn a_handoff_that_only_its_target_accepted_is_resumed() {
    let mut world = bootstrapped(2, 10);
    world.scale_to(3);
    // RECEIVE is recorded, GIVE is not: the coordinator died in between.
    world.run_until(|world| world.receive_only());
    world.observe();
    let plan = world.plan();
    let gives = plan.actions.iter().filter(|one| matches!(one, Action::Give(_))).count();
    assert_eq!(gives, 1, "{:?}", plan.actions);
    run_until_converged(&mut world, 400);
}

#[test]
fn a_handoff_is_cancelled_if_its_source_has_used_the_epoch() {
    let mut world = bootstrapped(2, 13);
    world.scale_to(3);
    world.run_until(|world| world.receive_only());
    world.observe();
    let plan = world.plan();
    let given = plan.actions.iter().find_map(|one| match one {
        Action::Give(handoff) => Some(handoff.clone()),
        _ => None,
    });
    let late = given.unwrap();
    // Before the RECEIVE arrived, the source started and dropped another handoff at the same epoch.
    let other = Shard { name: "kv-9".to_owned(), ..late.target.clone() };
    let terms =
        handoff::HandoffTerms { peer: other, ranges: late.ranges.clone(), epoch: late.epoch };
    let source = world.shards.get_mut(&late.source.name).unwrap();
    let (id, data) = (HandoffId(0xff), handoff::SourceEventData::default());
    source.accept_give(id, &terms).unwrap();
    source.source_event(id, handoff::SourceEvent::No, &data).unwrap();
    run_until_converged(&mut world, 400);
}

proptest! {
    #[test]
    fn random_changes_and_crashes_converge_on_the_desired_ring(
        seed in any::<u64>(),
        steps in proptest::collection::vec((1..7_usize, 0..12_usize, any::<bool>()), 1..6),
    ) {
        let mut world = bootstrapped(3, seed);
        for (members, rounds, leave_from_the_middle) in steps {
            world.scale_to(members);
            if leave_from_the_middle {
                world.remove_middle_member();
            }
            for _ in 0..rounds {
                world.random_fault();
                world.observe();
                let plan = world.plan();
                check_plan(&world, &plan);
                assert!(plan.lost.is_empty(), "a crash was reported as a loss: {:?}", plan.lost);
                world.execute(&plan);
                world.progress();
                world.check_invariants();
            }
        }
        world.heal();
        let plan = run_until_converged(&mut world, 2_000);
        prop_assert!(plan.actions.is_empty() && plan.commit.is_none());
        prop_assert_eq!(world.ownership(), world.assignment.clone());
        let members: Vec<_> = world.document.members.iter().map(|one| &one.name).collect();
        let desired: BTreeSet<_> = world.desired.members.iter().collect();
        prop_assert_eq!(members.into_iter().collect::<BTreeSet<_>>(), desired);
    }
}
