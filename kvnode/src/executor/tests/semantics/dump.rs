//! DUMP and RESTORE of collections, and RINGKV.LOAD.

use bytes::Bytes;
use rdb::payload::MAX_ELEMENTS;
use rdb::{HashField, StreamId, StreamItem, Value};
use resp::Command;

use super::{Fixture, Reply};

/// Runs RINGKV.LOAD with the arguments in `line`, and the part in small pieces.
fn load(fixture: &mut Fixture, line: &str, value: &Value) -> String {
    let (line, part) = (format!("RINGKV.LOAD {line} DATA"), rdb::part::encode(value));
    let args = Vec::from_iter(line.split(' ').map(str::as_bytes).chain(part.chunks(1_000)));
    fixture.call_command(&Command::new(&args))
}

fn dump(fixture: &mut Fixture, key: &str) -> Value {
    let Reply::Bulk(payload) = fixture.reply(&format!("DUMP {key}")) else { panic!("no dump") };
    rdb::payload::decode(&payload, &rdb::Limits::default()).unwrap()
}

fn list(numbers: std::ops::Range<usize>) -> Value {
    Value::List(numbers.map(|n| n.to_string().into()).collect())
}

#[test]
fn repeated_parts_are_stored_once_and_appear_together() {
    let mut fixture = Fixture::at(1_000);
    fixture.call("SET k old");
    let parts = [(0, ""), (0, ""), (500, ""), (0, ""), (500, "")];
    let send = |fixture: &mut Fixture, (offset, last): (usize, &str)| {
        let line = format!("k 7 {offset} REPLACE{last}");
        assert_eq!(load(fixture, &line, &list(offset..offset + 500)), "OK");
    };
    parts.into_iter().for_each(|part| send(&mut fixture, part));
    assert_eq!(fixture.call("GET k"), "\"old\"");
    send(&mut fixture, (1_000, " LAST 9000"));
    assert_eq!((dump(&mut fixture, "k"), fixture.call("PTTL k")), (list(0..1_500), "8000".into()));

    // Delayed copies do not bring the key back.
    fixture.call("DEL k");
    parts.into_iter().chain([(1_000, " LAST 9000")]).for_each(|part| send(&mut fixture, part));
    assert_eq!(fixture.call("EXISTS k"), "0");
}

#[test]
fn a_last_part_is_stored_once_even_if_the_time_limit_is_exceeded() {
    let mut fixture = Fixture::new();
    assert_eq!(load(&mut fixture, "l 7 0", &list(0..3)), "OK");
    // Reading an element of this size checks the time.
    let last = Value::List(vec![Bytes::from(vec![b'x'; 100_000])]);
    let usual = std::mem::take(&mut fixture.limits().max_transaction_time);
    load(&mut fixture, "l 7 3 REPLACE LAST 0", &last);
    fixture.limits().max_transaction_time = usual;
    assert_eq!(load(&mut fixture, "l 7 3 REPLACE LAST 0", &last), "OK");
    assert_eq!(fixture.call("LLEN l"), "4");
}

#[test]
fn some_parts_of_a_hash_may_have_ttls_which_elapse_only_at_its_key() {
    let mut fixture = Fixture::at(1_000);
    let field = |name: &'static str, expiry_ms| HashField {
        name: name.into(),
        value: "v".into(),
        expiry_ms,
    };
    let part = |name, expiry_ms| Value::ExpiringHash(vec![field(name, expiry_ms)]).simplified();
    for (line, name, expiry_ms) in [
        ("h 7 0", "a", None),
        ("h 7 1", "a", Some(1)),
        ("h 7 2", "b", Some(1)),
        ("h 7 3", "b", Some(3_000)),
        ("h 7 4", "c", Some(2_000)),
        ("h 7 5 LAST 0", "c", None),
    ] {
        assert_eq!(load(&mut fixture, line, &part(name, expiry_ms)), "OK", "{line}");
    }
    let expected = Value::ExpiringHash(vec![field("c", None), field("b", Some(3_000))]);
    assert_eq!(dump(&mut fixture, "h"), expected);
    assert_eq!(fixture.call("HLEN h"), "2");
    assert_eq!(load(&mut fixture, "h 8 0 REPLACE LAST 0", &part("a", Some(1))), "OK");
    assert_eq!(fixture.call("EXISTS h"), "0");
}

#[test]
fn a_missing_or_expired_part_is_an_error() {
    let mut fixture = Fixture::at(1_000);
    assert_eq!(load(&mut fixture, "k 7 0", &list(0..2)), "OK");
    for line in ["k 7 3 LAST 0", "k 7 1 LAST 0", "k 8 2 LAST 0"] {
        assert!(
            load(&mut fixture, line, &list(2..3)).starts_with("ERR the earlier parts"),
            "{line}"
        );
    }
    fixture.time.advance(10 * 60 * 1_000);
    assert!(load(&mut fixture, "k 7 2 LAST 0", &list(2..3)).starts_with("ERR the earlier parts"));
    assert_eq!(fixture.call("EXISTS k"), "0");
}

