//! Hosts are named by single letters, which also serve as the IDs of their replicas.

use super::CopyStep::{Add, Dissolve, Remove};
use super::*;

const REPLACE_AFTER: u64 = 600;

fn names(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

fn policy(hosts: &[String], copies: usize) -> CopyPolicy<'_> {
    CopyPolicy {
        hosts,
        sites: const { &BTreeMap::new() },
        copies,
        replace_after: Duration::from_secs(REPLACE_AFTER),
        vacating: None,
    }
}

fn plan(group: &mut CopyGroup, hosts: &str, copies: usize, seconds: u64) -> Option<CopyStep> {
    group.plan(policy(&names(hosts), copies), Duration::from_secs(seconds))
}

/// Reports these replicas as reachable and in sync, with these voters. The first is the leader.
fn say(group: &mut CopyGroup, answering: &str, voters: &str) {
    group.copies.values_mut().for_each(|known| known.said = None);
    for (place, host) in answering.chars().enumerate() {
        let followers = names(&answering[1..]).into_iter().map(|it| (it, Standing::Complete));
        let said = CopyState {
            roster: group.version,
            copy: host.into(),
            leads: place == 0,
            has_data: true,
            voters: voters.chars().map(u64::from).collect(),
            followers: followers.collect(),
            ..CopyState::default()
        };
        group.learn(&host.to_string(), Some(said));
    }
}

fn said<'a>(group: &'a mut CopyGroup, host: &str) -> &'a mut CopyState {
    group.copies.get_mut(host).unwrap().said.as_mut().unwrap()
}

#[test]
fn replicas_are_placed_on_the_shards_own_host_and_the_following_ones() {
    for (server, present, hosts, copies, expected) in [
        ("a", "a", "abcde", 3, "abc"),
        ("d", "d", "abcde", 3, "dea"),
        ("d", "ade", "abcde", 1, "d"),
        // The shard is being removed.
        ("d", "ade", "abc", 3, "dae"),
        ("d", "d", "abc", 3, "dab"),
    ] {
        let mut group = CopyGroup::new(server, names(present));
        assert_eq!(plan(&mut group, hosts, copies, 0), None, "there is no leader");
        assert_eq!(group.roster().wanted, names(expected));
    }
}

#[test]
fn a_replica_is_removed_only_after_all_others_report_the_new_voters() {
    let mut group = CopyGroup::new("b", names("abc"));
    say(&mut group, "bac", "abc");
    assert_eq!(plan(&mut group, "abcd", 3, 0), Some(Add("d".into())));
    group.added("d");
    say(&mut group, "bacd", "abc");
    assert_eq!(plan(&mut group, "abcd", 3, 0), None);
    assert_eq!(group.standing("d"), Standing::Behind);
    let doubts: [fn(&mut CopyState); 2] = [|it| it.voters.clear(), |it| it.roster = 0];
    for doubt in doubts {
        say(&mut group, "bacd", "bcd");
        doubt(said(&mut group, "c"));
        assert_eq!(plan(&mut group, "abcd", 3, 0), None);
    }
    say(&mut group, "bacd", "bcd");
    assert_eq!(plan(&mut group, "abcd", 3, 0), Some(Remove("a".into())));
    assert!(!group.status(policy(&names("abcd"), 3)).settled);
    group.removed("a");
    assert!(group.status(policy(&names("abcd"), 3)).settled);
}

#[test]
fn an_unreachable_host_is_replaced_and_retried_later() {
    let mut group = CopyGroup::new("a", names("abc"));
    say(&mut group, "ac", "abc");
    assert_eq!(plan(&mut group, "abcd", 3, 0), None);
    assert_eq!(group.reasons(), ["the replica of a on b is unreachable; check its log"]);
    assert_eq!(plan(&mut group, "abcd", 3, REPLACE_AFTER - 1), None);
    assert_eq!(plan(&mut group, "abc", 3, REPLACE_AFTER), None, "there is no other host");
    assert_eq!(plan(&mut group, "abcd", 3, REPLACE_AFTER), Some(Add("d".into())));
    group.added("d");
    say(&mut group, "acd", "acd");
    assert_eq!(plan(&mut group, "abcd", 3, REPLACE_AFTER), Some(Remove("b".into())));
    group.removed("b");
    let again = REPLACE_AFTER + RETRY_AFTER.as_secs();
    assert_eq!(plan(&mut group, "abcd", 3, again - 1), None);
    assert_eq!(plan(&mut group, "abcd", 3, again), Some(Add("b".into())));
}

