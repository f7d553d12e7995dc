use commands::Keyspace as _;
use store::{Kind, RecordKey};

use super::{Fixture, show};

scripts! {
    fields_are_set_read_and_deleted r#"
        HSET h a 1 b 2 a 3 -> 2
        HSET h a 4 -> 0
        HGET h a -> "4"
        HGET h none -> (nil)
        HGET none a -> (nil)
        HMGET h b none a -> ["2", (nil), "4"]
        HKEYS h -> ["a", "b"]
        HVALS h -> ["4", "2"]
        HLEN h -> 2
        HEXISTS h b -> 1
        HSTRLEN h b -> 1
        HSTRLEN h none -> 0
        HSETNX h a 9 -> 0
        HSETNX h c 9 -> 1
        HMSET h c 8 -> OK
        HSCAN h 0 MATCH [ac] COUNT 5 -> ["0", ["a", "4", "c", "8"]]
        HSCAN h 0 MATCH -> ERR syntax error
        HDEL h a none c -> 2
        HDEL h b -> 1
        EXISTS h -> 0
        HLEN h -> 0
        HSET h a -> ERR wrong number of arguments for 'hset' command
        HSET h a 1 b -> ERR wrong number of arguments for 'hset' command
    "#
    fields_are_incremented r#"
        HINCRBY h n 5 -> 5
        HINCRBY h n -7 -> -2
        HINCRBYFLOAT h n 0.5 -> "-1.5"
        HINCRBY h n 1 -> ERR hash value is not an integer
        HSET h t text -> 1
        HINCRBYFLOAT h t 1 -> ERR hash value is not a float
        HINCRBYFLOAT h t x -> ERR value is not a valid float
        HINCRBY h n x -> ERR value is not an integer or out of range
    "#
    a_hash_accepts_key_commands_but_not_string_commands r#"
        HSET h a 1 -> 1
        GET h -> WRONGTYPE Operation against a key holding the wrong kind of value
        INCR h -> WRONGTYPE Operation against a key holding the wrong kind of value
        SET h v GET -> WRONGTYPE Operation against a key holding the wrong kind of value
        SETNX h v -> 0
        SET h v NX -> (nil)
        MGET h none -> [(nil), (nil)]
        TYPE h -> hash
        PEXPIRE h 500 -> 1
        HSET h b 2 -> 1
        PTTL h -> 500
        PERSIST h -> 1
        HGET h a -> "1"
        PEXPIRE h 500 -> 1
        +500
        HGET h a -> (nil)
        SET s v -> OK
        HGET s a -> WRONGTYPE Operation against a key holding the wrong kind of value
        HSET s a 1 -> WRONGTYPE Operation against a key holding the wrong kind of value
        HSET h a 1 -> 1
        SET h v -> OK
        TYPE h -> string
    "#

    field_ttls_are_set_under_conditions_and_rounded_up r#"
        HEXPIRE h 9 FIELDS 2 a b -> [-2, -2]
        HSET h a 1 b 2 c 3 -> 3
        HPEXPIRE h 1001 FIELDS 2 a none -> [1, -2]
        HTTL h FIELDS 3 a b none -> [2, -1, -2]
        HPTTL h FIELDS 1 a -> [1001]
        HEXPIRETIME h FIELDS 1 a -> [1002]
        HPEXPIRETIME h FIELDS 1 a -> [1001001]
        HEXPIRE h 9 GT FIELDS 3 a a b -> [1, 0, 0]
        HEXPIREAT h 1020 LT FIELDS 2 a b -> [0, 1]
        HEXPIRE h 30 XX FIELDS 2 b c -> [1, 0]
        HEXPIRE h 40 FIELDS 2 b c NX -> [0, 1]
        HPERSIST h FIELDS 3 a a none -> [1, -1, -2]
        TTL h -> -1
        HPEXPIREAT h 1000000 FIELDS 4 a a b c -> [2, -2, 2, 2]
        EXISTS h -> 0
    "#

    expired_fields_are_hidden_and_the_last_takes_its_key_along r#"
        HSETEX h PX 10 FIELDS 4 a 1 b 2 c 3 d 4 -> 1
        HSETEX h PX 20 FIELDS 1 z 5 -> 1
        +10
        HMGET h a z -> [(nil), "5"]
        HEXISTS h a -> 0
        HSTRLEN h a -> 0
        HLEN h -> 1
        HVALS h -> ["5"]
        HRANDFIELD h -3 -> ["z", "z", "z"]
        HSCAN h 0 NOVALUES -> ["0", ["z"]]
        HTTL h FIELDS 1 a -> [-2]
        HDEL h a -> 0
        HSETNX h a 9 -> 1
        HINCRBY h b 7 -> 7
        HSET h c 1 -> 1
        HPTTL h FIELDS 3 a b c -> [-1, -1, -1]
        HDEL h a b c -> 3
        +10
        TYPE h -> none
        HSETEX h PX 10 FIELDS 1 a 1 -> 1
        HSET h b 2 -> 1
        +10
        HDEL h b -> 1
        EXISTS h -> 0
    "#

    only_increments_and_keepttl_keep_a_fields_ttl r#"
        HSET h old 0 -> 1
        EXPIRE h 100 -> 1
        HSETEX h EX 9 FIELDS 5 a 1 b 1 c 1 d 1 e 1 -> 1
        HINCRBY h a 1 -> 2
        HINCRBYFLOAT h b 0.5 -> "1.5"
        HSETEX h FXX KEEPTTL FIELDS 1 c 2 -> 1
        HSET h d 2 -> 0
        HSETEX h FIELDS 1 e 2 -> 1
        HTTL h FIELDS 5 a b c d e -> [9, 9, 9, -1, -1]
        HSETEX h FNX FIELDS 2 new 1 a 1 -> 0
        HSETEX h FXX FIELDS 2 a 1 new 1 -> 0
        HGETEX h PERSIST FIELDS 2 a new -> ["2", (nil)]
        HGETEX h EXAT 1005 FIELDS 1 b -> ["1.5"]
        HGETEX h FIELDS 1 c -> ["2"]
        HTTL h FIELDS 3 a b c -> [-1, 5, 9]
        HGETEX h PX 0 FIELDS 2 a a -> ["2", (nil)]
        HGETDEL h FIELDS 2 b b -> ["1.5", (nil)]
        HSETEX h PXAT 1 FIELDS 1 c 1 -> 1
        HLEN h -> 3
        TTL h -> 100
    "#

    invalid_field_clauses_are_rejected r#"
        HEXPIRE h -1 FIELDS 1 a -> ERR invalid expire time, must be >= 0
        HPEXPIREAT h 70368744177663 FIELDS 1 a -> [-2]
        HPEXPIREAT h 70368744177664 FIELDS 1 a -> ERR invalid expire time in 'hpexpireat' command
        HEXPIRE h 1 NX XX FIELDS 1 a -> ERR Multiple condition flags specified
        HEXPIRE h 1 FIELDS 0 a -> ERR Parameter `numFields` should be greater than 0
        HEXPIRE h 1 FIELDS 1 a b -> ERR unknown argument: b
        HTTL h FIELDS 2 a -> ERR The `numfields` parameter must match the number of arguments
        HGETEX h FIELDS 1 a EX -> ERR missing expire time
        HSETEX h FIELDS 2 a 1 b -> ERR wrong number of arguments
        HSETEX h FNX FXX FIELDS 1 a 1 -> ERR Only one of FXX or FNX arguments can be specified
        SADD s a -> 1
        SSCAN s 0 NOVALUES -> ERR NOVALUES option can only be used in HSCAN
    "#
}

