use store::MAX_KEY_BYTES;

use super::*;

#[test]
fn every_reply_waits_for_the_write_it_depends_on() {
    let mut fixture = Fixture::new();
    fixture.call("SET clean v");
    fixture.sync();
    assert_eq!(fixture.batch_of("SET k v"), 2);
    assert_eq!(fixture.executor.released_batch(), 1);
    for line in ["GET k", "SET k w NX", "EXISTS k", "GETRANGE k 5 9", "MGET clean k", "INCR k"] {
        assert_eq!(fixture.batch_of(line), 2, "{line}");
    }
    fixture.executor.seal(BlockingLimit::None);
    fixture.call("DEL gone");
    assert_eq!(fixture.batch_of("SET other v"), 3);
    for line in ["GET clean", "DEL never", "PING", "GET a b", "NONSENSE"] {
        assert_eq!(fixture.batch_of(line), 0, "{line}");
    }
    fixture.sync();
    assert_eq!(fixture.executor.released_batch(), 3);
    for line in ["GET k", "GET other", "SET k w NX"] {
        assert_eq!(fixture.batch_of(line), 0, "{line}");
    }
    for line in ["DEL k", "GET k", "DEL k"] {
        assert_eq!(fixture.batch_of(line), 4, "replies also wait for removals: {line}");
    }
}

#[test]
fn commands_are_validated() {
    let mut fixture = Fixture::new();
    let fits = "k".repeat(MAX_KEY_BYTES);
    let set = |key: &str| format!("SET {key} v");
    for (line, prefix) in [
        ("GET", "ERR wrong number of arguments for 'get' command"),
        ("WHAT a", "ERR unknown command 'WHAT', with args beginning with: 'a' "),
        ("RENAME a b", "CROSSSLOT "),
        ("RENAMENX a b", "CROSSSLOT "),
        ("MSETNX a 1 b 2", "CROSSSLOT "),
        ("MSETNX a 1 a 2", "1"),
        (&set(&fits), "OK"),
        (&set(&(fits + "k")), "ERR key of 65520 bytes is over the limit of 65519 bytes"),
    ] {
        let reply = fixture.call(line);
        assert!(reply.starts_with(prefix), "{reply}");
    }
}

#[test]
fn a_full_disk_rejects_only_growing_writes() {
    let mut fixture = Fixture::new();
    fixture.call("SET k v");
    fixture.sync();
    fixture.engine.faults().free_bytes = Some(0);
    let mut fixture = Fixture::on(Arc::clone(&fixture.engine), START_MS);
    for line in ["SET l v", "APPEND k v", "INCR n", "MSET k w", "RINGKV.PUT k v"] {
        assert!(fixture.call(line).starts_with("ERR disk full: "), "{line}");
    }
    for (line, reply) in [("GET k", "\"v\""), ("PEXPIRE k 100000", "1"), ("DEL k", "1")] {
        assert_eq!(fixture.call(line), reply);
    }
}

#[test]
fn a_damaged_record_returns_an_error() {
    let mut fixture = Fixture::new();
    fixture.call("SET k v");
    fixture.sync();
    fixture.damage(b"k", b"garbage");
    for line in ["GET k", "INCR k", "TTL k"] {
        let text = fixture.call(line);
        assert!(text.starts_with("ERR stored data is damaged"), "{line}: {text}");
    }
    assert_eq!(fixture.call("SET k w"), "OK", "overwriting repairs the record");
    assert_eq!(fixture.call("GET k"), "\"w\"");
}

#[test]
fn commands_wait_while_the_commit_backlog_is_full() {
    let mut fixture = Fixture::new();
    fixture.limits().max_pending_bytes = 1;
    assert_eq!(fixture.call("SET k v"), "OK");
    assert!(matches!(fixture.run("SET k w"), CommandOutcome::Hold(Hold::Backlog)));
    assert!(matches!(fixture.run_as_router("GET k"), CommandOutcome::Hold(Hold::Backlog)));
    fixture.sync();
    assert_eq!(fixture.call("GET k"), "\"v\"");
}

#[test]
fn consumers_may_use_a_part_of_the_reserve() {
    let reserve_bytes = StoreConfig::small(Durability::Always).disk_reserve_bytes;
    let finish = "EVAL redis.call('LPOP',KEYS[1])redis.call('SADD','{q}done',1) 1";
    for (free_bytes, is_allowed) in [(reserve_bytes - 1, true), (reserve_bytes / 2, false)] {
        let mut fixture = Fixture::new();
        for line in ["XADD s 1 f v", "XGROUP CREATE s g 0", "RPUSH q job", "SADD a m"] {
            fixture.call(line);
        }
        fixture.sync();
        fixture.engine.faults().free_bytes = Some(free_bytes);
        let mut fixture = Fixture::on(Arc::clone(&fixture.engine), START_MS);
        for line in [
            "XREADGROUP GROUP g one STREAMS s >",
            "XAUTOCLAIM s g two 0 0",
            "XCLAIM s g one 0 1",
            "SMOVE a {a}b m",
            "RENAME {a}b a",
            "RINGKV.RENAME a b 1 TRY",
            "RINGKV.RENAME b c 2 LOCK",
            "RINGKV.IN 16 SET digest script",
            &format!("{finish} q"),
        ] {
            let reply = fixture.call_as_router(line);
            assert_eq!(!reply.starts_with("ERR"), is_allowed, "{line}: {reply}");
        }
        for line in ["XADD s 2 f v", &format!("{finish} {{q}}empty")] {
            assert!(fixture.call(line).starts_with("ERR disk full"), "{line}");
        }
        assert_eq!(fixture.call("XGROUP DELCONSUMER s g two"), "0");
        assert_eq!(fixture.call("XGROUP DESTROY s g"), "1");
    }
}
