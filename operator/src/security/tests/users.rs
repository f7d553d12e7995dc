//! Tests of edits of the users, of their confirmation, and of the operator's own login.

use crd::ROTATE_TOKEN;
use crd::names::{Component, OPERATOR_USER};
use kube::ResourceExt as _;
use resp::redis::Origin;
use serde_json::json;
use shard_api::{MAX_USERS_FILE_BYTES, Secret, Users};

use super::confined_users::{given, new_world, supply};
use super::world::World;
use crate::build::USERS;
use crate::observed::Activity;
use crate::security::connections::{desired, of_operator};
use crate::security::rollout::MAX_PROPAGATION;
use crate::security::users::{Answer, operator_password};
use crate::security::{Data, Kind};
use crate::validate::tests::valid;

const TWO: &str = "default read pw-default\nshop write pw-shop\n";
const SELECTOR: &str = "user feed on >pw-feed ~a:* +get (~b:* +set)\n";

/// A cluster with the routers `router` and `other`.
fn running(users: &str) -> World {
    let mut world = new_world();
    supply(&mut world, users).unwrap();
    world.start();
    world.add("other", Component::Router);
    world.settle();
    world
}

/// A cluster as the operator of release 0.6.0 has left it.
fn upgraded(users: &str) -> World {
    let mut world = running(users);
    world.stored.insert(Kind::Users, world.supplied["mine"].clone());
    world.remembered_users = None;
    world.user_answers.clear();
    world
}

fn edit(world: &mut World, users: impl Into<Vec<u8>>) {
    world.supplied.insert("mine".to_owned(), Data::from([(USERS.to_owned(), users.into())]));
}

/// Reconciles, and returns the reason and the message of the condition `Users`.
fn condition(world: &mut World) -> String {
    let condition = world.reconcile().summary.users;
    condition.map_or_else(String::new, |it| format!("{}: {}", it.reason, it.message))
}

#[track_caller]
fn assert_condition(world: &mut World, start: &str) {
    let condition = condition(world);
    assert!(condition.starts_with(start), "{condition}");
}

fn answer_as_previous(world: &mut World, accepts_login: bool) {
    for uid in ["router", "other"] {
        world.user_answers.insert(uid.to_owned(), Answer::Previous { accepts_login });
    }
}

fn accepts(world: &World, password: &Secret) -> bool {
    let users = Users::parse(&world.users_file()).unwrap();
    users.authenticate(OPERATOR_USER.as_bytes(), password.reveal(), Origin::File).is_some()
}

fn secret_names(world: &World) -> Vec<String> {
    let cluster = valid(&world.spec);
    let all = desired(&cluster, None, &world.stored).into_iter();
    all.chain(of_operator(&cluster, &world.stored)).map(|it| it.object.name_any()).collect()
}

#[test]
fn a_typo_neither_keeps_a_removed_user_nor_holds_up_other_lines() {
    let mut world = running(&format!("{TWO}gone admin pw-gone\n"));
    let message = supply(&mut world, "default raed pw-default\nshop read pw-shop\n").unwrap_err();
    assert!(message.contains("line 1: "), "{message}");
    let mut lines = Vec::from_iter(given(&world).lines().map(str::to_owned));
    lines.sort();
    assert_eq!(lines, ["default read pw-default", "shop read pw-shop"]);
    let own = valid(&world.spec).names().operator_login_secret();
    assert_eq!(secret_names(&world), ["demo-user-default", "demo-user-shop", &own]);
}

#[test]
fn the_condition_names_each_router_until_it_has_loaded_the_file() {
    let mut world = running(TWO);
    let old = world.user_answers["other"].clone();
    edit(&mut world, "default read pw-default\n");
    assert_condition(&mut world, "Progressing: waiting for other (no answer yet), router (no ");
    world.confirm_users("router");
    // Time is no evidence, whether the router's kubelet is cut off or the router itself.
    world.now += 10 * MAX_PROPAGATION;
    for answer in [old, Answer::Loaded(None), Answer::Unreachable] {
        world.user_answers.insert("other".to_owned(), answer);
        assert_condition(&mut world, "Progressing: waiting for other ");
        assert_eq!(world.decide().users.progress.to_ask, world.peers[3..]);
    }
    world.confirm_users("other");
    assert_condition(&mut world, "UsersAccepted: every running router");

    // A new router, or a restart of the operator, is no change.
    world.add("starting", Component::Router).activity = Activity::Opaque;
    world.user_answers.clear();
    assert_condition(&mut world, "UsersAccepted");
    assert_eq!(world.decide().users.progress.to_ask.len(), 2);
}

#[test]
fn jobs_get_the_login_once_the_routers_of_the_previous_release_accept_it() {
    let mut world = upgraded(TWO);
    let next = world.reconcile().users.next_password.unwrap();
    assert!(accepts(&world, &next));
    world.now += MAX_PROPAGATION;
    assert_condition(&mut world, "Progressing");
    answer_as_previous(&mut world, false);
    assert_condition(&mut world, "Progressing: waiting for other, router to");
    assert_eq!(operator_password(&world.stored), None);
    answer_as_previous(&mut world, true);
    assert_condition(&mut world, "UsersAccepted: the routers were given");
    assert_eq!(operator_password(&world.stored), Some(next));

    edit(&mut world, "default read pw-default\n");
    world.reconcile();
    answer_as_previous(&mut world, false);
    assert_condition(&mut world, "Progressing: waiting for other (earlier release)");
    world.now += MAX_PROPAGATION;
    assert!(condition(&mut world).contains("cannot confirm"));
}

