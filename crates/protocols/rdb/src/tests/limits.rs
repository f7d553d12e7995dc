//! Oversized keys and values are skipped, and declared lengths allocate nothing.

use super::*;
use crate::{ErrorKind, Fragment, part, payload};

const UNLIMITED: Limits =
    Limits { key_bytes: usize::MAX, string_bytes: usize::MAX, part_bytes: usize::MAX };

fn longest_element(value: &Value) -> usize {
    let lengths: Vec<usize> = match value {
        Value::String(string) | Value::Json(string) => vec![string.len()],
        Value::Hash(fields) => fields.iter().map(|(name, it)| name.len().max(it.len())).collect(),
        Value::ExpiringHash(fields) => {
            fields.iter().map(|it| it.name.len().max(it.value.len())).collect()
        }
        Value::List(elements) | Value::Set(elements) => elements.iter().map(Bytes::len).collect(),
        Value::SortedSet(members) => members.iter().map(|(member, _)| member.len()).collect(),
        Value::Stream(_) => vec!["consumer".len()],
    };
    lengths.into_iter().max().unwrap()
}

/// Covers every encoding, since the limits apply to the decoded size.
#[test]
fn each_limit_is_exact_and_spares_the_other_keys() {
    for file in servers::WITH_CHECKSUM {
        let all = read(file).unwrap();
        for (index, item) in all.iter().enumerate() {
            let Item::Entry(Entry { database, key, value, .. }) = item else { continue };
            let size = longest_element(value);
            let with_limit = |limit| {
                let limits = Limits { string_bytes: limit, ..UNLIMITED };
                let items = read_with(file, limits).unwrap();
                assert_eq!(items.len(), all.len());
                items[index].clone()
            };
            assert_eq!(with_limit(size), *item);
            let Some(limit) = size.checked_sub(1) else { continue };
            let reason = match value {
                Value::String(_) => SkipReason::StringTooLarge { limit },
                _ => SkipReason::ElementTooLarge { limit },
            };
            let expected = Skipped { database: *database, key: key.clone(), reason };
            assert_eq!(with_limit(limit), Item::Skipped(expected));
        }
    }
}

#[test]
fn an_oversized_key_is_reported_by_its_start() {
    let mut fragment = Fragment::new();
    fragment.put_entry(&entry([b'k'; 65_520], hash([("f", "v")]))).unwrap();
    fragment.put_entry(&entry([b'k'; 65_519], string("v"))).unwrap();
    let reason = SkipReason::KeyTooLarge { limit: 65_519 };
    let expected = [skipped([b'k'; 128], reason), stored([b'k'; 65_519], string("v"))];
    assert_eq!(read(&write(&[fragment.into_bytes()]).unwrap()).unwrap(), expected);

    let compressed_key = file(b"\0\xc3\x05\x41\x09\0k\xe0\xff\0\x01v");
    let items = read_with(&compressed_key, Limits { key_bytes: 264, ..UNLIMITED }).unwrap();
    assert_eq!(items, [skipped([b'k'; 128], SkipReason::KeyTooLarge { limit: 264 })]);
}

#[test]
fn an_oversized_script_is_reported() {
    let limits = Limits { string_bytes: 7, ..UNLIMITED };
    let items = read_with(&file(b"\xfa\x03lua\x08return 1"), limits).unwrap();
    assert_eq!(items, [skipped("", SkipReason::ScriptTooLarge { limit: 7 })]);
}

#[test]
fn the_collection_in_a_payload_is_bounded() {
    let decode = |n_elements, string_bytes| {
        let payload = payload::encode(&Value::List(vec![Bytes::new(); n_elements])).unwrap();
        let decoded = payload::decode(&payload, &Limits { string_bytes, ..UNLIMITED });
        decoded.map(|value| value.n_elements()).map_err(|error| error.kind.to_string())
    };
    assert_eq!(decode(200_000, 1_600_000), Ok(200_000));
    assert!(decode(2, 15).unwrap_err().contains("15 bytes"));
}

#[test]
fn the_elements_of_a_part_are_bounded() {
    let decode = |n_elements| {
        part::decode(&part::encode(&Value::List(vec![Bytes::new(); n_elements])), &UNLIMITED)
    };
    assert!(decode(part::MAX_ELEMENTS).is_ok());
    assert!(decode(part::MAX_ELEMENTS + 1).is_err());
}

/// Allocating any of these lengths would abort the test.
#[test]
fn false_lengths_allocate_nothing() {
    let huge = b"\x81\x3f\xff\xff\xff\xff\xff\xff\xff";
    let compressed = [&b"\xc3"[..], huge, huge].concat();
    for start in [&b"\0"[..], b"\0\x01k", b"\x10\x01k", b"\x04\x01k\x01", b"\xfa\x03lua", b"\xf5"] {
        for length in [&huge[..], &compressed] {
            for limits in [Limits::default(), UNLIMITED] {
                let error = read_with(&file(&[start, length].concat()), limits).unwrap_err();
                assert!(matches!(error.kind, ErrorKind::Truncated), "{error}");
            }
        }
    }
    for type_number in [1, 3, 4, 5, 15, 18, 28] {
        assert!(read_with(&file(&[&[type_number, 0][..], huge].concat()), UNLIMITED).is_err());
    }
}

#[test]
fn values_in_memory_are_not_copied() {
    let file = file(b"\0\x01k\x05value");
    let Some(Ok(Item::Entry(Entry { value: Value::String(value), .. }))) =
        Reader::from_bytes(file.clone(), UNLIMITED).next()
    else {
        panic!("no string");
    };
    assert!(file.as_ptr_range().contains(&value.as_ptr()));
}

#[test]
fn skipped_keys_are_escaped() {
    let reason = SkipReason::OtherType("array");
    assert_eq!(
        Skipped { database: 2, key: bytes(b"a\n\"\xff"), reason }.to_string(),
        r#"key "a\n\"\xff" in database 2: the type array is not supported"#
    );
}
