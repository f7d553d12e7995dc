use resp::Command;
use resp::redis::Reply;

use super::Fixture;

scripts! {
    multi_key_commands_work_within_a_hash_tag r#"
        MSETNX {u}a 1 {u}b 2 -> 1
        MSETNX {u}b 3 {u}c 4 -> 0
        EXISTS {u}c -> 0
        EXPIRE {u}a 100 -> 1
        RENAME {u}a {u}b -> OK
        MGET {u}a {u}b -> [(nil), "1"]
        TTL {u}b -> 100
        RENAMENX {u}b {u}c -> 1
        COPY {u}c {u}b -> 1
        COPY {u}c {u}b -> 0
        SET {u}b other -> OK
        COPY {u}c {u}b REPLACE -> 1
        TTL {u}b -> 100
        COPY {u}x {u}b REPLACE -> 0
        COPY {u}b {u}b -> ERR source and destination objects are the same
    "#
    databases_are_separate r#"
        SET k zero -> OK
        SELECT 1 -> OK
        GET k -> (nil)
        SET k one -> OK
        MOVE k 0 -> 0
        COPY k k DB 2 -> 1
        MOVE k 3 -> 1
        EXISTS k -> 0
        SELECT 3 -> OK
        GET k -> "one"
        COPY k k DB 3 -> ERR source and destination objects are the same
        SELECT 16 -> ERR DB index is out of range
        WATCH k -> OK
        SELECT 0 -> ERR SELECT during WATCH or MULTI needs a router; connect to one
        UNWATCH -> OK
        SELECT 0 -> OK
        GET k -> "zero"
    "#
    key_introspection r#"
        MSET number 12 short abc -> OK
        HSET hash f v -> 1
        OBJECT ENCODING number -> "int"
        OBJECT ENCODING short -> "embstr"
        OBJECT ENCODING hash -> "listpack"
        OBJECT ENCODING none -> (nil)
        OBJECT REFCOUNT short -> 1
        MEMORY USAGE short -> 56
        MEMORY USAGE none SAMPLES 5 -> (nil)
        MEMORY WHAT short -> ERR unknown subcommand 'WHAT'. Try MEMORY HELP.
    "#
}

#[test]
fn keys_in_different_slots_are_rejected() {
    let mut fixture = Fixture::at(1_000_000);
    for line in ["RENAME a b", "MSETNX a 1 {a}b 2 b 3", "BITOP OR a b", "LCS a b"] {
        assert!(fixture.call(line).starts_with("CROSSSLOT "), "{line}");
    }
}

#[test]
fn dump_and_restore_round_trip() {
    let mut fixture = Fixture::at(1_000_000);
    fixture.call("SET string v");
    fixture.call("HSET hash f v g w");
    for (key, command, value) in
        [("string", "GET copy", "\"v\""), ("hash", "HVALS copy", "[\"v\", \"w\"]")]
    {
        let Reply::Bulk(payload) = fixture.reply(&format!("DUMP {key}")) else { panic!("no dump") };
        let restore = |rest: &[&str]| {
            let args = [&b"RESTORE"[..], b"copy", b"5000", &payload].into_iter();
            Command::new(&args.chain(rest.iter().map(|arg| arg.as_bytes())).collect::<Vec<_>>())
        };
        assert_eq!(fixture.call_command(&restore(&["REPLACE"])), "OK");
        assert_eq!(fixture.call(command), value);
        assert_eq!(fixture.call("PTTL copy"), "5000");
        assert!(fixture.call_command(&restore(&[])).starts_with("BUSYKEY"));
        assert_eq!(fixture.call_command(&restore(&["REPLACE", "ABSTTL"])), "OK");
        assert_eq!(fixture.call("EXISTS copy"), "0", "the expiry is in the past");
    }
}

/// The payloads are from DUMP in Redis 6.2, Redis 8.8 and Valkey 9.1.
#[test]
fn restore_accepts_foreign_hashes_and_names_what_it_rejects() {
    let ziplist = b"\r\x1a\x1a\0\0\0\x14\0\0\0\x04\0\0\x01f\x03\x01v\x03\xc0,\x01\x04\xf0\x90\xee\
        \xfe\xff\t\0\xcdzF \xc3\xecH\xf6";
    let listpack = b"\x10\x15\x15\0\0\0\x04\0\x81f\x02\x81v\x02\xc1,\x02\xf2\x90\xee\xfe\x04\xff\
        \x0e\0\xe1Av&\xcco7\xf1";
    let field_ttl = b"\x16\x02\x01f\x01v\xff\xff\xff\xff\xff\xff\xff\xff\x01g\x01w`w?\xfd\xb9\x01\
        \0\0P\0\xd6\xf9\xc3u\x87\xa2\x7f\"";
    let mut fixture = Fixture::at(1_000);
    for (payload, reply) in [
        (&ziplist[..], "OK"),
        (listpack, "OK"),
        (&listpack[1..], "ERR DUMP payload version or checksum are wrong"),
    ] {
        let restore = Command::new(&[&b"RESTORE"[..], b"h", b"0", payload, b"REPLACE"]);
        let actual = fixture.call_command(&restore);
        assert!(actual.starts_with(reply), "{actual}");
        assert_eq!(fixture.call("HLEN h"), "2");
        assert_eq!(fixture.call("HMGET h f 300"), "[\"v\", \"-70000\"]");
    }
    assert_eq!(
        fixture.call_command(&Command::new(&[&b"RESTORE"[..], b"t", b"0", field_ttl])),
        "OK"
    );
    assert_eq!(fixture.call("HEXPIRETIME t FIELDS 2 f g"), "[-1, 1898329373]");
}

#[test]
fn dump_overhead_is_bounded() {
    let mut fixture = Fixture::at(1_000);
    let fields: String = (0..500).map(|n| format!(" {n:03} v")).collect();
    fixture.call(&format!("HSET many{fields}"));
    for n in 0..63 {
        fixture.call(&format!("HSET long {n:02} {}", "x".repeat(0x4000)));
        fixture.sync();
    }
    for (key, stored) in [("many", 500 * (8 + 4)), ("long", 63 * (8 + 2 + 0x4000))] {
        fixture.limits().max_value_bytes = stored - 1;
        assert!(fixture.call(&format!("DUMP {key}")).contains("DUMP is limited"), "{key}");
        fixture.limits().max_value_bytes = stored;
        let Reply::Bulk(payload) = fixture.reply(&format!("DUMP {key}")) else { panic!("no dump") };
        assert!(payload.len() <= stored + resp::MAX_PAYLOAD_OVERHEAD_BYTES, "{key}");
        let restore = Command::new(&[&b"RESTORE"[..], b"copy", b"0", &payload, b"REPLACE"]);
        assert_eq!(fixture.call_command(&restore), "OK", "{key}");
    }
}
