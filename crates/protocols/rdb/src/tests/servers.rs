//! Reads what real servers wrote, and the records that the fixtures lack.

use super::*;
use crate::{Fragment, payload};

const REDIS_6: &[u8] = include_bytes!("../../fixtures/redis-6.2.rdb");
const REDIS_7: &[u8] = include_bytes!("../../fixtures/redis-7.0.rdb");
const REDIS_8: &[u8] = include_bytes!("../../fixtures/redis-8.8.rdb");
const CLUSTER: &[u8] = include_bytes!("../../fixtures/redis-8.8-cluster.rdb");
const VALKEY: &[u8] = include_bytes!("../../fixtures/valkey-9.1.rdb");
const REDIS_8_12: &[u8] = include_bytes!("../../fixtures/redis-8.12.rdb");
const VALKEY_9_2: &[u8] = include_bytes!("../../fixtures/valkey-9.2.rdb");
pub(super) const WITH_CHECKSUM: [&[u8]; 6] =
    [REDIS_6, REDIS_7, REDIS_8, REDIS_8_12, VALKEY, VALKEY_9_2];

/// The items of `fixtures/make.sh` that every server writes.
fn expected_items(has_field_ttls: bool, last_database: u32) -> Vec<Item> {
    let x = |length| "x".repeat(length);
    let table = || hash((1..=21).map(|n| (format!("f{n}"), n.to_string())));
    let integers = [0, 13, -1, 128, -4096, -32_768, -(1 << 23), -(1 << 31), i64::MIN];
    let values = [12, 127, -128, 4095, 4096, 32_768, 1 << 23, 1 << 31, i64::MAX];
    let integers = integers.iter().zip(values).map(|(n, value)| (n.to_string(), value.to_string()));
    let lengths = ["a", "b", "c", "d", "e", "f"].map(String::from);
    let lengths = lengths.into_iter().zip([63, 64, 4096, 16_378, 16_384, 0].map(x));
    let expiry_ms = Some(4_102_444_800_000);
    let mut items = vec![
        stored("plain", string("value")),
        stored(b"\x00\xff", string("")),
        stored("int8", string("-128")),
        stored("int16", string("32767")),
        stored("int32", string("-2147483648")),
        stored("compressed", string("abc".repeat(11) + &x(1000))),
        Item::Entry(Entry { expiry_ms, ..entry("expiring", string("value")) }),
        Item::Entry(Entry { database: last_database, ..entry("last", string("value")) }),
        stored("integers", hash(integers)),
        stored("lengths", hash(lengths)),
        stored("table", table()),
        stored("persisted", hash([("a", "1")])),
    ];
    for (key, value) in [("ttl-packed", hash([("a", "1"), ("b", "2")])), ("ttl-table", table())] {
        let expiry_of = |name: &Bytes| expiry_ms.filter(|_| name == "b" || name == "f7");
        items.push(stored(key, if has_field_ttls { expiring(value, expiry_of) } else { value }));
    }
    items.extend([
        stored("list", Value::List(strings(["a", "1", &x(100)]))),
        stored("set-integers", Value::Set(strings(["1", "2"]))),
        stored("set-small", Value::Set(strings(["a", "b"]))),
        stored("set-table", Value::Set(strings(["b", &x(100)]))),
        stored("zset-small", sorted_set([("a", 1.0)])),
        stored("zset-table", sorted_set([("a", 1.5), ("b", f64::INFINITY), ("c", -f64::INFINITY)])),
    ]);
    items
}

/// The items of `fixtures/make.sh` that only Redis 8.12 writes.
fn recent_items() -> Vec<Item> {
    let zeros = |n_bytes| vec![0; n_bytes];
    vec![
        stored("bitmap-list", string([&[0x40][..], &zeros(37_499), &[1]].concat())),
        stored("bitmap-dense", string([0x55; 1_032])),
        stored("bitmap-runs", string([&[0x1f][..], &vec![0xff; 37_500], &[0x80]].concat())),
        stored("bitmap-empty", string(zeros(13))),
        stored("template-packed", hash([("a", "1"), ("b", "x")])),
        stored("template-table", hash([("a", "1"), ("b", &"x".repeat(100))])),
        stored("members-persisted", Value::Set(strings(["a", "b"]))),
        skipped("members-packed", SkipReason::MemberTtl),
        skipped("members-table", SkipReason::MemberTtl),
        skipped("blessed", SkipReason::NoEviction),
    ]
}

/// Sorts keys and elements, whose order depends on the server, and leaves out the stream.
fn sorted(mut items: Vec<Item>) -> Vec<Item> {
    items.retain(|item| !matches!(item, Item::Entry(entry) if entry.key == "stream"));
    for item in &mut items {
        let Item::Entry(entry) = item else { continue };
        match &mut entry.value {
            Value::Hash(fields) => fields.sort(),
            Value::ExpiringHash(fields) => fields.sort(),
            Value::Set(members) => members.sort(),
            Value::SortedSet(members) => members.sort_by(|one, other| one.0.cmp(&other.0)),
            _ => {}
        }
    }
    items.sort_by_key(|item| match item {
        Item::Entry(Entry { key, .. }) | Item::Skipped(Skipped { key, .. }) => key.clone(),
        Item::Script(source) | Item::Library(source) => source.clone(),
        Item::Part(part) => panic!("{part:?}"),
    });
    items
}

