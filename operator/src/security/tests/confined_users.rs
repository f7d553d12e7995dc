//! Tests of when the routers are given roles that name databases.

use ring::ClusterVersion;
use serde_json::json;

use super::world::World;
use crate::build::USERS;
use crate::security::{Data, Kind};

const PLAIN: &str = "ops admin pw-ops\n";
const CONFINED: &str = "ops admin pw-ops\nshop write:1,2 pw-shop\n";

fn new_world() -> World {
    World::new(json!({ "auth": { "usersSecret": "mine" } }))
}

/// Edits the Secret, and reconciles. Returns the message of the condition `Users` if it is false.
fn supply(world: &mut World, users: &str) -> Result<(), String> {
    world.supplied.insert("mine".to_owned(), Data::from([(USERS.to_owned(), users.into())]));
    let condition = world.reconcile().summary.users.unwrap();
    if condition.is_true { Ok(()) } else { Err(condition.message) }
}

fn given(world: &World) -> &str {
    str::from_utf8(&world.stored[&Kind::Users][USERS]).unwrap()
}

#[test]
fn a_running_cluster_gets_them_once_its_ring_is_finalized() {
    let mut world = new_world();
    supply(&mut world, PLAIN).unwrap();
    world.start();
    // Pods of the previous release may still run after finalization was requested.
    world.spec["clusterVersion"] = json!("0.4");
    for version in [None, Some(ClusterVersion::V0_2), Some(ClusterVersion::V0_3)] {
        world.version = version;
        let message = supply(&mut world, CONFINED).unwrap_err();
        assert!(message.contains("line 2: ") && message.contains("clusterVersion"), "{message}");
        assert_eq!(given(&world), PLAIN);
    }
    world.version = Some(ClusterVersion::V0_4);
    supply(&mut world, CONFINED).unwrap();
    assert_eq!(given(&world), CONFINED);

    world.spec["clusterVersion"] = json!("0.3");
    assert_eq!(supply(&mut world, CONFINED), Ok(()), "a pin cannot lower the version");
}

#[test]
fn a_new_cluster_starts_with_them_unless_it_is_pinned() {
    let mut world = new_world();
    supply(&mut world, CONFINED).unwrap();
    world.start();
    assert_eq!(given(&world), CONFINED);

    let mut pinned = new_world();
    pinned.spec["clusterVersion"] = json!("0.3");
    supply(&mut pinned, CONFINED).unwrap_err();
    assert!(pinned.decide().blocker.is_some() && !pinned.stored.contains_key(&Kind::Users));
}

#[test]
fn they_are_withdrawn_if_retained_volumes_hold_an_older_ring() {
    let mut world = new_world();
    supply(&mut world, CONFINED).unwrap();
    world.start();
    world.version = Some(ClusterVersion::V0_3);
    supply(&mut world, CONFINED).unwrap_err();
    assert_eq!(given(&world), "# No users.\n");
}

#[test]
fn a_mistyped_role_is_reported_with_its_line_and_changes_nothing() {
    let mut world = new_world();
    supply(&mut world, CONFINED).unwrap();
    world.start();
    world.version = Some(ClusterVersion::V0_4);
    for role in
        ["write:", "write:1;2", "write:1, 2", "write:16", "admin:1", "write 1,2", "write ~a:*"]
    {
        let message = supply(&mut world, &CONFINED.replace("write:1,2", role)).unwrap_err();
        assert!(message.contains("line 2: ") && !message.contains("pw-"), "{message}");
        assert_eq!(given(&world), CONFINED);
    }
}

#[test]
fn a_doubtful_line_in_the_routers_copy_locks_out_only_its_own_user() {
    let mut world = new_world();
    supply(&mut world, PLAIN).unwrap();
    world.start();
    let doubtful = format!("{PLAIN}shop write pw-shop ~shop:*\n");
    let copy = Data::from([(USERS.to_owned(), doubtful.as_str().into())]);
    world.stored.insert(Kind::Users, copy);
    let message = supply(&mut world, &doubtful).unwrap_err();
    assert!(message.contains("line 2: ") && !message.contains("pw-"), "{message}");
    assert_eq!(given(&world), format!("{PLAIN}#\n"));
}
