//! Tests of the record and key encodings.

use proptest::prelude::*;

use super::super::record::{POINT_BYTES, RecordError};
use super::super::sweep::{decode_entry, index_entry};
use super::*;

/// Every released format must remain readable. The fixture has length-prefixed keys and records.
#[test]
fn the_encoding_matches_the_format_1_fixture() {
    let put = |version, expiry_ms, value| Record {
        version,
        expiry_ms,
        kind: Kind::String,
        value: Some(value),
    };
    let mut written = Vec::new();
    for (key, record) in [
        (&b""[..], put(0, None, Bytes::new())),
        (b"a", put(1, None, "one".into())),
        (b"\0\xff", put(u64::MAX, Some(1_700_000_000_000), "\0".into())),
        (b"gone", tombstone(0x0102_0304_0506_0708)),
    ] {
        let (key, encoded) = (RecordKey::new(key), record.encode());
        for bytes in [key.as_bytes(), &encoded] {
            written.extend(u32::try_from(bytes.len()).unwrap().to_be_bytes());
            written.extend_from_slice(bytes);
        }
        assert_eq!(Record::decode(encoded), Ok(record));
    }
    assert_eq!(written, include_bytes!("../fixtures/records-v1.bin"));
}

#[test]
fn keys_are_bounded() {
    let longest = RecordKey::new(&vec![b'k'; MAX_KEY_BYTES]);
    assert_eq!(RecordKey::from_raw(longest.as_bytes().clone()), Some(longest.clone()));
    let too_long = [longest.as_bytes(), &b"k"[..]].concat();
    assert_eq!(RecordKey::from_raw(too_long.into()), None);
    assert_eq!(RecordKey::from_raw(Bytes::from_static(&[0; POINT_BYTES - 1])), None);
    assert_eq!(longest.database(), Some(0));
    assert_eq!(RecordKey::with_point(ring::Point::MIN, b"k").database(), None);
}

#[test]
fn truncated_or_malformed_records_are_rejected() {
    let bytes = expiring(7, "value", Some(9));
    for length in 0..18 {
        let cut = Record::decode(bytes.slice(..length));
        assert_eq!(cut, Err(RecordError::Truncated), "at {length}");
    }
    let with = |index: usize, byte: u8| {
        let mut bytes = bytes.to_vec();
        *bytes.get_mut(index).unwrap() = byte;
        Record::decode(bytes.into())
    };
    assert_eq!(with(0, 2), Err(RecordError::Format(2)));
    assert_eq!(with(1, 40), Err(RecordError::Flags(40)), "an unknown kind");
    assert_eq!(with(1, 5), Err(RecordError::Flags(5)), "a tombstone of a hash");
    assert_eq!(with(1, 3), Err(RecordError::Flags(3)));
    assert_eq!(with(1, 1), Err(RecordError::Flags(1)), "a tombstone with a value");
}

#[test]
fn every_kind_has_its_number_and_a_listed_type() {
    for (number, kind) in Kind::ALL.into_iter().enumerate() {
        assert_eq!(kind as usize, number);
        assert_eq!(resp::redis::DataType::parse(kind.name().as_bytes()), Some(kind.data_type()));
    }
}

proptest! {
    #[test]
    fn records_round_trip(
        version: u64,
        expiry_ms in prop::option::of(1_u64..),
        is_hash: bool,
        value: Option<Vec<u8>>,
    ) {
        let record = Record {
            version,
            expiry_ms: expiry_ms.filter(|_| value.is_some()),
            kind: if is_hash && value.is_some() { Kind::Hash } else { Kind::String },
            value: value.map(Bytes::from),
        };
        let bytes = record.encode();
        let header = RecordHeader::decode(&bytes).unwrap();
        prop_assert_eq!((header.version, header.expiry_ms), (record.version, record.expiry_ms));
        let expiry_ms = record.expiry_ms.unwrap_or(u64::MAX);
        prop_assert_eq!(header.is_live(expiry_ms - 1), record.value.is_some());
        prop_assert!(record.expiry_ms.is_none() || !header.is_live(expiry_ms));
        prop_assert_eq!(Record::decode(bytes).unwrap(), record);
    }

    #[test]
    fn any_bytes_are_a_record_or_an_error(bytes: Vec<u8>) {
        crate::fuzzing::record(&bytes);
    }

    #[test]
    fn index_entries_fit_the_key_limit_and_round_trip(
        expiry_ms: u64,
        length in prop_oneof![0_usize..40, MAX_KEY_BYTES - 20..=MAX_KEY_BYTES],
    ) {
        let key = RecordKey::new(&vec![b'k'; length]);
        let (entry, rest) = index_entry(expiry_ms, &key);
        prop_assert!(entry.len() <= 65_535);
        prop_assert_eq!(decode_entry(&entry, &rest), Some((expiry_ms, key)));
    }
}
