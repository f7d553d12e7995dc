use proptest::prelude::*;
use shard_api::view::{EvictionSettings, Lookups, Stored};
use shard_api::{RangeClaim, ShardAddresses};

use super::*;

const NAMES: [&str; 3] = ["kv-0", "kv-1", "kv-2"];

/// A claim as (first point, last point, epoch, frozen).
type Claimed = (u128, u128, Epoch, bool);

fn incarnation(index: usize) -> Incarnation {
    Incarnation(index as u128 + 1)
}

pub(crate) fn membership() -> RingMembership {
    let members = [0, 1, 2].map(|index| (NAMES[index], incarnation(index).to_string()));
    let members = members.iter().map(|(name, incarnation)| (*name, &**incarnation));
    let document = RingDocument::bootstrap(&"9".repeat(32), ring::Placement::Classic, 4, members);
    let document = document.expect("a valid document").bootstrapped();
    let shards = NAMES.map(|name| {
        let at = |port: &str| format!("{name}:{port}");
        (name.to_owned(), ShardAddresses { resp: at("1"), http: at("2"), peer: at("3") })
    });
    RingMembership::new(1, document, shards.into())
}

pub(crate) fn view(index: usize, claims: &[Claimed]) -> (String, ShardView) {
    let mut ranges = RangeMap::default();
    for (start, last, epoch, frozen) in claims {
        let range = RingRange::new(Point(*start), Point(*last)).expect("a range");
        ranges.insert(range, RangeClaim { epoch: *epoch, frozen: *frozen });
    }
    let name = NAMES[index].to_owned();
    let shard = handoff::Shard { name: name.clone(), incarnation: incarnation(index) };
    (
        name,
        ShardView {
            abandoned_renames: Vec::new(),
            abandoned_transactions: Vec::new(),
            abandoned_units: Vec::new(),
            settings: Default::default(),
            max_value_bytes: None,
            shard,
            database_sizes: Default::default(),
            view: 1,
            ring_epoch: 1,
            admitted: true,
            ranges,
            supports_databases: true,
            supports_deltas: true,
            colocated: ring::DatabaseSet::EMPTY,
            stored: Stored::default(),
            lookups: Lookups::default(),
            eviction: EvictionSettings::default(),
            activity: shard_api::Activity::default(),
            databases: BTreeMap::new(),
            large_keys: Vec::new(),
            replication: Replication::default(),
        },
    )
}

fn claimed(name: &str, epoch: Epoch, frozen: bool) -> String {
    format!("{name}@{epoch}{}", if frozen { " frozen" } else { "" })
}

fn owner(table: &Table, point: u128) -> String {
    let name = |shard: &ShardIndex| table.shard(*shard).expect("a shard").name.to_string();
    match table.owners.get(Point(point)) {
        Some(Owner::Claimed { shard, epoch, frozen }) => claimed(&name(shard), *epoch, *frozen),
        Some(Owner::Expected(shard)) => format!("expected {}", name(shard)),
        None => "unknown".to_owned(),
    }
}

#[test]
fn the_newest_claim_wins_and_keeps_its_frozen_flag() {
    let views = BTreeMap::from([
        view(0, &[(0, u128::MAX, 1, false)]),
        view(1, &[(100, 199, 2, false), (300, 399, 2, true)]),
        view(2, &[(150, 159, 3, false), (190, 310, 1, false)]),
    ]);
    let table = Table::build(&membership(), &views);
    for (points, expected) in [
        (&[0, 99, 200, 400, u128::MAX][..], "kv-0@1"),
        (&[100, 149, 160, 199], "kv-1@2"),
        (&[150, 159], "kv-2@3"),
        (&[300, 399], "kv-1@2 frozen"),
    ] {
        points.iter().for_each(|point| assert_eq!(owner(&table, *point), expected, "{point}"));
    }
    assert!(table.is_complete());
}

#[test]
fn replication_is_that_of_the_weakest_owner() {
    let three = Replication { followers: 2, quorum_followers: 1, syncs_writes: true };
    let replicated =
        |(name, view): (String, ShardView)| (name, ShardView { replication: three, ..view });
    let (low, high) = ([(0, 99, 1, false)], [(100, u128::MAX, 1, false)]);
    for (others, expected) in [
        (vec![replicated(view(1, &high)), view(2, &[])], three),
        (vec![view(1, &high)], Replication::default()),
        (vec![], Replication::default()),
    ] {
        let views = others.into_iter().chain([replicated(view(0, &low))]).collect();
        assert_eq!(Table::build(&membership(), &views).replication, expected);
    }
}

