//! DUMP and RESTORE of collections, and RINGKV.LOAD.

use bytes::Bytes;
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

/// A shard that accepts payloads of several parts.
fn large_fixture() -> Fixture {
    let mut fixture = Fixture::at(1_000);
    let limits = fixture.limits();
    limits.max_value_bytes = 16 << 20;
    limits.max_reply_bytes = 16 << 20;
    limits.max_pending_bytes = 16 << 20;
    fixture
}

fn restore(fixture: &mut Fixture, value: &Value) -> String {
    let payload = rdb::payload::encode(value).unwrap();
    fixture.call_command(&Command::new(&[&b"RESTORE"[..], b"k", b"0", &payload, b"REPLACE"]))
}

#[test]
fn dump_and_restore_have_the_same_limit_in_bytes() {
    let mut fixture = large_fixture();
    let value = list(0..140_000);
    fixture.limits().max_value_bytes = value.n_bytes();
    assert_eq!(restore(&mut fixture, &value), "OK");
    assert!(dump(&mut fixture, "k") == value);
    fixture.limits().max_value_bytes -= 1;
    for reply in [fixture.call("DUMP k"), restore(&mut fixture, &value)] {
        assert!(reply.contains("raise --max-value-bytes"), "{reply}");
    }
}

/// Names in ascending order that fill several parts.
fn long_names() -> impl Iterator<Item = Bytes> {
    (0..2_500).map(|n| format!("{n:01000}").into())
}

fn sorted(mut value: Value) -> Value {
    match &mut value {
        Value::Set(members) => members.sort(),
        Value::Hash(fields) => fields.sort(),
        Value::ExpiringHash(fields) => fields.sort(),
        _ => {}
    }
    value
}

fn long_stream() -> Value {
    let group = || Bytes::from("g");
    let ids = || (1..=2_500).map(StreamId);
    let last_id = StreamId(2_500);
    let entry = |(id, name)| StreamItem::Entry { id, fields: vec![("f".into(), name)] };
    let mut items = Vec::from_iter(ids().zip(long_names()).map(entry));
    items.push(StreamItem::Metadata { last_id, max_deleted_id: StreamId(0), entries_added: 9_000 });
    items.push(StreamItem::Group { name: group(), last_id, entries_read: None });
    let pending = |id| StreamItem::Pending { group: group(), id, delivered_ms: 5, deliveries: 2 };
    items.extend(ids().map(pending));
    let name = Bytes::from("c".repeat(500));
    items.push(StreamItem::Consumer { group: group(), name: name.clone(), seen_ms: 5 });
    items.extend(ids().map(|id| StreamItem::Owner { group: group(), consumer: name.clone(), id }));
    Value::Stream(items)
}

#[test]
fn every_type_is_restored_and_dumped_in_parts_through_a_small_buffer() {
    const BUFFER_BYTES: usize = 256 << 10;
    for value in [
        Value::List(long_names().collect()),
        Value::List(vec![vec![0; 1 << 20].into(); 3]),
        Value::Set(long_names().collect()),
        Value::Hash(long_names().map(|name| (name, "v".into())).collect()),
        Value::SortedSet(long_names().map(|name| (name, 1.5)).collect()),
        long_stream(),
    ] {
        let mut fixture = large_fixture();
        fixture.executor.state.data.max_buffer_bytes = BUFFER_BYTES;
        let batch = fixture.executor.released_batch();
        assert_eq!(restore(&mut fixture, &value), "OK");
        assert!(fixture.executor.released_batch() > batch, "the pages must be spilled");
        fixture.collect_listed();
        assert!(sorted(dump(&mut fixture, "k")) == value, "{}", fixture.call("TYPE k"));
    }
}

#[test]
fn a_dump_in_parts_leaves_out_expired_fields() {
    let mut fixture = large_fixture();
    let mut fields = Vec::from_iter(long_names().map(|name| HashField::from((name, "v".into()))));
    fields[2_498].expiry_ms = Some(3_000);
    fields[2_499].expiry_ms = Some(2_000);
    assert_eq!(restore(&mut fixture, &Value::ExpiringHash(fields.clone())), "OK");
    for n_live in [2_500, 2_499, 2_498] {
        let expected = Value::ExpiringHash(fields[..n_live].to_vec()).simplified();
        assert!(sorted(dump(&mut fixture, "k")) == expected, "{n_live}");
        fixture.time.advance(1_000);
    }
}

#[test]
fn a_member_that_is_repeated_in_a_later_part_changes_nothing() {
    let repeated = Value::Set(long_names().chain(long_names().take(1)).collect());
    for buffer_bytes in [256 << 10, 16 << 20] {
        let mut fixture = large_fixture();
        fixture.executor.state.data.max_buffer_bytes = buffer_bytes;
        fixture.call("SET k old");
        assert_eq!(restore(&mut fixture, &repeated), "ERR Bad data format");
        assert_eq!(fixture.call("GET k"), "\"old\"");
        fixture.collect_listed();
        assert_eq!(fixture.n_pages(), 0);
    }
}

fn document(text: &str) -> Value {
    Value::Json(text.to_owned().into())
}

#[test]
fn a_document_is_normalized_and_is_no_string_to_other_commands() {
    let mut fixture = large_fixture();
    assert_eq!(restore(&mut fixture, &document(r#"{ "b": [1, 2], "a": null }"#)), "OK");
    assert_eq!(fixture.call("COPY k {k}copy"), "1");
    assert_eq!(fixture.call("RENAME {k}copy {k}renamed"), "OK");
    assert_eq!(dump(&mut fixture, "{k}renamed"), document(r#"{"b":[1,2],"a":null}"#));
    assert_eq!(fixture.call("TYPE k"), "ReJSON-RL");
    assert_eq!(fixture.call("OBJECT ENCODING k"), "\"raw\"");
    assert_eq!(fixture.call("MGET k"), "[(nil)]");
    for command in ["GET k", "APPEND k x", "STRLEN k", "SETBIT k 0 1", "HLEN k", "SORT k"] {
        assert!(fixture.call(command).starts_with("WRONGTYPE"), "{command}");
    }
}

#[test]
fn a_document_is_loaded_in_one_part() {
    let mut fixture = large_fixture();
    assert_eq!(load(&mut fixture, "k 7 0 LAST 9000", &document("[ 1 ]")), "OK");
    assert!(load(&mut fixture, "k 7 0 LAST 0", &document("2")).starts_with("BUSYKEY"));
    for line in ["k 7 0 REPLACE", "k 7 1 REPLACE LAST 0"] {
        assert_eq!(load(&mut fixture, line, &document("2")), "ERR Bad data format");
    }
    assert_eq!((dump(&mut fixture, "k"), fixture.call("PTTL k")), (document("[1]"), "8000".into()));
}

#[test]
fn a_refused_document_changes_nothing() {
    let mut fixture = large_fixture();
    fixture.call("SET k old");
    for text in ["{".to_owned(), "1e-400".to_owned(), "[".repeat(200) + &"]".repeat(200)] {
        assert!(restore(&mut fixture, &document(&text)).starts_with("ERR Bad data format: "));
    }
    fixture.limits().max_value_bytes = 4;
    for text in ["12345", "1e5"] {
        let reply = restore(&mut fixture, &document(text));
        assert!(reply.contains("raise --max-value-bytes"), "{reply}");
    }
    assert_eq!(fixture.call("GET k"), "\"old\"");
}
