//! JSON documents in files, payloads and parts.

use super::*;
use crate::{ErrorKind, Fragment, part, payload};

/// The ID of the type `ReJSON-RL` as a length, without the last byte of its version.
pub(super) const TYPE_ID: &[u8] = b"\x81\x45\xe2\x52\x38\xdf\x91\x2c";

/// The key `k` with a value of the JSON module, and then the string `s`.
pub(super) fn file_with(version: u8, items: &[u8]) -> Bytes {
    file(&[&b"\x07\x01k"[..], TYPE_ID, &[version], items, b"\0\0\x01s\x01v"].concat())
}

fn document() -> Value {
    Value::Json(bytes("[1]"))
}

#[test]
fn known_versions_are_read_and_others_are_skipped() {
    let other = || skipped("k", SkipReason::DocumentEncoding);
    for (version, items, expected) in [
        (3, &b"\x05\x03[1]"[..], stored("k", document())),
        (3, &b"\x05\xc0\x07"[..], stored("k", Value::Json(bytes("7")))),
        (2, &b"\x05\x03[1]\x02\x01\x05\x01k\x05\x01i"[..], stored("k", document())),
        (0, &b"\x02\x01"[..], other()),
        (4, &b"\x05\x02\x81\x01"[..], stored("k", document())),
        // The encoding of -18 is the digit 1, which Redis saves as an integer.
        (4, &b"\x05\xc0\x01"[..], stored("k", Value::Json(bytes("-18")))),
        (5, &b"\x05\x03[1]"[..], other()),
    ] {
        assert_eq!(read(&file_with(version, items)).unwrap(), [expected, stored("s", string("v"))]);
    }
    let error = read(&file_with(3, b"\x02\x01")).unwrap_err();
    assert!(matches!(error.kind, ErrorKind::Corrupt(_)), "{error}");
}

#[test]
fn the_limit_on_a_document_is_exact() {
    let file = file_with(3, b"\x05\x03[1]");
    let too_large = skipped("k", SkipReason::DocumentTooLarge { limit: 2 });
    for (string_bytes, expected) in [(3, stored("k", document())), (2, too_large)] {
        let limits = Limits { string_bytes, ..Limits::default() };
        assert_eq!(read_with(&file, limits).unwrap(), [expected, stored("s", string("v"))]);
        let decoded = part::decode(&part::encode(&document()), &limits);
        assert_eq!(decoded.ok(), (string_bytes == 3).then(document));
    }
}

#[test]
fn a_document_is_written_in_version_3() {
    let encoded = payload::encode(&document()).unwrap();
    assert_eq!(encoded, with_checksum(&[b"\x07", TYPE_ID, b"\x03\x05\x03[1]\0\x0a\0"]));
    assert_eq!(payload::decode(&encoded, &Limits::default()).unwrap(), document());
    let mut fragment = Fragment::new();
    fragment.put_entry(&entry("k", document())).unwrap();
    let written = write(&[fragment.into_bytes()]).unwrap();
    assert_eq!(read(&written).unwrap(), [stored("k", document())]);
}
