use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

/// A layout of hosts on nodes of their own. The first ones are in these zones.
fn layout(n_hosts: usize, zones: &[u8], max_replicas: usize) -> Layout {
    let hosts: Vec<_> = (0..n_hosts).map(|host| host.to_string()).collect();
    let sites = zones.iter().map(|zone| Site { node: None, zone: Some(zone.to_string()) });
    Layout::new(&hosts, &hosts.iter().cloned().zip(sites).collect(), 3, max_replicas)
}

fn n_zones(group: &[usize], zones: &[u8]) -> usize {
    BTreeSet::from_iter(group.iter().map(|host| zones[*host])).len()
}

#[test]
fn in_one_zone_or_in_distinct_ones_the_replicas_are_on_the_following_hosts() {
    for zones in [&b""[..], b"aaaa", b"abcd"] {
        assert_eq!(layout(4, zones, 4).groups, [[0, 1, 2], [1, 2, 3], [2, 3, 0], [3, 0, 1]]);
    }
}

#[test]
fn a_new_row_moves_no_replica_even_before_it_is_scheduled() {
    for zones in [&b"abc"[..], b"abcc", b"abccab"] {
        assert_eq!(layout(6, zones, 4).groups[..3], layout(3, b"abc", 4).groups);
    }
}

#[test]
fn a_scale_in_is_risky_only_if_some_shard_ends_up_in_fewer_zones() {
    for (zones, max_replicas, n_remaining, expected) in [
        (&b"abcabc"[..], 4, 3, None),
        (b"abcabc", 6, 5, None),
        (b"abcabc", 4, 5, Some("zones would fall from 3 to 2")),
        (b"aabc", 6, 3, Some("zones would fall from 3 to 2")),
        (b"aaab", 6, 3, Some("zones would fall from 2 to 1")),
        (b"abcd", 6, 3, None),
        (b"aaaa", 6, 3, None),
    ] {
        let layout = layout(zones.len(), zones, max_replicas);
        let risks = layout.risks_of(&layout.hosts[..n_remaining]);
        assert_eq!(risks.len(), expected.iter().count(), "{zones:?}: {risks:?}");
        assert!(risks.concat().ends_with(expected.unwrap_or_default()), "{risks:?}");
    }
}

#[test]
fn a_scale_in_on_a_single_node_adds_no_risk() {
    let hosts = ["a", "b", "c", "d"].map(String::from);
    for (nodes, n_risks) in [("1111", 0), ("1231", 0), ("1123", 1)] {
        let sites = nodes.chars().map(|node| Site { node: Some(node.into()), zone: None });
        let layout = Layout::new(&hosts, &hosts.iter().cloned().zip(sites).collect(), 3, 6);
        let risks = layout.risks_of(&hosts[..3]);
        assert_eq!(risks.len(), n_risks, "{nodes}");
        assert!(risks.iter().all(|risk| risk.contains("a quorum on one node")), "{risks:?}");
    }
}

#[test]
fn the_only_host_of_a_zone_gets_no_more_than_its_limit() {
    assert_eq!(layout(5, b"abcab", 6).counts, [3, 3, 5, 2, 2]);
    assert_eq!(layout(5, b"abcab", 4).counts[2], 4);
    assert_eq!(layout(9, b"abcababab", 6).counts[2], 6);
}

#[test]
fn a_size_that_wastes_room_names_the_next_that_does_not() {
    let sizes = [3, 4, 5, 6, 7].map(|n_hosts| layout(n_hosts, b"abc", 6).next_even_size());
    assert_eq!(sizes, [None, Some(6), Some(6), None, Some(9)]);
    let advice = layout(5, b"abc", 6).advice().unwrap();
    assert!(advice.contains("2 gets 5 replicas") && advice.contains("with 6 shards"), "{advice}");
}

/// Up to 256 hosts in any order, in zones that differ by at most one host.
fn even_zones() -> impl Strategy<Value = (usize, Vec<u8>)> {
    (1..=5_u8, prop_oneof![15 => 5..30_usize, 1 => 30..=256_usize]).prop_flat_map(
        |(zones, hosts)| {
            (
                Just(zones.into()),
                Just(Vec::from_iter((0..zones).cycle().take(hosts))).prop_shuffle(),
            )
        },
    )
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn replicas_are_in_distinct_zones_and_even_in_each((n_distinct, zones) in even_zones()) {
        let Layout { groups, counts, .. } = layout(zones.len(), &zones, 6);
        for (own, group) in groups.iter().enumerate() {
            prop_assert_eq!((group[0], BTreeSet::from_iter(group).len()), (own, 3));
            prop_assert_eq!(n_zones(group, &zones), n_distinct.min(3));
            let mut peers = (0..zones.len()).filter(|host| zones[*host] == zones[own]);
            prop_assert!(peers.all(|host| counts[host] <= counts[own] + 1), "{counts:?}");
        }
        if zones.len().is_multiple_of(n_distinct) {
            prop_assert!(counts.iter().all(|count| *count == 3), "{counts:?}");
            let sets = BTreeSet::from_iter(groups.iter().map(BTreeSet::from_iter));
            prop_assert!(n_distinct != 3 || sets.len() == zones.len() / 3);
        }
    }
}
