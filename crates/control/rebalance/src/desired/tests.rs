use super::*;

fn desired(members: &[&str]) -> DesiredState {
    let members = members.iter().map(|name| (*name).to_owned()).collect();
    DesiredState { members, ..DesiredState::default() }
}

fn check(desired: &DesiredState, members: &[&str], leavers: &[&str]) {
    assert_eq!((&*desired.members, &*desired.leavers), (&*names(members), &*names(leavers)));
}

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

#[test]
fn the_most_recently_removed_shard_rejoins_first() {
    let mut desired = desired(&["kv-0", "kv-1", "kv-2"]);
    desired.remove(None).unwrap();
    desired.remove(Some("kv-0")).unwrap();
    check(&desired, &["kv-1"], &["kv-2", "kv-0"]);
    let change = desired.scale(3, "kv").unwrap();
    check(&desired, &["kv-1", "kv-0", "kv-2"], &[]);
    assert_eq!(change.joining, ["kv-0", "kv-2"]);
    desired.add(None, "kv").unwrap();
    check(&desired, &["kv-1", "kv-0", "kv-2", "kv-3"], &[]);
}

#[test]
fn the_name_of_a_shard_being_removed_is_not_reused() {
    let mut desired = desired(&["kv-0"]);
    desired.being_removed.insert("kv-1".to_owned());
    assert_eq!(desired.add(Some("kv-1"), "kv"), Err(ChangeError::BeingRemoved("kv-1".to_owned())));
    desired.add(None, "kv").unwrap();
    check(&desired, &["kv-0", "kv-2"], &[]);
}

#[test]
fn invalid_requests_are_rejected_and_change_nothing() {
    let before = desired(&["kv-0", "kv-1"]);
    let mut desired = before.clone();
    assert!(matches!(desired.remove(Some("x")), Err(ChangeError::UnknownShard { .. })));
    assert!(matches!(desired.add(Some("kv-1"), "kv"), Err(ChangeError::AlreadyMember(_))));
    assert!(matches!(desired.add(Some("a b"), "kv"), Err(ChangeError::Document(_))));
    assert!(matches!(desired.scale(0, "kv"), Err(ChangeError::InvalidShardCount(0))));
    let too_many = MAX_MEMBERS + 1;
    assert_eq!(desired.scale(too_many, "kv"), Err(ChangeError::InvalidShardCount(too_many)));
    assert_eq!(desired, before);
    desired.scale(1, "kv").unwrap();
    assert_eq!(desired.remove(None), Err(ChangeError::LastShard));
    desired.scale(MAX_MEMBERS, "kv").unwrap();
    assert_eq!(desired.add(None, "kv"), Err(ChangeError::InvalidShardCount(too_many)));
}

#[test]
fn a_new_name_follows_the_highest_number_in_use() {
    let added = |mut desired: DesiredState| desired.add(None, "kv").unwrap().joining;
    assert_eq!(added(desired(&["kv-0", "kv-2"])), ["kv-3"]);
    assert_eq!(added(desired(&["other"])), ["kv-0"]);
    let mut departing = desired(&["kv-0"]);
    departing.being_removed.insert("kv-4".to_owned());
    assert_eq!(added(departing), ["kv-5"]);
}

#[test]
fn set_replaces_the_members_and_skips_shards_being_removed() {
    let mut desired = desired(&["kv-0", "kv-2", "kv-1"]);
    desired.leavers.push("kv-3".to_owned());
    desired.being_removed.insert("kv-4".to_owned());
    let change = desired.set(&names(&["kv-0", "kv-1", "kv-3", "kv-4"])).unwrap();
    check(&desired, &["kv-0", "kv-1", "kv-3"], &["kv-2"]);
    assert_eq!((change.joining, change.leaving), (names(&["kv-3"]), names(&["kv-2"])));

    let before = desired.clone();
    assert_eq!(desired.set(&names(&["kv-0", "kv-1", "kv-3"])).unwrap().joining, names(&[]));
    assert_eq!(desired.set(&[]), Err(ChangeError::InvalidShardCount(0)));
    assert_eq!(desired, before);
}