#[test]
fn reads_every_type_and_encoding() {
    let function = || {
        Item::Library(bytes(
            "#!lua name=library\nredis.register_function('f', function() return 1 end)",
        ))
    };
    let newest = || {
        let array = skipped("array", SkipReason::OtherType("array"));
        let idempotent = skipped("idempotent", SkipReason::IdempotentIds);
        vec![function(), array, idempotent, skipped("vectors", SkipReason::OtherType("module"))]
    };
    let paths = skipped("paths", SkipReason::OtherType("pathhash"));
    for (name, file, mut expected, more) in [
        ("6.2", REDIS_6, expected_items(false, 15), vec![Item::Script(bytes("return 1"))]),
        ("7.0", REDIS_7, expected_items(false, 15), vec![function()]),
        ("8.8", REDIS_8, expected_items(true, 15), newest()),
        ("cluster", CLUSTER, expected_items(true, 0), newest()),
        ("8.12", REDIS_8_12, expected_items(true, 15), [newest(), recent_items()].concat()),
        ("Valkey 9.2", VALKEY_9_2, expected_items(true, 15), vec![paths]),
        ("Valkey", VALKEY, expected_items(true, 15), vec![function()]),
    ] {
        expected.extend(more);
        assert_eq!(sorted(read(file).expect(name)), sorted(expected), "{name}");
    }
    assert!(CLUSTER.ends_with(&[0; 8]), "this file has no checksum");
}

