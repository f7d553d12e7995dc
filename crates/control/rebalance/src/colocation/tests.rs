use ring::ClusterVersion;
use shard_api::Change;

use super::*;
use crate::CoordinatorConfig;
use crate::change::{desired_document, first_document};
use crate::tests::world::{CLUSTER, World};

fn set(databases: &[u8]) -> DatabaseSet {
    databases.iter().copied().collect()
}

/// Runs the protocol to its end, and returns the colocated and closed databases of each document.
/// `occupied` gives the databases that have keys, depending on the closed ones.
fn steps(
    from: &[u8],
    to: &[u8],
    occupied: impl Fn(DatabaseSet) -> DatabaseSet,
) -> Vec<[DatabaseSet; 2]> {
    let first = World::empty(1).document.bootstrapped().with_databases(set(from), set(&[]));
    let (mut document, mut steps, mut written) = (first.unwrap(), Vec::new(), set(&[]));
    loop {
        written = written | occupied(document.closed_databases);
        let colocation = Colocation { document: &document, desired: Some(set(to)) };
        let Some(next) = colocation.next(colocation.to_probe() - written) else { return steps };
        steps.push([next.colocated_databases, next.closed_databases]);
        document = next;
    }
}

#[test]
fn placement_changes_only_between_two_closed_documents() {
    let expected = [[set(&[1]), set(&[1, 2])], [set(&[2]), set(&[1, 2])], [set(&[2]), set(&[])]];
    assert_eq!(steps(&[1], &[2], |_| set(&[])), expected);
}

#[test]
fn a_database_with_keys_is_never_closed_and_does_not_hold_up_others() {
    let expected = [[set(&[]), set(&[3])], [set(&[3]), set(&[3])], [set(&[3]), set(&[])]];
    assert_eq!(steps(&[], &[2, 3], |_| set(&[2])), expected);
}

#[test]
fn a_database_that_was_written_just_before_it_closed_is_reopened_unchanged() {
    assert_eq!(steps(&[], &[2], |closed| closed), [[set(&[]), set(&[2])], [set(&[]), set(&[])]]);
}

#[test]
fn membership_changes_wait_while_a_database_is_closed() {
    let mut world = World::converged_at(ClusterVersion::NEWEST, 5);
    world.scale_to(4);
    world.observe();
    let closed = world.document.with_databases(set(&[]), set(&[2])).unwrap();
    assert_eq!(desired_document(&closed, &world.desired, &world.observed), Ok(None));
    assert!(world.has_pending_change());
}

#[test]
fn a_delayed_proposal_cannot_reopen_a_database() {
    let mut world = World::converged_at(ClusterVersion::NEWEST, 5);
    let [reopened, changed] = [set(&[]), set(&[2])].map(|databases| {
        Change::Ring(world.document.with_databases(databases, databases).unwrap())
    });
    let shard = world.shards["kv-0"].shard().clone();
    world.send(&shard, changed).unwrap();
    assert!(world.send(&shard, reopened).is_err());
}

#[test]
fn the_status_names_the_owner_of_the_slot() {
    let world = World::converged_at(ClusterVersion::NEWEST, 5);
    let document = world.document.with_databases(set(&[2]), set(&[])).unwrap();
    let shard = world.assignment.get(colocated_slot(2)).cloned();
    assert!(shard.is_some());
    assert_eq!(locate(&document, &world.observed), [ColocatedDatabase { database: 2, shard }]);
}

#[test]
fn a_new_ring_has_the_newest_format_that_all_shards_read() {
    let mut world = World::new(3, 5);
    for (readable, restoring, expected) in [
        (99, false, 17),
        (16, true, 16),
        (15, true, 15),
        (14, false, 13),
        (14, true, 14),
        (6, false, 5),
        (4, false, 2),
    ] {
        world.observed.states.get_mut("kv-1").unwrap().ring_format = readable;
        let config = CoordinatorConfig::new(CLUSTER, Vec::new());
        let config = CoordinatorConfig { restoring, colocated: Some(set(&[2])), ..config };
        let document = first_document(&config, &world.desired.members, &world.observed).unwrap();
        assert_eq!((document.format, document.is_restoring()), (expected, restoring));
        assert_eq!(document.colocated_databases.contains(2), expected >= 5);
    }
}

#[test]
fn an_older_ring_names_what_prevents_colocation() {
    for (format, remedy) in [(1, "the upgrade"), (2, "the upgrade")] {
        let document = RingDocument { format, ..World::empty(1).document };
        let obstacle = Colocation { document: &document, desired: Some(set(&[2])) }.obstacle();
        assert!(obstacle.unwrap().contains(remedy), "{obstacle:?}");
    }
}
