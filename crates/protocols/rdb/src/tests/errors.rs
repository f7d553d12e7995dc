//! Input that cannot be read gives an error with an offset and a remedy.

use std::io::Read as _;

use super::*;
use crate::{ErrorKind, payload};

#[track_caller]
fn assert_error(file: &[u8], expected: &str) {
    let error = read(file).expect_err(expected).to_string();
    assert!(error.contains(expected), "{}: {error}", file.escape_ascii());
}

#[test]
fn other_files_are_recognized() {
    for (file, expected) in [
        (&b""[..], "at byte 0: the RDB data is truncated; copy the file again"),
        (b"\x1f\x8b\x08", "`gzip -d`"),
        (b"\x28\xb5\x2f\xfd\x04", "`zstd -d`"),
        (b"BZh91AY&SY", "`bzip2 -d`"),
        (b"\xfd7zXZ\0", "`xz -d`"),
        (b"\x04\x22\x4d\x18", "`lz4 -d`"),
        (b"PK\x03\x04", "`unzip`"),
        (format!("{:\0<257}ustar  ", "dump.rdb").as_bytes(), "`tar -xf`"),
        (b"*2\r\n$6\r\nSELECT\r\n", "(AOF)"),
        (b"#TS:1700000000\r\n", "(AOF)"),
        (b"file appendonly.aof.1.base.rdb seq 1 type b\n", "(AOF)"),
        (b"REDIS0010\xfa\x08aof-base\xc0\x01", "(AOF)"),
        (b"REDIS0009\xfa\x0caof-preamble\xc0\x01", "(AOF)"),
        (b"key,value\r\n", "not an RDB file"),
        (b"REDIS 7.0", "not an RDB file"),
        (b"REDIS0000", "not an RDB file"),
        (b"VALKEY079", "not an RDB file"),
        (b"VCS\x01\x01\0\x01\x04\x22", "`tail -c +8 FILE | lz4 -d"),
        (b"VCS\x01\x02\0\x01\x28\xb5", "`tail -c +8 FILE | zstd -d"),
        (b"VALKEY081\xf2*1", "commands that change its keys"),
        (b"VALKEY081\xf1", "unknown RDB type 241"),
        (b"VALKEY081\x1e", "unknown RDB type 30"),
        (b"VALKEY080\x18", "at byte 10: unknown RDB type 24"),
        (b"VALKEY080\xf3", "slot migration"),
    ] {
        assert_error(file, expected);
    }
}

#[test]
fn a_newer_version_is_no_error() {
    for (header, newer) in [
        (b"REDIS0017", None),
        (b"REDIS0018", Some(18)),
        (b"VALKEY081", None),
        (b"VALKEY082", Some(82)),
    ] {
        let file = with_checksum(&[header, b"\0\x01k\x01v\xff"]);
        let mut reader = Reader::from_bytes(file, Limits::default());
        let items: Vec<_> = reader.by_ref().map(Result::unwrap).collect();
        assert_eq!((items, reader.newer_version()), (vec![stored("k", string("v"))], newer));
    }
}