#[test]
fn reads_every_revision_of_streams() {
    let describe = |file| {
        let items = read(file).unwrap().into_iter().find_map(|item| match item {
            Item::Entry(Entry { value: Value::Stream(items), .. }) => Some(items),
            _ => None,
        });
        let words = items.unwrap().into_iter().map(|item| match item {
            StreamItem::Entry { id, fields } => format!("{id}{fields:?}"),
            StreamItem::Metadata { entries_added, .. } => format!("added={entries_added}"),
            StreamItem::Group { last_id, entries_read, .. } => {
                format!("group={last_id},{entries_read:?}")
            }
            StreamItem::Pending { id, .. } => format!("pending={id}"),
            StreamItem::Consumer { name, .. } => format!("{name:?}"),
            StreamItem::Owner { id, .. } => format!("owns={id}"),
        });
        words.collect::<Vec<_>>().join(" ")
    };
    let (both, released) = ("owns=1-1 owns=2-1", r#"owns=2-1 b"" owns=1-1"#);
    for (file, read, owned) in [
        (REDIS_6, None, both),
        (REDIS_7, Some(2), both),
        (VALKEY, Some(2), both),
        (REDIS_8, Some(2), released),
        (REDIS_8_12, Some(2), released),
    ] {
        let entries = r#"1-1[(b"a", b"1")] 2-1[(b"a", b"2")]"#;
        let group = format!(r#"group=2-1,{read:?} pending=1-1 pending=2-1 b"consumer" {owned}"#);
        assert_eq!(describe(file), format!("{entries} added=2 {group}"));
    }
}

#[test]
fn reads_records_that_the_fixtures_lack() {
    let one_field = || vec![stored("k", hash([("f", "v")]))];
    let expiring = |expiry_ms| vec![Item::Entry(Entry { expiry_ms, ..entry("k", string("v")) })];
    let list = |elements: [&str; 2]| vec![stored("k", Value::List(strings(elements)))];
    let cases: [(&[u8], _); 16] = [
        (b"\xfd\x02\0\0\0\0\x01k\x01v", expiring(Some(2000))),
        (b"\xfc\xff\xff\xff\xff\xff\xff\xff\xff\0\x01k\x01v", expiring(None)),
        (b"\xfc\xfe\xff\xff\xff\xff\xff\xff\xff\0\x01k\x01v", expiring(Some(0))),
        (b"\0\x01k\x81\0\0\0\0\0\0\0\x01v", expiring(None)),
        (b"\x01\x01k\x02\x01a\xc0\x01", list(["a", "1"])),
        (b"\x0a\x01k\x10\x10\0\0\0\x0d\0\0\0\x02\0\0\x01a\x03\xf2\xff", list(["a", "1"])),
        // A quicklist with a plain node and a listpack.
        (b"\x12\x01k\x02\x01\x01a\x02\x09\x09\0\0\0\x01\0\x01\x01\xff", list(["a", "1"])),
        // A zipmap with two unused bytes.
        (b"\x09\x01k\x09\x01\x01f\x01\x02v..\xff", one_field()),
        (
            b"\x0b\x01k\x0c\x04\0\0\0\x01\0\0\0\0\0\xff\xff",
            vec![stored("k", Value::Set(strings(["-65536"])))],
        ),
        (
            b"\x03\x01k\x02\x01a\x031.5\x01b\xfe",
            vec![stored("k", sorted_set([("a", 1.5), ("b", f64::INFINITY)]))],
        ),
        (b"\x04\x01k\0", vec![]),
        (b"\x18\x01k\0\0\0\0\0\0\0\0\x01\0\x01f\x01v", one_field()),
        // A listpack whose header lacks the count.
        (b"\x10\x01k\x0d\x0d\0\0\0\xff\xff\x81f\x02\x81v\x02\xff", one_field()),
        (
            b"\xf7\x81\xbd\xe7\x2d\xa2\xbb\x1e\xb4\0\x02\x02\
            \x01\x07\x031234\x0412345678\x05\x01s\0",
            vec![skipped("vectorset", SkipReason::ModuleData)],
        ),
        (
            b"\xf3\x01meta\x02\x05\0\0\x01m\x01v\0\x01k\x01v",
            [vec![skipped("m", SkipReason::KeyMetadata)], expiring(None)].concat(),
        ),
        (b"\xfa\x08aof-base\xc0\0", vec![]),
    ];
    for (records, expected) in cases {
        assert_eq!(read(&file(records)).unwrap(), expected, "{}", records.escape_ascii());
    }
    let valkey = b"VALKEY080\x16\x01k\x01\x01f\x01v\xff\xff\xff\xff\xff\xff\xff\xff\xff";
    assert_eq!(read(&with_checksum(&[valkey])).unwrap(), one_field());
    assert_eq!(read(b"REDIS0004\0\x01k\x01v\xff").unwrap(), expiring(None));
    assert_eq!(read(&[REDIS_7, &[b'a'; 40]].concat()).unwrap(), read(REDIS_7).unwrap());
}

#[test]
fn only_module_sections_that_hold_something_are_reported() {
    let dictionaries = &b"\xf7\x81\xb1\xc7m\xca\x97\xb4\xd0\x01\x02\x01"[..];
    let indexes = &b"\xf7\x81~\xdf\xe2\x9d\xd7\xb1\xd0\x17\x02\x01"[..];
    for (start, fields, expected) in [
        (dictionaries, &b""[..], None),
        (indexes, b"\x02\0", None),
        (indexes, b"\x02\x01\x02\0", Some(skipped("ft_index0", SkipReason::SearchIndexes))),
        (dictionaries, b"\x02\0\x05\x01s", Some(skipped("scdtype00", SkipReason::ModuleData))),
    ] {
        let records = [start, fields, b"\0"].concat();
        assert_eq!(read(&file(&records)).unwrap(), Vec::from_iter(expected));
    }
}

/// Backups hold these bytes, and Redis 6.2 to 8.8 and Valkey 9.1 load them.
#[test]
fn the_written_format_is_stable() {
    let mut fragment = Fragment::new();
    fragment.put_script(b"return 1");
    fragment.put_string(3, b"s", Some(u64::MAX), b"v");
    fragment.put_hash(3, b"h", None, 1, [(&b"f"[..], &b"v"[..])]);
    fragment.put_string(0, b"", None, b"");
    let expected = with_checksum(&[
        b"REDIS0009\xfa\x03lua\x08return 1",
        b"\xfe\x03\xfc\xff\xff\xff\xff\xff\xff\xff\x7f\0\x01s\x01v\x04\x01h\x01\x01f\x01v",
        b"\xfe\0\0\0\0\xff",
    ]);
    assert_eq!(write(&[fragment.into_bytes()]).unwrap(), expected);
}

#[test]
fn payloads_use_the_shortest_lengths() {
    for (length, prefix) in [
        (63, &b"\0\x3f"[..]),
        (64, b"\0\x40\x40"),
        (16_383, b"\0\x7f\xff"),
        (16_384, b"\0\x80\0\0\x40\0"),
    ] {
        let value = vec![7; length];
        assert_eq!(
            payload::encode(&string(&value)).unwrap(),
            with_checksum(&[prefix, &value, b"\x0a\0"])
        );
    }
}

#[test]
fn the_version_of_a_payload_decides_what_its_type_means() {
    let decode = |body: &[u8], version: u16| {
        payload::decode(&with_checksum(&[body, &version.to_le_bytes()]), &Limits::default()).ok()
    };
    let valkey = b"\x16\x01\x01f\x01v\xff\xff\xff\xff\xff\xff\xff\xff";
    let redis = b"\x18\0\0\0\0\0\0\0\0\x01\0\x01f\x01v";
    assert_eq!([decode(valkey, 80), decode(valkey, 14)], [Some(hash([("f", "v")])), None]);
    assert_eq!([decode(redis, 14), decode(redis, 80)], [Some(hash([("f", "v")])), None]);
    assert_eq!(decode(b"\0\x01v", 999), Some(string("v")));
}
