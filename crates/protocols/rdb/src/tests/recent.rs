//! The bitmaps, templates and TTLs of members of Redis 8.12, beyond what its fixture has.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::error::MAX_TEMPLATE_BYTES;
use crate::output::{put_length, put_string};
use crate::{ErrorKind, payload};

fn decode(body: &[u8]) -> Result<Value, ErrorKind> {
    payload::decode(&with_checksum(&[body, b"\x11\0"]), &Limits::default()).map_err(|it| it.kind)
}

/// A bitmap with one container of runs, each a first bit and the number of further ones.
fn bitmap_of_runs(length: u64, container: u16, runs: &[[u16; 2]]) -> Vec<u8> {
    let mut encoded = b"\x01\0\0\0\0\0\0\0\0\0\0\0\x3b\x30\0\0\x01".to_vec();
    let numbers = [container, 0, runs.len() as u16].into_iter().chain(runs.concat());
    encoded.extend(numbers.flat_map(u16::to_le_bytes));
    let mut body = vec![33];
    put_length(&mut body, length);
    put_string(&mut body, &encoded);
    body
}

/// Redis 8.12.2 has written these payloads.
#[test]
fn payloads_are_read_or_refused_by_name() {
    let long = "x".repeat(82);
    for (body, expected) in [
        (
            &b"!\r\xc3\x15\x1e\x01\x01\0\xe0\x01\0\x04:0\0\0\x01\xa0\x0e\0\x10 \x07\x01d\0"[..],
            string(b"\0\0\0\0\0\0\0\0\0\0\0\0\x08"),
        ),
        (
            b"\x1d\0\r\r\0\0\0\x02\0\x81a\x02\x81b\x02\xff\
              \x0e\x0e\0\0\0\x03\0\0\x01\x01\x01\x81x\x02\xff",
            hash([("a", "1"), ("b", "x")]),
        ),
        (
            b"\x1f\0\r\r\0\0\0\x02\0\x81a\x02\x81b\x02\xff\xc0\x01\xc3\t@R\x01xx\xe0E\0\x01xx",
            hash([("a", "1"), ("b", &long)]),
        ),
        (
            b"\x1d\x01\x02\x01a\xc3\t@V\x01bx\xe0I\0\x01xx\
              \r\r\0\0\0\x03\0\x01\x01\x01\x01\x02\x01\xff",
            hash([("a", "1"), (&format!("bxxx{long}"), "2")]),
        ),
    ] {
        assert_eq!(decode(body).unwrap(), expected);
    }
    let expiring = b"\"\xc7\x1a\xab\xfd\xa2\x01\0\0\x19\x19\0\0\0\x04\0\
        \x81a\x02\xf4\xc7\x1a\xab\xfd\xa2\x01\0\0\t\x81b\x02\0\x01\xff";
    assert!(matches!(decode(expiring), Err(ErrorKind::Unsupported(SkipReason::MemberTtl))));
}

#[test]
fn a_bitmap_has_no_bit_beyond_its_length_or_out_of_order() {
    assert_eq!(decode(&bitmap_of_runs(2, 0, &[[1, 1], [7, 8]])).unwrap(), string(b"\x61\xff"));
    for body in [
        bitmap_of_runs(2, 0, &[[7, 9]]),
        bitmap_of_runs(2, 1, &[[0, 0]]),
        bitmap_of_runs(2, 0, &[[0, 3], [3, 0]]),
        bitmap_of_runs(1 << 20, 0, &[[u16::MAX, 1]]),
    ] {
        assert!(matches!(decode(&body), Err(ErrorKind::Corrupt("invalid bitmap"))));
    }
    let huge = decode(&bitmap_of_runs(1 << 59, 0, &[[0, 0]]));
    assert!(matches!(huge, Err(ErrorKind::Unsupported(SkipReason::StringTooLarge { .. }))));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(33),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn runs_set_exactly_their_bits(steps in prop::collection::vec((0..20_u16, 0..30_u16), 0..8)) {
        let (mut expected, mut runs, mut next) = ([0_u8; 64], Vec::new(), 0);
        for (gap, more) in steps {
            runs.push([next + gap, more]);
            for bit in next + gap..=next + gap + more {
                expected[usize::from(bit / 8)] |= 0x80 >> (bit % 8);
            }
            next += gap + more + 1;
        }
        prop_assert_eq!(decode(&bitmap_of_runs(64, 0, &runs)).unwrap(), string(expected));
    }
}

#[test]
fn a_hash_must_match_a_known_template() {
    let template = b"\xf2\x07\x02\x01a\x01b";
    for (hash, expected) in [
        (&b"\x20\x01k\x08\x01v\x01w"[..], "unknown hash template"),
        (template, "duplicate hash template"),
        (b"\x1e\x01k\x0b\x0b\0\0\0\x02\0\x07\x01\x01\x01\xff", "does not match"),
        (b"\x1e\x01k\x0f\x0f\0\0\0\x04\0\x07\x01\x01\x01\x02\x01\x03\x01\xff", "does not match"),
    ] {
        let error = read(&file(&[template, hash].concat())).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    assert!(matches!(decode(b"\x20\x07\x01v"), Err(ErrorKind::Corrupt(_))));
}

#[test]
fn the_templates_of_a_file_are_limited_together() {
    let mut records = Vec::new();
    for id in 0..2 {
        records.extend([0xf2, id, 1]);
        put_string(&mut records, &vec![0; MAX_TEMPLATE_BYTES / 2]);
    }
    let file = [b"REDIS0017", &records[..]].concat();
    let error = Reader::from_bytes(file.into(), Limits::default()).next().unwrap().unwrap_err();
    assert!(matches!(error.kind, ErrorKind::HashTemplates) && error.offset > 1 << 26, "{error}");
}

#[test]
fn a_file_is_refused_only_while_its_server_receives_slots() {
    let during = |operation: &str| {
        let mut records = b"\xfa\x10cluster-asm-task".to_vec();
        put_string(&mut records, format!("id:from:to:{operation}:wait:0-99").as_bytes());
        read(&file(&records)).map_err(|error| error.kind)
    };
    assert!(matches!(during("import"), Err(ErrorKind::SlotMigration)));
    assert_eq!(during("migrate").unwrap(), []);
}
