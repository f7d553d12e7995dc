//! Documents in the binary encoding of Redis 8.8. The vectors come from RedisJSON's encoder, as
//! fixtures/README.md describes. Their RDB framing and all other inputs are handmade.

use super::documents::{TYPE_ID, file_with};
use super::*;
use crate::cbor::to_json;
use crate::output::put_string;
use crate::payload;

const INVALID: SkipReason = SkipReason::InvalidDocument { max_depth: 128 };

fn from_hex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn vectors<'a>() -> impl Iterator<Item = (Vec<u8>, &'a str)> {
    let lines = include_str!("../../fixtures/documents.txt").lines();
    lines.map(|line| line.split_once(' ').unwrap()).map(|(hex, text)| (from_hex(hex), text))
}

fn items(encoded: &[u8]) -> Vec<u8> {
    let mut items = vec![5];
    put_string(&mut items, encoded);
    items
}

/// Reads a file with the document, and checks that the key after it is intact.
fn read_document(encoded: &[u8], string_bytes: usize) -> Item {
    let limits = Limits { string_bytes, ..Limits::default() };
    let found = read_with(&file_with(4, &items(encoded)), limits).unwrap();
    assert_eq!(found[1..], [stored("s", string("v"))]);
    found[0].clone()
}

#[test]
fn documents_have_the_text_that_redis_gives_them() {
    for (encoded, text) in vectors() {
        let document = Value::Json(bytes(text));
        let dump = with_checksum(&[b"\x07", TYPE_ID, b"\x04", &items(&encoded), b"\0\x0e\0"]);
        assert_eq!(payload::decode(&dump, &Limits::default()).unwrap(), document);
        assert_eq!(read_document(&encoded, 1000), stored("k", document));
    }
}

#[test]
fn the_limit_applies_to_the_text() {
    // The largest encoding for the size of its text: 64-bit zeros.
    let zeros = [&b"\xd8\x4f\x59\x03\x20"[..], &[0; 800]].concat();
    let zeros_text = format!("[{}0]", "0,".repeat(99));
    for (encoded, text) in vectors().chain([(zeros, zeros_text.as_str())]) {
        assert_eq!(read_document(&encoded, text.len()), stored("k", Value::Json(bytes(text))));
        for limit in [1, text.len() - 1] {
            let too_large = skipped("k", SkipReason::DocumentTooLarge { limit });
            assert_eq!(read_document(&encoded, limit), too_large);
        }
    }
}

#[test]
fn the_limit_on_nesting_is_exact() {
    for level in ["81", "a160"] {
        for innermost in ["80", "a0", "d8404101"] {
            let convert = |depth| to_json(&from_hex(&(level.repeat(depth) + innermost)), 1000);
            assert!(convert(127).is_ok());
            assert_eq!(convert(128), Err(INVALID));
        }
    }
}

#[test]
fn malformed_and_unknown_encodings_are_skipped() {
    let unknown = SkipReason::DocumentEncoding;
    for (what, hex, reason) in [
        ("data after the value", "0101", INVALID),
        ("a reserved header", "1c", INVALID),
        ("invalid UTF-8", "61ff", INVALID),
        ("a false count", "9bffffffffffffffff01", INVALID),
        ("a false length", "7bffffffffffffffff61", INVALID),
        ("an integer below 64 bits", "3b8000000000000000", INVALID),
        ("infinity", "f97c00", INVALID),
        ("NaN in a typed array", "d85442007e", INVALID),
        ("half of an element", "d8454101", INVALID),
        ("a big-endian array", "d841420001", unknown),
        ("a tag without bytes", "d84001", unknown),
        ("bytes without a tag", "4101", unknown),
        ("an indefinite length", "9fff", unknown),
        ("a number as a name", "a10101", unknown),
        ("undefined", "f7", unknown),
    ] {
        assert_eq!(read_document(&from_hex(hex), 1000), skipped("k", reason), "{what}");
    }
    for (encoded, _) in vectors() {
        for end in 0..encoded.len() {
            assert_eq!(to_json(&encoded[..end], 1000), Err(INVALID));
        }
    }
}

#[test]
fn a_damaged_document_is_refused_or_becomes_valid_json() {
    for (encoded, _) in vectors() {
        for (at, byte) in (0..encoded.len()).flat_map(|at| (0..=255).map(move |it| (at, it))) {
            let mut damaged = encoded.clone();
            damaged[at] = byte;
            if let Ok(text) = to_json(&damaged, 1000) {
                serde_json::from_slice::<serde::de::IgnoredAny>(&text).unwrap();
            }
        }
    }
}