#[test]
fn a_replica_that_is_catching_up_or_has_diverged_is_not_replaced() {
    for standing in [Standing::Filling { percent: 1 }, Standing::Different] {
        let mut group = CopyGroup::new("a", names("abc"));
        say(&mut group, "abc", "abc");
        said(&mut group, "a").followers.insert("b".into(), standing);
        assert_eq!([0, REPLACE_AFTER].map(|at| plan(&mut group, "abcd", 3, at)), [None, None]);
        assert_eq!(group.reasons().len(), usize::from(standing == Standing::Different));
    }
}

#[test]
fn a_group_is_dissolved_when_only_the_replica_on_its_own_host_remains() {
    let mut group = CopyGroup::new("a", names("a"));
    plan(&mut group, "abc", 1, 0);
    say(&mut group, "a", "abc");
    assert_eq!(plan(&mut group, "abc", 1, 0), None);
    say(&mut group, "a", "a");
    assert_eq!(plan(&mut group, "abc", 1, 0), Some(Dissolve));
}

#[test]
fn a_shard_is_not_reported_empty_while_a_replica_may_have_data() {
    let mut group = CopyGroup::new("a", names("abc"));
    say(&mut group, "abc", "abc");
    group.learn("a", None);
    assert_eq!(group.last_copy(), None);
    said(&mut group, "b").has_data = false;
    assert_eq!(group.last_copy().unwrap().host, "c");
    said(&mut group, "c").has_data = false;
    assert_eq!(group.last_copy(), None);
    group.learn("a", Some(CopyState::default()));
    assert_eq!(plan(&mut group, "abc", 3, 0), None);
    assert!(!group.last_copy().unwrap().has_data);
}

#[test]
fn replicas_are_spread_over_the_nodes_and_zones_of_nearby_hosts() {
    let hosts = names("abcdefg");
    for (machines, zones, expected) in [
        ("1123456", "xxxxxxx", "acd"),
        ("1234567", "xxyyzzz", "ace"),
        ("1234567", "xxxxxyz", "afb"),
        ("1111111", "xxxxxxx", "abc"),
    ] {
        let sites = names(machines).into_iter().zip(names(zones));
        let sites = sites.map(|(machine, zone)| Site { machine: Some(machine), zone: Some(zone) });
        let sites = &hosts.iter().cloned().zip(sites).collect();
        let mut group = CopyGroup::new("a", names("a"));
        group.plan(CopyPolicy { sites, ..policy(&hosts, 3) }, Duration::ZERO);
        assert_eq!(group.roster().wanted, names(expected));
    }
}

#[test]
fn a_new_planner_supersedes_a_conflicting_membership() {
    let mut group = CopyGroup::new("a", names("abc"));
    plan(&mut group, "abc", 3, 0);
    let seen = [(1, "abc"), (1, "abd"), (7, "abc"), (7, "abd")].map(|(version, wanted)| {
        group.outrank(version, &names(wanted));
        group.roster().version
    });
    assert_eq!(seen, [1, 2, 8, 8]);
}

#[test]
fn a_new_planner_adopts_a_correct_membership() {
    let mut group = CopyGroup::new("a", names("abc"));
    group.outrank(7, &names("abc"));
    plan(&mut group, "abc", 3, 0);
    assert_eq!(group.roster().version, 7);
    plan(&mut group, "abd", 3, 0);
    assert_eq!(group.roster().version, 8);
}

#[test]
fn a_substitute_never_shares_a_node_with_another_replica() {
    let hosts = names("abcd");
    for (machines, expected) in [("1234", "abd"), ("1231", "abc")] {
        let sites = names(machines).into_iter().map(|it| Site { machine: Some(it), zone: None });
        let sites = &hosts.iter().cloned().zip(sites).collect();
        let mut group = CopyGroup::new("a", names("abc"));
        group.avoided.insert("c".to_owned(), Duration::MAX);
        group.plan(CopyPolicy { sites, ..policy(&hosts, 3) }, Duration::ZERO);
        assert_eq!(group.roster().wanted, names(expected));
    }
}

#[test]
fn a_host_is_vacated_only_if_enough_others_are_left() {
    for (hosts, expected) in [("abcd", "bcd"), ("abc", "abc")] {
        let (mut group, hosts) = (CopyGroup::new("a", names("abc")), names(hosts));
        group.plan(CopyPolicy { vacating: Some("a"), ..policy(&hosts, 3) }, Duration::ZERO);
        assert_eq!(group.roster().wanted, names(expected));
    }
}
