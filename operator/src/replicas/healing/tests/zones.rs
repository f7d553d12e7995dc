//! Pure. Tests of keeping the pods in three zones, on volumes that are bound to their zone.

use super::*;
use crate::replicas::healing::zone_outage::MARKING_TIME;

/// The seconds until a volume is deleted if no pod responds in its zone.
const AFTER_MARKING: u64 = MARKING_TIME.as_secs() + AFTER + 1;

/// Healthy pods in these zones, and a free node in the last.
fn in_zones(zones: [&str; 4]) -> Fixture {
    let mut fixture = Fixture { case: replicated_cluster(3), ..unreachable_pod() };
    let case = &mut fixture.case;
    case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
    case.add_node("m3");
    for (number, zone) in (0..).zip(zones) {
        case.node(&format!("m{number}")).labels.insert(ZONE.to_owned(), zone.to_owned());
        case.observed.volumes.insert(pod_name(number), volume_on(ZONE, zone));
    }
    fixture
}

#[test]
fn the_last_pod_of_a_crowded_zone_tries_an_emptier_one_once() {
    assert_eq!(in_zones(["a", "a", "b", "b"]).run(AFTER + 1), "nothing");
    let mut fixture = in_zones(["a", "a", "b", "c"]);
    assert_eq!(fixture.case.observed.n_pods_sharing_a_zone(3), 2);
    assert_eq!(fixture.run(AFTER + 1), "delete SharedZone");
    let moves = fixture.case.view(|view| view.plan().steps[0].moves());
    fixture.case.observed.replication.tried_moves.extend(moves);
    assert_eq!(fixture.run(1), "nothing");
}

#[test]
fn the_volumes_of_a_lost_zone_are_kept_unless_a_spare_zone_can_take_the_pod() {
    for (free_zone, is_repaired, expected) in [
        ("a", true, "keep ZoneDown"),
        ("a", false, "keep ZoneDown"),
        ("b", true, "delete NodeUnreachable"),
        ("d", true, "delete NodeUnreachable"),
    ] {
        let mut fixture = in_zones(["a", "b", "c", free_zone]);
        fixture.case.set_replicas_on("demo-1", SyncState::Unreachable);
        fixture.case.node("m1").health = NodeHealth::Unreachable;
        let replication = &mut fixture.case.observed.replication;
        replication.reachable.remove("demo-1");
        for group in replication.groups.values_mut().filter(|_| is_repaired) {
            group.desired_hosts.retain(|host| host != "demo-1");
        }
        assert_eq!(fixture.run(AFTER_MARKING), expected, "{free_zone} {is_repaired}");
    }
}

#[test]
fn a_deleted_node_costs_its_local_volume_only_if_its_zone_is_still_there() {
    for (zones, was_seen, expected) in [
        (["a", "b", "c", "a"], true, "keep ZoneDown"),
        (["a", "b", "c", "a"], false, "keep ZoneDown"),
        (["a", "b", "c", "b"], true, "delete NodeGone"),
        (["a", "b", "c", "b"], false, "delete NodeGone"),
        (["a", "a", "c", "a"], true, "delete NodeGone"),
        (["a", "a", "a", "a"], false, "delete NodeGone"),
    ] {
        let mut fixture = in_zones(zones);
        fixture.case.observed.volumes.insert(pod_name(1), volume_on(HOSTNAME, "m1"));
        fixture.case.observed.nodes_with_room.clear();
        fixture.run(was_seen.into());
        fixture.case.nodes().remove("m1");
        fixture.case.pod("demo-1").node_name = None;
        fixture.case.set_replicas_on("demo-1", SyncState::Unreachable);
        fixture.case.observed.replication.reachable.remove("demo-1");
        assert_eq!(fixture.run(AFTER_MARKING), expected, "{zones:?} {was_seen}");
    }
}

