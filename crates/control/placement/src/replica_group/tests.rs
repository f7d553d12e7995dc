//! Hosts are named by single letters, which also serve as the IDs of their replicas.

use std::collections::BTreeSet;

use capacity::{Account, Conditions, Layout, Site, Sites};

use super::PlacementStep::{Add, Dissolve, Remove};
use super::*;

const REPLACE_AFTER: u64 = 600;

fn names(letters: &str) -> Vec<String> {
    letters.chars().map(String::from).collect()
}

fn policy(hosts: &[String], replication_factor: usize) -> PlacementPolicy<'_> {
    PlacementPolicy { hosts, replication_factor, replace_after: Duration::from_secs(REPLACE_AFTER) }
}

fn plan(
    group: &mut ReplicaGroup,
    hosts: &str,
    replication_factor: usize,
    seconds: u64,
) -> Option<PlacementStep> {
    let hosts = names(hosts);
    let layout = Layout::new(&hosts, &Sites::new(), replication_factor, 6);
    let mut placer = Placer::new(&layout, Account::default(), Conditions::default());
    group.plan(policy(&hosts, replication_factor), &mut placer, Duration::from_secs(seconds))
}

fn place(group: &mut ReplicaGroup, hosts: &[String], sites: &Sites, conditions: Conditions) {
    let layout = Layout::new(hosts, sites, 3, 6);
    group.choose_hosts(&mut Placer::new(&layout, Account::default(), conditions));
}

/// Reports these replicas as reachable and in sync, with these voters. The first is the leader.
fn report(group: &mut ReplicaGroup, reachable: &str, voters: &str) {
    group.replicas.values_mut().for_each(|replica| replica.state = None);
    for (index, host) in reachable.chars().enumerate() {
        let followers = names(&reachable[1..]).into_iter().map(|it| (it, SyncState::InSync));
        let state = ReplicaState {
            membership_version: group.version,
            replica_id: host.into(),
            is_leader: index == 0,
            has_data: true,
            voters: voters.chars().map(u64::from).collect(),
            followers: followers.collect(),
            ..ReplicaState::default()
        };
        group.observe(&host.to_string(), Some(state));
    }
}

fn state<'a>(group: &'a mut ReplicaGroup, host: &str) -> &'a mut ReplicaState {
    group.replicas.get_mut(host).unwrap().state.as_mut().unwrap()
}

#[test]
fn replicas_are_placed_on_the_shards_own_host_and_the_following_ones() {
    for (shard, present, hosts, replication_factor, expected) in [
        ("a", "a", "abcde", 3, "abc"),
        ("d", "d", "abcde", 3, "dea"),
        ("d", "ade", "abcde", 1, "d"),
        // The shard is being removed.
        ("d", "ade", "abc", 3, "dae"),
        ("d", "d", "abc", 3, "dab"),
    ] {
        let mut group = ReplicaGroup::new(shard, names(present));
        assert_eq!(plan(&mut group, hosts, replication_factor, 0), None, "there is no leader");
        assert_eq!(group.membership().desired_voters, names(expected));
    }
}

#[test]
fn a_replica_is_removed_only_after_all_others_report_the_new_voters() {
    let mut group = ReplicaGroup::new("b", names("abc"));
    report(&mut group, "bac", "abc");
    assert_eq!(plan(&mut group, "abcd", 3, 0), Some(Add("d".into())));
    group.mark_added("d");
    report(&mut group, "bacd", "abc");
    assert_eq!(plan(&mut group, "abcd", 3, 0), None);
    assert_eq!(group.sync_state("d"), SyncState::Lagging);
    let outdated_reports: [fn(&mut ReplicaState); 2] =
        [|it| it.voters.clear(), |it| it.membership_version = 0];
    for make_outdated in outdated_reports {
        report(&mut group, "bacd", "bcd");
        make_outdated(state(&mut group, "c"));
        assert_eq!(plan(&mut group, "abcd", 3, 0), None);
    }
    report(&mut group, "bacd", "bcd");
    assert_eq!(plan(&mut group, "abcd", 3, 0), Some(Remove("a".into())));
    assert!(!group.status(policy(&names("abcd"), 3)).settled);
    group.mark_removed("a");
    assert!(group.status(policy(&names("abcd"), 3)).settled);
}

#[test]
fn an_unreachable_host_is_replaced_and_retried_later() {
    let mut group = ReplicaGroup::new("a", names("abc"));
    report(&mut group, "ac", "abc");
    assert_eq!(plan(&mut group, "abcd", 3, 0), None);
    assert_eq!(group.reasons(), ["the replica of a on b is unreachable; check its log"]);
    assert_eq!(plan(&mut group, "abcd", 3, REPLACE_AFTER - 1), None);
    assert_eq!(plan(&mut group, "abc", 3, REPLACE_AFTER), None, "there is no other host");
    assert_eq!(plan(&mut group, "abcd", 3, REPLACE_AFTER), Some(Add("d".into())));
    group.mark_added("d");
    report(&mut group, "abc", "abc");
    assert_eq!(group.reported_status(3).joining, ["d"], "it is silent, but has never voted");
    report(&mut group, "ac", "acd");
    assert!(group.reported_status(3).joining.is_empty());
    report(&mut group, "acd", "acd");
    assert_eq!(plan(&mut group, "abcd", 3, REPLACE_AFTER), Some(Remove("b".into())));
    group.mark_removed("b");
    let again = REPLACE_AFTER + AVOID_DURATION.as_secs();
    assert_eq!(plan(&mut group, "abcd", 3, again - 1), None);
    assert_eq!(plan(&mut group, "abcd", 3, again), Some(Add("b".into())));
}