#[test]
fn corrupt_records_are_errors() {
    for (records, expected) in [
        (&b"\x40\x01k"[..], "unknown RDB type 64"),
        (b"\0\x82", "at byte 11: the RDB data is corrupt (invalid length)"),
        (b"\xfe\x81\0\0\0\x01\0\0\0\0", "invalid database number"),
        (b"\x04\x01k\x02\x011\x01v\xc0\x01\x01w", "duplicate element"),
        (b"\x02\x01k\x02\x011\xc0\x01", "duplicate element"),
        (b"\x03\x01k\x01\x01a\xfd", "invalid score"),
        (b"\x05\x01k\x01\x01a\0\0\0\0\0\0\xf8\x7f", "invalid score"),
        (b"\x12\x01k\x01\x03", "invalid quicklist node"),
        // Intsets: a width of 3, and a wrong count.
        (b"\x0b\x01k\x0b\x03\0\0\0\x01\0\0\0abc", "invalid ziplist or listpack"),
        (b"\x0b\x01k\x0a\x02\0\0\0\x02\0\0\0ab", "invalid ziplist or listpack"),
        // Streams: a short master ID, a wrong length, and pending entries that owners do not match.
        (b"\x0f\x01k\x01\x01a", "invalid stream node"),
        (b"\x0f\x01k\0\x01\x01\x01\0", "does not match its entries"),
        (b"\x0f\x01k\0\0\0\0\x01\x01g\0\0\x01sixteen byte id.8 bytes.\x01\0", "has no consumer"),
        (b"\x0f\x01k\0\0\0\0\x01\x01g\0\0\0\x01\x01c8 bytes.\x01", "is not pending"),
        (b"\x07\x01k\x01\x06", "invalid module data"),
        (b"\x1c\x01k\x01\0\0\x04", "invalid array element"),
        // LZF: too much or too little output for its input, a reference to before the start, and
        // output that is longer or shorter than declared.
        (b"\0\x01k\xc3\x01\x40\x59", "impossible length"),
        (b"\0\x01k\xc3\x03\x01", "impossible length"),
        (b"\0\x01k\xc3\x04\x04\0a\x20\x01", "invalid compressed string"),
        (b"\0\x01k\xc3\x04\x03\0a\x20\0", "invalid compressed string"),
        (b"\0\x01k\xc3\x04\x05\0a\x20\0", "invalid compressed string"),
        // Listpacks: a wrong size, two wrong counts, no terminator, and a field without a value.
        (b"\x10\x01k\x0b\x0c\0\0\0\x02\0\x01\x01\x02\x01\xff", "invalid ziplist or listpack"),
        (b"\x10\x01k\x0b\x0b\0\0\0\x04\0\x01\x01\x02\x01\xff", "invalid ziplist or listpack"),
        (b"\x10\x01k\x0b\x0b\0\0\0\0\0\x01\x01\x02\x01\xff", "invalid ziplist or listpack"),
        (b"\x10\x01k\x0b\x0b\0\0\0\x02\0\x01\x01\x02\x01\0", "invalid ziplist or listpack"),
        (b"\x10\x01k\x09\x09\0\0\0\x01\0\x01\x01\xff", "invalid ziplist or listpack"),
    ] {
        assert_error(&file(records), expected);
    }
    assert_error(b"REDIS0009\xff12345678", "at byte 18: the RDB data is corrupt (checksum");
    assert_error(&[file(b""), file(b"")].concat(), "at byte 18: the RDB data is corrupt (data");
}

#[test]
fn a_fragment_must_end_after_a_whole_key() {
    for fragment in [&b"\0\x01k"[..], b"\xfc\0\0\0\0\0\0\0\0", b"\xff"] {
        let mut reader = Reader::from_fragment(bytes(fragment), Limits::default());
        assert!(reader.next().unwrap().is_err(), "{}", fragment.escape_ascii());
        assert!(reader.next().is_none());
    }
}

#[test]
fn a_failing_source_is_not_mistaken_for_the_end() {
    struct Broken;
    impl io::Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk is gone"))
        }
    }
    let error = Reader::new(b"REDIS0009".chain(Broken), Limits::default()).next().unwrap();
    assert!(error.unwrap_err().to_string().ends_with("reading failed: the disk is gone"));
}

#[test]
fn bad_payloads_are_errors() {
    let kind = |payload: Bytes| payload::decode(&payload, &Limits::default()).unwrap_err().kind;
    let of = |body: &[u8]| kind(with_checksum(&[body, b"\x0e\0"]));
    assert!(matches!(kind(Bytes::new()), ErrorKind::Checksum));
    assert!(matches!(kind(bytes([0; 9])), ErrorKind::Checksum));
    assert!(matches!(kind(bytes(b"\0\x01v\x0a\0\0\0\0\0\0\0\0\0")), ErrorKind::Checksum));
    assert!(matches!(of(b"\0\x02v"), ErrorKind::Truncated));
    assert!(matches!(of(b"\0\x01vv"), ErrorKind::Corrupt(_)));
    assert!(matches!(of(b"\x04\0"), ErrorKind::Corrupt(_)));
    assert!(matches!(of(b"\x40"), ErrorKind::UnknownType(64)));
    assert!(matches!(of(b"\xf3"), ErrorKind::Unsupported(SkipReason::KeyMetadata)));
    let module = of(b"\x07\x01\0");
    assert!(matches!(module, ErrorKind::Unsupported(SkipReason::OtherType("module"))));
}
