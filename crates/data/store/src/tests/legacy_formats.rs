//! Tests that stores in older formats open with all their data.
//!
//! Commit dfd6aa0 wrote the format 2 fixture. Its SSTs hold keys 0 to 29 with short values
//! (multiples of 5 have a TTL), and 30 to 32 with long values (31 has a TTL). Its WAL overwrites 0
//! to 4, removes 5 to 9 and 32, makes 10 a tombstone, and adds 33. For format 3, commit 5465ed6
//! changed the TTLs of 30 and 31. For format 4, commit de6c6e4 added the hash 40.

use std::fs;

use testkit::copy_directory;

use super::*;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/tests/fixtures");
const LONG_BYTES: usize = 2_000;

fn key(n: u64) -> RecordKey {
    RecordKey::new(format!("key:{n}").as_bytes())
}

fn value(n: u64, n_bytes: usize, version: u64, expires: bool) -> Record {
    let value = Some(Bytes::from(format!("{n:0n_bytes$}")));
    Record {
        version,
        expiry_ms: expires.then_some(4_000_000_000_000 + n),
        kind: Kind::String,
        value,
    }
}

fn expected() -> Model {
    let new = (0..5).map(|n| (key(n), value(n, 30, 200 + n, false)));
    let old = (11..30).map(|n| (key(n), value(n, 20, 100 + n, n % 5 == 0)));
    let long = [(30, 130), (31, 131), (33, 233)]
        .map(|(n, version)| (key(n), value(n, LONG_BYTES, version, n == 31)));
    let tombstone = (key(10), super::tombstone(210));
    new.chain(old).chain(long).chain([tombstone]).collect()
}

#[test]
fn older_formats_open_intact_and_are_upgraded() {
    check("format_2", expected());
    let mut expected = expected();
    for n in [30, 31] {
        let record = expected.get_mut(&key(n)).unwrap();
        (record.version, record.expiry_ms) = (300, Some(5_000_000_000_000));
    }
    check("format_3", expected.clone());
    let value = Some(Bytes::from_static(b"\0\0\0\x05field\0\0\0\x05value"));
    let hash = Record { version: 302, expiry_ms: None, kind: Kind::Hash, value };
    expected.insert(key(40), hash);
    check("format_4", expected);
}

fn check(fixture: &str, mut expected: Model) {
    let dir = tempfile::tempdir().unwrap();
    copy_directory(&Path::new(FIXTURES).join(fixture), dir.path()).unwrap();
    // Git does not track empty directories.
    let empty = dir.path().join("engine/4");
    if empty.exists() {
        fs::create_dir_all(empty.join("tables")).unwrap();
    }
    for start in 0..2_u64 {
        let store = Store::open(dir.path(), StoreConfig::small(Durability::Always)).unwrap();
        assert_eq!(all(&store), expected);
        assert_eq!(
            store.get_meta(MetaKey::Stamp).unwrap().as_deref(),
            Some(&8_u64.to_be_bytes()[..])
        );
        assert_eq!(fs::read_to_string(dir.path().join("FORMAT")).unwrap(), "ringkv store 6\n");
        let n_due = due(&store, u64::MAX - 1, usize::MAX).keys.len();
        assert_eq!(n_due, expected.values().filter(|record| record.expiry_ms.is_some()).count());
        // The TTL of long values written in the older format can be changed.
        for n in [30, 31] {
            let record = expected.get_mut(&key(n)).unwrap();
            let (previous_expiry_ms, expiry_ms) =
                (record.expiry_ms, Some(5_000_000_000_001 + start));
            (record.version, record.expiry_ms) = (301 + start, expiry_ms);
            store.commit(&[Op::PutHeader(key(n), record.encode(), previous_expiry_ms)]).unwrap();
        }
    }
}

#[test]
fn an_older_store_with_a_missing_tree_is_rejected() {
    for cf in ColumnFamily::FORMAT_2 {
        let dir = tempfile::tempdir().unwrap();
        copy_directory(&Path::new(FIXTURES).join("format_2"), dir.path()).unwrap();
        fs::remove_file(dir.path().join("engine").join(cf.dir()).join("current")).unwrap();
        let opened = Store::open(dir.path(), StoreConfig::small(Durability::Always));
        assert!(matches!(opened, Err(OpenError::Corrupt { .. })));
    }
}
