//! Seeded property tests: what is written is read back, and damage is detected.

use proptest::collection::{btree_map, vec};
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

fn values() -> impl Strategy<Value = Value> {
    prop_oneof![
        strings().prop_map(Value::String),
        btree_map(strings(), strings(), 1..5).prop_map(hash)
    ]
}

fn items() -> impl Strategy<Value = Item> {
    let expiries = proptest::option::of(0..=i64::MAX.unsigned_abs());
    let entries = (select(&[0, 1, 15, u32::MAX][..]), strings(), expiries, values());
    prop_oneof![
        9 => entries.prop_map(|(database, key, expiry_ms, value)| {
            Item::Entry(Entry { database, key, expiry_ms, value })
        }),
        1 => strings().prop_map(Item::Script),
    ]
}

fn fragment(items: &[Item]) -> Bytes {
    let mut fragment = Fragment::new();
    for item in items {
        match item {
            Item::Entry(entry) => fragment.put_entry(entry),
            Item::Script(source) => fragment.put_script(source),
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
        let limits = Limits { key_bytes: usize::MAX, ..Limits::default() };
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
        let encoded = payload::encode(&value);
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
