//! Large collections are cut into parts, and joined again.

use std::io::Cursor;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::properties::{collections, fragment};
use super::*;
use crate::{MAX_PART_ELEMENTS, Part, Writer, part};

fn split(item: &Item, part_bytes: usize) -> Vec<Item> {
    let file = write(&[fragment(std::slice::from_ref(item))]).unwrap();
    read_with(&file, Limits { part_bytes, ..Limits::default() }).unwrap()
}

fn parts(items: &[Item]) -> Vec<&Part> {
    items.iter().map(|item| if let Item::Part(part) = item { part } else { panic!() }).collect()
}

fn join<'a>(parts: impl IntoIterator<Item = &'a Part>) -> io::Result<Vec<u8>> {
    let mut writer = Writer::new(Cursor::new(Vec::new()))?;
    parts.into_iter().try_for_each(|part| writer.write_part(part))?;
    writer.finish().map(Cursor::into_inner)
}

fn numbers(count: usize) -> Vec<Bytes> {
    strings((0..count).map(|n| n.to_string()))
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 128,
        rng_seed: RngSeed::Fixed(39),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn parts_are_bounded_and_join_to_the_whole(value in collections(), part_bytes in 0..200_usize) {
        let part_bytes = part_bytes.min(value.n_bytes() - 1);
        let whole = Item::Entry(Entry { database: 3, expiry_ms: Some(0), ..entry("k", value) });
        let (items, limits) = (split(&whole, part_bytes), Limits::default());
        for Part { entry: Entry { value, .. }, .. } in parts(&items) {
            prop_assert!(value.n_elements() == 1 || value.n_bytes() <= part_bytes);
            prop_assert_eq!(&part::decode(&part::encode(value), &limits)?, value);
        }
        prop_assert_eq!(&read(&write(&[fragment(&items)])?)?, &items);
        prop_assert_eq!(read(&join(parts(&items))?)?, [whole]);
    }
}

#[test]
fn only_a_hash_stays_whole_with_many_elements() {
    let list = |count| stored("k", Value::List(numbers(count)));
    assert_eq!(split(&list(MAX_PART_ELEMENTS), usize::MAX), [list(MAX_PART_ELEMENTS)]);
    let items = split(&list(2 * MAX_PART_ELEMENTS + 1), usize::MAX);
    let places = parts(&items).into_iter().map(|part| (part.offset, part.is_last));
    assert_eq!(Vec::from_iter(places), [(0, false), (1_024, false), (2_048, true)]);

    let value = hash(numbers(5_000).into_iter().map(|name| (name, Bytes::new())));
    let (n_bytes, whole) = (value.n_bytes(), stored("k", value));
    assert_eq!(split(&whole, n_bytes - 1).len(), 2);
    assert_eq!(split(&whole, n_bytes), [whole]);
}

#[test]
fn a_collection_with_an_oversized_element_has_no_last_part() {
    let items =
        [stored("k", Value::List(strings(["a", "b", "large", "c"]))), stored("s", string(""))];
    let limits = Limits { string_bytes: 4, part_bytes: 1, ..Limits::default() };
    let first = Part { entry: entry("k", Value::List(strings(["a"]))), offset: 0, is_last: false };
    let rest = skipped("k", SkipReason::ElementTooLarge { limit: 4 });
    let found = read_with(&write(&[fragment(&items)]).unwrap(), limits).unwrap();
    assert_eq!(found, [Item::Part(first), rest, stored("s", string(""))]);
}

#[test]
fn a_file_is_not_written_from_missing_or_foreign_parts() {
    let [one, other] = ["k", "l"].map(|key| split(&stored(key, Value::List(numbers(3))), 1));
    let (one, other) = (parts(&one), parts(&other));
    for parts in [&one[..2], &one[1..], &[one[0], one[2]], &[one[0], other[1], one[2]]] {
        assert_eq!(join(parts.iter().copied()).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
    let group = StreamItem::Group { name: bytes("g"), last_id: StreamId(0), entries_read: None };
    assert!(crate::payload::encode(&Value::Stream(vec![group])).is_err());
}