#[test]
fn a_long_hash_in_the_old_format_is_converted_by_the_next_write() {
    let mut fixture = Fixture::at(1_000_000);
    let kind = |fixture: &mut Fixture| {
        fixture.sync();
        fixture.stored("h").expect("a record").kind
    };
    // Release 0.1.0 stored any hash as one value, with a length before each name and value.
    let texts = (0..1_000).flat_map(|n| [format!("f{n}"), n.to_string()]);
    let prefixed = |text: String| [&(text.len() as u32).to_be_bytes(), text.as_bytes()].concat();
    let value = commands::Value { kind: Kind::Hash, bytes: texts.flat_map(prefixed).collect() };
    fixture.executor.state.transaction(1_000_000).put(
        &RecordKey::new(b"h"),
        value,
        Some(1_100_000),
    );
    assert_eq!(fixture.call("HGET h f999"), r#""999""#);
    assert_eq!(kind(&mut fixture), Kind::Hash);
    assert_eq!(fixture.call("HDEL h f0"), "1");
    assert_eq!(kind(&mut fixture), Kind::LargeHash);
    super::check(&mut fixture, "HLEN h -> 999\nHMGET h f0 f1 -> [(nil), \"1\"]\nTTL h -> 100");
}

#[test]
fn a_hash_becomes_a_collection_beyond_128_fields_or_8_kib() {
    let mut fixture = Fixture::at(1_000_000);
    let mut kind_after = |key: &str, pairs: String| {
        fixture.reply(&format!("HSET {key}{pairs}"));
        fixture.sync();
        fixture.stored(key).expect("a record").kind
    };
    assert_eq!(kind_after("many", (0..128).map(|n| format!(" f{n} v")).collect()), Kind::Hash);
    assert_eq!(kind_after("many", " one more".into()), Kind::LargeHash);
    assert_eq!(kind_after("long", format!(" f {}", "v".repeat(8_170))), Kind::Hash);
    assert_eq!(kind_after("long", format!(" f {}", "v".repeat(8_192))), Kind::LargeHash);
}

#[test]
fn commands_with_many_fields() {
    let mut fixture = Fixture::at(1_000_000);
    let pairs: String = (0..100).map(|n| format!(" f{} {n}", n % 40)).collect();
    assert_eq!(fixture.call(&format!("HSET h{pairs}")), "40");
    assert_eq!(fixture.call("HMGET h f0 f19 f20 f39"), r#"["80", "99", "60", "79"]"#);
    let fields: String = (0..60).map(|n| format!(" f{}", n / 2 + 10)).collect();
    assert_eq!(fixture.call(&format!("HDEL h{fields}")), "30");
    assert_eq!(fixture.call("HLEN h"), "10");
    fixture.limits().max_reply_bytes = 5;
    assert!(fixture.call("HMGET h f0 f0 f0").starts_with("ERR reply is over the limit of 5 bytes"));
}

#[test]
fn hgetall_replies_with_a_map() {
    let mut fixture = Fixture::at(1_000_000);
    fixture.call("HSET h a 1 b 2");
    let reply = fixture.reply("HGETALL h");
    let resp::redis::Reply::Map(pairs) = reply else { panic!("{reply:?}") };
    let pairs: Vec<_> = pairs.iter().map(|(field, value)| (show(field), show(value))).collect();
    assert_eq!(pairs, [("\"a\"", "\"1\""), ("\"b\"", "\"2\"")].map(|(a, b)| (a.into(), b.into())));
}

#[test]
fn a_damaged_hash_returns_an_error() {
    // Each record has a valid hash header, followed by a truncated field.
    for record in [
        &b"\x01\x04\0\0\0\0\0\0\0\x01\0\0\0\x01a"[..],
        b"\x01\x04\0\0\0\0\0\0\0\x01\0\0\0\x01a\0\0\0\x02b",
        b"\x01\x04\0\0\0\0\0\0\0\x01\0\0\0\x01a\0\0\0\x01bc",
    ] {
        let mut fixture = Fixture::at(1_000_000);
        fixture.damage(b"h", record);
        let many = format!("HMGET h{}", " c".repeat(40));
        for command in ["HSET h c 1", "HDEL h c", "HGET h c", "HGETALL h", "HLEN h", &many] {
            assert!(fixture.call(command).starts_with("ERR the hash is damaged"), "{command}");
        }
    }
}
