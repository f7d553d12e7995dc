//! Tests of the routers' copy of a file with roles that name databases.

use crd::names::OPERATOR_USER;
use ring::ClusterVersion;
use serde_json::json;

use super::world::World;
use crate::build::USERS;
use crate::security::{Data, Kind};

const PLAIN: &str = "ops admin pw-ops\n";
const CONFINED: &str = "ops admin pw-ops\nshop write:1,2 pw-shop\n";

pub(super) fn new_world() -> World {
    World::new(json!({ "auth": { "usersSecret": "mine" } }))
}

/// Edits the Secret, and lets the routers follow. Returns the message of the condition `Users` if
/// it is false.
pub(super) fn supply(world: &mut World, users: &str) -> Result<(), String> {
    world.supplied.insert("mine".to_owned(), Data::from([(USERS.to_owned(), users.into())]));
    world.settle();
    let condition = world.reconcile().summary.users.unwrap();
    if condition.is_true { Ok(()) } else { Err(condition.message) }
}

/// The lines of the users that the routers were given, apart from the operator's.
pub(super) fn given(world: &World) -> String {
    let file = String::from_utf8(world.users_file()).unwrap();
    let is_user = |line: &&str| !line.is_empty() && !line.starts_with('#');
    let lines = file.lines().filter(is_user).filter(|line| !line.starts_with(OPERATOR_USER));
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[test]
fn a_mistyped_role_is_reported_with_its_line_and_changes_nothing() {
    let mut world = new_world();
    supply(&mut world, CONFINED).unwrap();
    world.start();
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
    assert_eq!(given(&world), PLAIN);
}

#[test]
fn routers_of_an_earlier_release_keep_their_copy_until_the_file_is_valid() {
    let doubtful = format!("{PLAIN}shop write pw-shop ~shop:*\n");
    for file in [doubtful.as_bytes(), b"ann read s\xe9same\n"] {
        let mut world = new_world();
        supply(&mut world, PLAIN).unwrap();
        world.start();
        world.supported_version = Some(ClusterVersion::V0_5);
        let copy = Data::from([(USERS.to_owned(), file.to_vec())]);
        world.stored.insert(Kind::Users, copy);
        supply(&mut world, &doubtful).unwrap_err();
        assert_eq!(world.users_file(), file);
        assert_eq!(world.decide().blocker, None);
        supply(&mut world, CONFINED).unwrap();
        assert_eq!(given(&world), CONFINED);
    }
}

#[test]
fn a_cluster_that_is_held_at_version_0_3_gets_no_confined_role() {
    let mut world = new_world();
    supply(&mut world, PLAIN).unwrap();
    world.start();
    world.version = Some(ClusterVersion::V0_3);
    assert!(supply(&mut world, CONFINED).unwrap_err().contains("line 2: "));
    assert_eq!(given(&world), PLAIN);
}

#[test]
fn acl_lines_wait_for_finalization_and_nopass_is_refused() {
    let mut world = new_world();
    supply(&mut world, PLAIN).unwrap();
    world.start();
    for line in ["user shop on >pw-shop ~shop:* +@all", "exporter monitor pw-exporter"] {
        let file = format!("{PLAIN}{line}\n");
        world.version = Some(ClusterVersion::V0_5);
        let message = supply(&mut world, &file).unwrap_err();
        assert!(message.contains("line 2: ") && message.contains("finalized"), "{message}");
        world.version = Some(ClusterVersion::V0_6);
        supply(&mut world, &file).unwrap();
        assert_eq!(given(&world), file);
    }
    assert!(supply(&mut world, "user default on nopass +@all").unwrap_err().contains("nopass"));
}