#[test]
fn a_replica_that_is_catching_up_or_has_diverged_is_not_replaced() {
    for sync_state in [SyncState::CatchingUp { percent: 1 }, SyncState::Diverged] {
        let mut group = ReplicaGroup::new("a", names("abc"));
        report(&mut group, "abc", "abc");
        state(&mut group, "a").followers.insert("b".into(), sync_state);
        assert_eq!([0, REPLACE_AFTER].map(|at| plan(&mut group, "abcd", 3, at)), [None, None]);
        assert_eq!(group.reasons().len(), usize::from(sync_state == SyncState::Diverged));
    }
}

#[test]
fn a_group_is_dissolved_when_only_the_replica_on_its_own_host_remains() {
    let mut group = ReplicaGroup::new("a", names("a"));
    plan(&mut group, "abc", 1, 0);
    report(&mut group, "a", "abc");
    assert_eq!(plan(&mut group, "abc", 1, 0), None);
    report(&mut group, "a", "a");
    assert_eq!(plan(&mut group, "abc", 1, 0), Some(Dissolve));
}

#[test]
fn a_shard_is_not_reported_empty_while_a_replica_may_have_data() {
    let mut group = ReplicaGroup::new("a", names("abc"));
    report(&mut group, "abc", "abc");
    group.observe("a", None);
    assert_eq!(group.survivor(), None);
    state(&mut group, "b").has_data = false;
    assert_eq!(group.survivor().unwrap().host, "c");
    state(&mut group, "c").has_data = false;
    assert_eq!(group.survivor(), None);
    group.observe("a", Some(ReplicaState::default()));
    assert_eq!(plan(&mut group, "abc", 3, 0), None);
    assert!(!group.survivor().unwrap().has_data);
}

#[test]
fn replicas_are_spread_over_nodes_and_zones() {
    let hosts = names("abcdefg");
    for (nodes, zones, expected) in [
        ("1123456", "xxxxxxx", (3, 1)),
        ("1234567", "xxyyzzz", (3, 3)),
        ("1234567", "xxxxxyz", (3, 3)),
        ("1111111", "xxxxxxx", (1, 1)),
    ] {
        let sites = names(nodes).into_iter().zip(names(zones));
        let sites = sites.map(|(node, zone)| Site { node: Some(node), zone: Some(zone) });
        let sites = &hosts.iter().cloned().zip(sites).collect();
        let mut group = ReplicaGroup::new("a", names("a"));
        place(&mut group, &hosts, sites, Conditions::default());
        let chosen = || group.desired_hosts.iter().map(|host| &sites[host]);
        let nodes = BTreeSet::from_iter(chosen().map(|site| &site.node));
        let zones = BTreeSet::from_iter(chosen().map(|site| &site.zone));
        assert_eq!((nodes.len(), zones.len()), expected);
    }
}

#[test]
fn a_new_planner_supersedes_a_conflicting_membership() {
    let mut group = ReplicaGroup::new("a", names("abc"));
    plan(&mut group, "abc", 3, 0);
    let seen = [(1, "abc"), (1, "abd"), (7, "abc"), (7, "abd")].map(|(version, desired_hosts)| {
        group.observe_membership(version, &names(desired_hosts));
        group.membership().version
    });
    assert_eq!(seen, [1, 2, 8, 8]);
}

#[test]
fn a_new_planner_adopts_a_correct_membership() {
    let mut group = ReplicaGroup::new("a", names("abc"));
    group.observe_membership(7, &names("abc"));
    plan(&mut group, "abc", 3, 0);
    assert_eq!(group.membership().version, 7);
    plan(&mut group, "abd", 3, 0);
    assert_eq!(group.membership().version, 8);
}

#[test]
fn a_substitute_never_shares_a_node_with_another_replica() {
    let hosts = names("abcd");
    for (nodes, expected) in [("1234", "abd"), ("1231", "abc")] {
        let sites = names(nodes).into_iter().map(|it| Site { node: Some(it), zone: None });
        let sites = &hosts.iter().cloned().zip(sites).collect();
        let mut group = ReplicaGroup::new("a", names("abc"));
        group.avoided.insert("c".to_owned(), Duration::MAX);
        place(&mut group, &hosts, sites, Conditions::default());
        assert_eq!(group.membership().desired_voters, names(expected));
    }
}

#[test]
fn a_host_is_vacated_only_if_enough_others_are_left() {
    for (hosts, expected) in [("abcd", "bcd"), ("abc", "abc")] {
        let (mut group, hosts) = (ReplicaGroup::new("a", names("abc")), names(hosts));
        let conditions = Conditions { vacating: Some("a".to_owned()), ..Conditions::default() };
        place(&mut group, &hosts, &Sites::new(), conditions);
        assert_eq!(group.membership().desired_voters, names(expected));
    }
}

#[test]
fn accepting_a_loss_is_advised_only_after_minutes_without_a_leader() {
    let grace = SurvivingReplica::GRACE.as_secs();
    for (had_leader, seconds, is_advised) in [
        (false, grace - 1, false),
        (false, grace, true),
        (true, grace, false),
        (true, grace + 1, true),
    ] {
        let mut group = ReplicaGroup::new("a", names("a"));
        report(&mut group, "a", "abc");
        state(&mut group, "a").is_leader = had_leader;
        plan(&mut group, "abc", 3, 0);
        state(&mut group, "a").is_leader = false;
        plan(&mut group, "abc", 3, 1);
        plan(&mut group, "abc", 3, seconds);
        assert_eq!(group.reasons().concat().contains("accept-loss"), is_advised);
        assert_eq!(group.survivor().unwrap().is_starting, !is_advised);
    }
}
