//! Seeded property tests: what is written is read back, and damage is detected.

use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::*;
use crate::{ErrorKind, Fragment, payload};

/// Strings around each change of the length encoding, and longer than a block of input.
fn strings() -> impl Strategy<Value = Bytes> {
    let long = (select(&[63, 64, 16_383, 16_384, 70_000][..]), vec(any::<u8>(), 7));
    prop_oneof![
        9 => vec(any::<u8>(), 0..10).prop_map(Bytes::from),
        1 => long.prop_map(|(length, unit)| bytes(&unit.repeat(length / 7 + 1)[..length])),
    ]
}

pub(super) fn collections() -> impl Strategy<Value = Value> {
    let scores = select(&[0.0, -1.5, 1e300, f64::INFINITY, f64::NEG_INFINITY][..]);
    prop_oneof![
        btree_map(strings(), strings(), 1..5).prop_map(hash),
        (btree_map(strings(), strings(), 1..5), 1..=crate::MAX_FIELD_EXPIRY_MS).prop_map(
            |(fields, ms)| {
                expiring(hash(fields), |name| (name.len() % 3 > 0).then_some(ms)).simplified()
            }
        ),
        vec(strings(), 1..5).prop_map(Value::List),
        btree_set(strings(), 1..5).prop_map(|it| Value::Set(it.into_iter().collect())),
        btree_map(strings(), scores, 1..5)
            .prop_map(|it| Value::SortedSet(it.into_iter().collect())),
        streams(),
    ]
}

fn streams() -> impl Strategy<Value = Value> {
    let ids = || {
        let halves = || prop_oneof![1..9_u64, 1..9_000_u64, any::<u64>()];
        (halves(), halves()).prop_map(|(ms, sequence)| StreamId::new(ms, sequence))
    };
    let fields = vec((select(&["a", "b"][..]).prop_map(bytes), strings()), 1..3);
    let consumers = btree_map(strings(), vec(ids(), 0..3), 0..3);
    let groups = btree_map(strings(), (ids(), proptest::option::of(0..9_u64), consumers), 0..3);
    (btree_map(ids(), fields, 0..6), ids(), groups).prop_map(|(entries, max_deleted_id, groups)| {
        let last_id = entries.keys().copied().next_back().unwrap_or_default();
        let entries = entries.into_iter().map(|(id, fields)| StreamItem::Entry { id, fields });
        let mut items: Vec<_> = entries.collect();
        items.push(StreamItem::Metadata { last_id, max_deleted_id, entries_added: 70 });
        for (name, (last_id, entries_read, consumers)) in groups {
            let group = || name.clone();
            items.push(StreamItem::Group { name: group(), last_id, entries_read });
            items.extend(consumers.values().flatten().map(|&id| StreamItem::Pending {
                group: group(),
                id,
                delivered_ms: 1 << 40,
                deliveries: 2,
            }));
            for (name, ids) in consumers {
                items.push(StreamItem::Consumer { group: group(), name: name.clone(), seen_ms: 7 });
                let owner = |id| StreamItem::Owner { group: group(), consumer: name.clone(), id };
                items.extend(ids.into_iter().map(owner));
            }
        }
        Value::Stream(items)
    })
}

fn values() -> impl Strategy<Value = Value> {
    prop_oneof![strings().prop_map(Value::String), collections()]
}

fn items() -> impl Strategy<Value = Item> {
    let expiries = proptest::option::of(0..=i64::MAX.unsigned_abs());
    let entries = (select(&[0, 1, 15, u32::MAX][..]), strings(), expiries, values());
    prop_oneof![
        9 => entries.prop_map(|(database, key, expiry_ms, value)| {
            Item::Entry(Entry { database, key, expiry_ms, value })
        }),
        1 => strings().prop_map(Item::Script),
        1 => strings().prop_map(Item::Library),
    ]
}

pub(super) fn fragment(items: &[Item]) -> Bytes {
    let mut fragment = Fragment::new();
    for item in items {
        match item {
            Item::Entry(entry) => fragment.put_entry(entry).unwrap(),
            Item::Part(part) => fragment.put_part(part),
            Item::Script(source) => fragment.put_script(source),
            Item::Library(source) => fragment.put_library(source),
            Item::Skipped(_) => panic!("not generated"),
        }
    }
    fragment.into_bytes()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(36),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn concatenated_fragments_round_trip(groups in vec(vec(items(), 0..5), 0..4)) {
        let limits = Limits { key_bytes: usize::MAX, part_bytes: usize::MAX, ..Limits::default() };
        let fragments: Vec<Bytes> = groups.iter().map(|items| fragment(items)).collect();
        let file = write(&fragments).unwrap();
        let mut reader = Reader::new(&file[..], limits);
        prop_assert_eq!(reader.by_ref().collect::<Result<Vec<_>, _>>()?, groups.concat());
        prop_assert_eq!(reader.position(), file.len() as u64);
        let reader = Reader::from_fragment(fragments.concat().into(), limits);
        prop_assert_eq!(reader.collect::<Result<Vec<_>, _>>()?, groups.concat());
    }

    #[test]
    fn payloads_round_trip_and_detect_a_flipped_bit(value in values(), bit: Index) {
        let encoded = payload::encode(&value)?;
        prop_assert_eq!(payload::decode(&encoded, &Limits::default())?, value);
        let damaged = flip(&encoded, bit).into();
        prop_assert!(payload::decode(&damaged, &Limits::default()).is_err());
    }

    #[test]
    fn truncation_is_detected(file in select(&servers::WITH_CHECKSUM[..]), end: Index) {
        let error = read(&file[..end.index(file.len())]).unwrap_err();
        prop_assert!(matches!(error.kind, ErrorKind::Truncated), "{}", error);
    }

    #[test]
    fn a_flipped_bit_is_detected(file in select(&servers::WITH_CHECKSUM[..]), bit: Index) {
        prop_assert!(read(&flip(file, bit)).is_err());
    }
}

fn flip(data: &[u8], bit: Index) -> Vec<u8> {
    let (mut data, bit) = (data.to_vec(), bit.index(8 * data.len()));
    data[bit / 8] ^= 1 << (bit % 8);
    data
}

/// Puts the boundary between two blocks of input at each byte of a key and of the trailer.
#[test]
fn records_may_span_blocks() {
    let last = Entry { expiry_ms: Some(1 << 40), ..entry("key", hash([("field", "value")])) };
    for padding in (32 << 10) - 70..(32 << 10) - 10 {
        let items = [stored("", string(vec![7; padding])), Item::Entry(last.clone())];
        assert_eq!(read(&write(&[fragment(&items)]).unwrap()).unwrap(), items);
    }
}
