//! Pure. Tests of keeping the pods in three zones, on volumes that are bound to their zone.

use super::*;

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
fn the_volumes_of_a_lost_zone_are_kept_unless_a_new_one_adds_a_replica_or_a_zone() {
    for (free_zone, is_repaired, expected) in [
        ("a", true, "keep ZoneDown"),
        ("a", false, "delete NodeUnreachable"),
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
        assert_eq!(fixture.run(AFTER + 1), expected, "{free_zone} {is_repaired}");
    }
}