#[test]
fn pods_without_a_common_shard_are_reported_and_moved_apart_within_their_zone_once() {
    let mut fixture = Fixture { case: replicated_cluster(6), ..unreachable_pod() };
    for (number, zone) in (0..6).zip(["a", "b", "c"].into_iter().cycle()) {
        fixture.case.node(&format!("m{number}")).labels.insert(ZONE.to_owned(), zone.to_owned());
        fixture.case.observed.volumes.insert(pod_name(number), volume_on(ZONE, zone));
    }
    fixture.case.pod("demo-3").node_name = Some("m0".to_owned());
    let warning = |fixture: &Fixture| {
        fixture.status().condition(crd::ConditionType::Degraded).unwrap().message.clone()
    };
    assert_eq!(
        warning(&fixture),
        "demo-0, demo-3 share a node, although node m3 has no storage pod"
    );
    assert_eq!(fixture.case.steps(), ["replace colocated pod demo-3"]);

    let mut lagging = fixture.case.clone();
    lagging.set_replicas_on("demo-1", SyncState::Lagging);
    assert!(lagging.steps().is_empty());

    // The scheduler has put both pods back.
    fixture.healer.tried_moves.extend([0, 3].map(|number| (pod_name(number), "m3".to_owned())));
    fixture.run(AFTER + 1);
    fixture.case.observed.replication.tried_moves.clone_from(&fixture.healer.tried_moves);
    assert!(fixture.case.steps().is_empty());

    fixture.case.node("m3").labels.insert(ZONE.to_owned(), "b".to_owned());
    assert_eq!(warning(&fixture), "no problems detected");
}

#[test]
fn a_crowded_pod_on_a_local_disk_gets_a_new_volume_only_while_all_is_in_sync() {
    let crowded = || {
        let mut fixture = Fixture { case: replicated_cluster(6), ..unreachable_pod() };
        let case = &mut fixture.case;
        case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
        case.pod("demo-1").node_name = Some("m4".to_owned());
        case.observed.volumes.insert(pod_name(1), volume_on(HOSTNAME, "m4"));
        case.observed.volumes.remove("demo-4");
        fixture
    };
    let mut fixture = crowded();
    assert_eq!([fixture.run(AFTER), fixture.run(1)], ["at 61", "delete SharedMachine"]);

    let mut fixture = crowded();
    fixture.case.cluster.spec.pvc_retention_policy.when_replaced = PvcRetention::Retain;
    assert_eq!(fixture.run(AFTER + 1), "keep Policy");

    let mut fixture = crowded();
    fixture.case.set_replicas_on("demo-2", SyncState::Lagging);
    assert_eq!(fixture.run(AFTER + 1), "nothing");

    let mut fixture = crowded();
    fixture.case.cluster.replication_factor = 1;
    assert_eq!(fixture.run(AFTER + 1), "nothing");
}

#[test]
fn a_new_zone_takes_every_pod_of_a_lost_one() {
    for (zone_of_moved_pod, expected) in [("d", "delete NodeUnreachable"), ("a", "keep ZoneDown")] {
        let mut fixture = Fixture { case: replicated_cluster(6), ..unreachable_pod() };
        let case = &mut fixture.case;
        case.cluster.spec.replace_after_seconds = AFTER.try_into().unwrap();
        case.add_node("m6");
        let zones = ["a", "b", "c", "a", zone_of_moved_pod, "c", zone_of_moved_pod];
        for (number, zone) in (0..).zip(zones) {
            case.node(&format!("m{number}")).labels.insert(ZONE.to_owned(), zone.to_owned());
            case.observed.volumes.insert(pod_name(number), volume_on(ZONE, zone));
        }
        case.set_replicas_on("demo-1", SyncState::Unreachable);
        case.node("m1").health = NodeHealth::Unreachable;
        case.observed.replication.reachable.remove("demo-1");
        assert_eq!(fixture.run(AFTER_MARKING), expected);
    }
}

#[test]
fn a_node_that_refuses_the_pod_does_not_stand_in_for_an_unknown_zone() {
    for (is_tainted, expected) in [(true, "keep ZoneDown"), (false, "delete NodeGone")] {
        let mut fixture = in_zones(["a", "b", "c", "d"]);
        let case = &mut fixture.case;
        let taint = serde_json::json!({ "key": "CriticalAddonsOnly", "effect": "NoSchedule" });
        case.node("m3").taints.extend(is_tainted.then(|| serde_json::from_value(taint).unwrap()));
        case.observed.volumes.insert(pod_name(1), volume_on(HOSTNAME, "m1"));
        case.nodes().remove("m1");
        case.pod("demo-1").node_name = None;
        case.set_replicas_on("demo-1", SyncState::Unreachable);
        case.observed.replication.reachable.remove("demo-1");
        assert_eq!(fixture.run(AFTER_MARKING), expected);
    }
}