#[test]
fn a_router_on_a_lost_node_delays_the_login_only_for_a_while() {
    let mut world = upgraded(TWO);
    world.reconcile();
    world.confirm_users("router");
    world.user_answers.insert("other".to_owned(), Answer::Unreachable);
    for has_login in [false, true] {
        assert_condition(&mut world, "Progressing: waiting for other");
        assert_eq!(operator_password(&world.stored).is_some(), has_login);
        world.now += MAX_PROPAGATION;
    }
}

#[test]
fn a_line_that_the_previous_release_cannot_read_waits_for_its_last_router() {
    let mut world = upgraded(TWO);
    edit(&mut world, format!("default read pw-default\n{SELECTOR}"));
    assert_condition(&mut world, "Progressing: asking the routers");
    answer_as_previous(&mut world, true);
    world.confirm_users("router");
    assert!(condition(&mut world).contains("line 2: routers of release 0.6.0"));
    assert_eq!(given(&world), "default read pw-default\n");
    // A hibernated cluster may wake up with either release.
    let peers = std::mem::take(&mut world.peers);
    world.add("demo-0", Component::Storage);
    assert_condition(&mut world, "InvalidSecret");

    world.peers = peers;
    world.settle();
    assert!(given(&world).ends_with(SELECTOR));
    world.user_answers.clear();
    assert_condition(&mut world, "UsersAccepted");
    assert_eq!(given(&running(SELECTOR)), SELECTOR);
}

#[test]
fn a_replaced_password_works_for_as_long_as_a_job_may_use_it() {
    let mut world = running(TWO);
    let old = operator_password(&world.stored).unwrap();
    let mounted = vec![valid(&world.spec).names().operator_login_secret()];
    world.add("archiver", Component::Archiver).secrets.clone_from(&mounted);
    world.add("backup", Component::Backup).secrets = mounted;
    world.request(ROTATE_TOKEN, "1");
    world.reconcile();
    world.confirm_users("router");
    world.reconcile();
    assert_eq!(operator_password(&world.stored).as_ref(), Some(&old));
    world.settle();
    let new = operator_password(&world.stored).unwrap();
    world.now += MAX_PROPAGATION;
    world.settle();
    assert!(new != old && accepts(&world, &old) && accepts(&world, &new));
    world.peers.pop();
    world.published_password = Some(old.reveal().to_vec());
    world.settle();
    assert!(accepts(&world, &old), "the Secret could not be written");
    world.published_password = Some(new.reveal().to_vec());
    world.now += MAX_PROPAGATION;
    world.settle();
    assert!(!accepts(&world, &old) && accepts(&world, &new));
    assert_eq!(operator_password(&world.stored), Some(new));
}

#[test]
fn the_login_survives_a_deleted_copy_and_goes_with_the_users() {
    let mut world = running(TWO);
    let before = world.stored.remove(&Kind::Users).unwrap();
    world.reconcile();
    assert_eq!(world.stored[&Kind::Users], before);

    let password = operator_password(&world.stored).unwrap();
    world.spec = json!({ "auth": {} });
    // The single password is restricted until the routers have the change.
    assert_condition(&mut world, "Progressing");
    assert_eq!(operator_password(&world.stored).as_ref(), Some(&password));
    world.settle();
    assert!(secret_names(&world).is_empty() && accepts(&world, &password));
    world.now += MAX_PROPAGATION;
    world.settle();
    assert_eq!(world.stored, World::running(json!({ "auth": {} })).stored);
    assert_eq!(condition(&mut world), "");
}

#[test]
fn the_operators_name_is_refused_and_the_other_lines_apply() {
    let mut world = running(TWO);
    let password = operator_password(&world.stored).unwrap();
    for line in ["ringkv-operator admin pw-mine", "user ringkv-operator off"] {
        let message = supply(&mut world, &format!("{line}\r\nshop read pw-shop")).unwrap_err();
        assert!(message.contains("is reserved"), "{message}");
        assert_eq!(given(&world), "shop read pw-shop\n");
        assert!(accepts(&world, &password) && !accepts(&world, &Secret::new(b"pw-mine").unwrap()));
    }
}

#[test]
fn the_login_fits_beside_every_accepted_file() {
    let mut world = running(TWO);
    edit(
        &mut world,
        Vec::from_iter("\u{feff}a read pw-é".encode_utf16().flat_map(u16::to_le_bytes)),
    );
    world.settle();
    assert_eq!(given(&world), "a read pw-é\n");

    let largest = "#".repeat(MAX_USERS_FILE_BYTES - 153);
    let message = supply(&mut world, &format!("{largest}#")).unwrap_err();
    assert!(message.contains("is larger than"), "{message}");
    supply(&mut world, &largest).unwrap();
    world.request(ROTATE_TOKEN, "1");
    world.settle();
    assert_eq!(world.users_file().len(), MAX_USERS_FILE_BYTES);
    assert!(accepts(&world, &operator_password(&world.stored).unwrap()));
}

#[test]
fn the_first_format_of_the_state_is_read_and_written_unchanged() {
    let state = include_str!("../../../fixtures/users-state-1.json").trim_end();
    let file = format!("{TWO}\n{OPERATOR_USER} admin {} {}\n", "a".repeat(64), "b".repeat(64));
    let copy = [(USERS, file.as_str()), ("state.json", state)];
    let copy = Data::from(copy.map(|(key, value)| (key.to_owned(), value.into())));
    let mut world = upgraded(TWO);
    world.stored.insert(Kind::Users, copy.clone());
    world.reconcile();
    assert_eq!(world.stored[&Kind::Users], copy);
    assert_eq!(operator_password(&world.stored).unwrap().reveal(), [b'b'; 64]);
}