#[test]
fn an_existing_key_is_kept_even_if_it_appears_during_the_load() {
    let mut fixture = Fixture::at(1_000);
    assert_eq!(load(&mut fixture, "k 7 0", &list(0..1)), "OK");
    fixture.call("SET k new");
    assert_eq!(load(&mut fixture, "k 8 0", &list(0..1)), "OK");
    for line in ["k 7 1 LAST 0", "k 8 1 LAST 0", "k 9 0 LAST 0"] {
        assert!(load(&mut fixture, line, &list(1..2)).starts_with("BUSYKEY"), "{line}");
    }
    assert_eq!(fixture.call("GET k"), "\"new\"");
}

#[test]
fn a_repeated_member_keeps_its_last_score() {
    let mut fixture = Fixture::at(1_000);
    let members = |scores: &[(&'static str, f64)]| {
        Value::SortedSet(scores.iter().map(|&(name, score)| (name.into(), score)).collect())
    };
    assert_eq!(load(&mut fixture, "k 7 0", &members(&[("a", 1.0), ("b", 9.0), ("b", 2.0)])), "OK");
    assert_eq!(load(&mut fixture, "k 7 3 LAST 0", &members(&[("a", 3.0)])), "OK");
    assert_eq!(dump(&mut fixture, "k"), members(&[("b", 2.0), ("a", 3.0)]));
}

#[test]
fn each_pending_entry_needs_its_group_and_exactly_one_owner() {
    let (name, id) = (Bytes::from("g"), StreamId(1));
    let group = StreamItem::Group { name: name.clone(), last_id: id, entries_read: None };
    let pending = StreamItem::Pending { group: name.clone(), id, delivered_ms: 5, deliveries: 1 };
    let owner = StreamItem::Owner { group: name, consumer: "c".into(), id };
    let mut fixture = Fixture::at(1_000);
    let mut reply = |items: &[&StreamItem]| {
        let items = items.iter().copied().cloned().collect();
        load(&mut fixture, "k 7 0 LAST 0", &Value::Stream(items))
    };
    for items in [
        &[&pending, &owner][..],
        &[&group, &pending],
        &[&group, &owner],
        &[&group, &pending, &pending, &owner, &owner],
        &[&group, &pending, &owner, &owner],
    ] {
        assert_eq!(reply(items), "ERR Bad data format", "{items:?}");
    }
    assert_eq!(reply(&[&group, &pending, &owner]), "OK");
    assert_eq!(fixture.call("XPENDING k g - + 9 c"), "[[\"0-1\", \"c\", 995, 1]]");
}

#[test]
fn malformed_loads_are_refused() {
    let mut fixture = Fixture::at(1_000);
    for (line, value) in [
        ("k -1 0", list(0..1)),
        ("k 7 0 LAST", list(0..1)),
        ("k 7 0 NX", list(0..1)),
        ("k 7 0 LAST 0", list(0..0)),
        ("k 7 0 LAST 0", Value::String("v".into())),
    ] {
        assert!(load(&mut fixture, line, &value).starts_with("ERR "), "{line}");
    }
}

#[test]
fn a_restored_hash_is_stored_like_one_that_hset_wrote() {
    for (n_fields, value_bytes) in [(128, 1), (129, 1), (20, 500)] {
        let mut fixture = Fixture::at(1_000);
        let value = "x".repeat(value_bytes);
        let fields: String = (0..n_fields).map(|n| format!(" {n} {value}")).collect();
        fixture.call(&format!("HSET written{fields}"));
        let payload = rdb::payload::encode(&dump(&mut fixture, "written")).unwrap();
        let restore = Command::new(&[&b"RESTORE"[..], b"restored", b"5000", &payload]);
        assert_eq!(fixture.call_command(&restore), "OK");
        assert_eq!(fixture.call("PTTL restored"), "5000");
        // Only a collection is scanned in pages.
        let expected = fixture.call("HSCAN written 0 COUNT 2");
        assert_eq!(fixture.call("HSCAN restored 0 COUNT 2"), expected, "{n_fields}");
    }
}

#[test]
fn dump_refuses_what_restore_would() {
    let mut fixture = Fixture::at(1_000);
    let longest = Value::List(vec![Bytes::new(); MAX_ELEMENTS]);
    assert_eq!(load(&mut fixture, "long 7 0 LAST 0", &longest), "OK");
    assert!(dump(&mut fixture, "long") == longest);
    fixture.call("RPUSH long one-more");
    fixture.call("RPUSH wide a b");
    assert!(fixture.call("DUMP long").starts_with("ERR DUMP is limited to collections of 131072"));
    fixture.limits().max_value_bytes = 18;
    assert_eq!(dump(&mut fixture, "wide").n_bytes(), 18);
    fixture.limits().max_value_bytes = 17;
    assert!(fixture.call("DUMP wide").contains("and 17 bytes"));
}