#[test]
fn unclaimed_ranges_get_their_expected_owner_from_the_document() {
    let membership = membership();
    let ring = Ring::from_document(&membership.document).expect("a ring");
    let views = BTreeMap::from([view(0, &[(100, 199, 1, false)])]);
    let table = Table::build(&membership, &views);
    assert!(!table.is_complete() && !Table::default().is_complete());
    assert_eq!(owner(&table, 100), "kv-0@1");
    for point in [0, 99, 200, u128::MAX / 3, u128::MAX] {
        assert_eq!(owner(&table, point), format!("expected {}", ring.owner(Point(point))));
    }
}

#[test]
fn views_of_replaced_incarnations_and_non_members_are_ignored() {
    let (name, mut replaced) = view(1, &[(0, u128::MAX, 9, false)]);
    replaced.shard.incarnation = Incarnation(77);
    let (_, stranger) = view(2, &[(0, u128::MAX, 9, false)]);
    let views = BTreeMap::from([
        view(0, &[(0, u128::MAX, 1, false)]),
        (name, replaced),
        ("kv-9".to_owned(), stranger),
    ]);
    let table = Table::build(&membership(), &views);
    assert_eq!((table.owners.len(), &*owner(&table, 5)), (1, "kv-0@1"));
}

#[test]
fn a_leaving_shard_is_identified_by_the_document_or_its_view() {
    let mut membership = membership();
    membership.document = membership.document.with_member_removed("kv-1").expect("removed");
    let table = Table::build(&membership, &BTreeMap::new());
    assert_eq!(table.shards[1].incarnation, Some(incarnation(1)));
    membership.document.leaving.clear();
    let views = BTreeMap::from([view(1, &[(0, u128::MAX, 1, false)])]);
    let table = Table::build(&membership, &views);
    assert_eq!(owner(&table, 5), "kv-1@1");
    assert_eq!(table.shards[1].incarnation, Some(incarnation(1)));
    let shards = Table::build(&membership, &BTreeMap::from([view(1, &[])])).shards;
    assert_eq!(shards.iter().map(|shard| &*shard.name).collect::<Vec<_>>(), ["kv-0", "kv-2"]);
}

fn claims() -> impl Strategy<Value = Vec<Claimed>> {
    let claim = (any::<u128>(), any::<u128>(), 1..5_u64, any::<bool>());
    let claim = claim.prop_map(|(a, b, epoch, frozen)| (a.min(b), a.max(b), epoch, frozen));
    prop::collection::vec(claim, 0..20)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn lookup_agrees_with_a_search_of_all_claims(
        a in claims(), b in claims(), mut points in prop::collection::vec(any::<u128>(), 50),
    ) {
        let table = Table::build(&membership(), &BTreeMap::from([view(0, &a), view(1, &b)]));
        points.extend(a.iter().chain(&b).flat_map(|(start, last, _, _)| [*start, *last]));
        for point in points {
            let claim = |index: usize| {
                let (name, view) = view(index, [&a, &b][index]);
                let claim = view.ranges.get(Point(point)).copied();
                claim.map(|claim| (claim.epoch, Reverse(name), claim.frozen))
            };
            let found = owner(&table, point);
            match claim(0).max(claim(1)) {
                Some((epoch, Reverse(name), frozen)) => {
                    prop_assert_eq!(found, claimed(&name, epoch, frozen));
                }
                None => prop_assert!(found.starts_with("expected")),
            }
        }
    }
}

#[test]
fn a_shard_with_a_newer_ring_document_decides_which_databases_are_colocated() {
    let (mut membership, (name, view)) = (membership(), view(0, &[]));
    let [own, reported] = [2, 3].map(|database| DatabaseSet::from_iter([database]));
    membership.document.colocated_databases = own;
    let epoch = membership.document.epoch;
    for (ring_epoch, expected) in [(epoch - 1, own), (epoch, own), (epoch + 1, reported)] {
        let view = ShardView { ring_epoch, colocated: reported, ..view.clone() };
        let table = Table::build(&membership, &[(name.clone(), view)].into());
        assert_eq!(table.key_hash().colocated, expected);
    }
}
