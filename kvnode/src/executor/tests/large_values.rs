//! Pure. Tests that commands read a large value only if they need it, and of damaged values.

use super::super::transaction::reads::MAX_REPEATED_BYTES;
use super::*;

const VALUE_BYTES: usize = 100_000;

/// Returns a shard with a large string under `k`, which expires in 100 seconds.
fn with_large_value() -> Fixture {
    let mut shard = Fixture::new();
    shard.call(&format!("SET k {} EX 100", "v".repeat(VALUE_BYTES)));
    shard.call("SET {k}small v");
    shard.sync();
    shard
}

#[test]
fn commands_that_need_only_the_header_do_not_read_the_value() {
    for (line, expected) in [
        ("TTL k", "100"),
        ("EXISTS k", "1"),
        ("TYPE k", "string"),
        ("STRLEN k", "100000"),
        ("MEMORY USAGE k", "100049"),
        ("OBJECT ENCODING k", "\"raw\""),
        ("WATCH k", "OK"),
        ("EXPIRE k 5", "1"),
        ("PERSIST k", "1"),
        ("UNLINK k", "1"),
        ("SET k w XX KEEPTTL", "OK"),
        ("SETNX k w", "0"),
        ("MSETNX k w", "0"),
        ("RENAME {k}small k", "OK"),
        ("RENAMENX k {k}small", "0"),
        ("SUNIONSTORE k {k}missing", "0"),
        ("RINGKV.EXEC 0 3 EXPIRE k 5 2 TTL k 2 STRLEN k 2 DEL k", "[1, 5, 100000, 1]"),
        ("EVAL redis.call('GET',KEYS[1])return(redis.call('DEL',KEYS[2])) 2 {k}small k", "1"),
    ] {
        let mut shard = with_large_value();
        assert_eq!(shard.call_cold(line), expected, "{line}");
        shard.sync();
        assert!(shard.engine.faults().n_read_bytes < VALUE_BYTES, "{line}");
    }
}

#[test]
fn expiry_does_not_read_the_value() {
    let mut shard = with_large_value();
    shard.call("PEXPIRE k 5");
    shard.sync();
    shard.time.advance(5);
    let keys = store::Sweeper::new(shard.store.clone()).next(START_MS + 5, 9).unwrap().keys;
    shard.control(|removed| ControlRequest::Expire { keys, may_wait: false, removed });
    shard.sync();
    assert_eq!(shard.stored("k"), None);
    assert!(shard.engine.faults().n_read_bytes < VALUE_BYTES);
}

#[test]
fn a_new_expiry_keeps_the_newest_value_whether_or_not_that_is_committed() {
    let mut shard = with_large_value();
    // SETRANGE must rewrite the record.
    shard.limits().pages_strings = false;
    let expire_and_read = "3 EXPIRE k 5 4 GETRANGE k 0 0 2 TTL k";
    let exec = format!("RINGKV.EXEC 0 {expire_and_read}");
    assert_eq!(shard.call(&exec), "[1, \"v\", 5]");
    shard.call("SETRANGE k 0 a");
    assert_eq!(shard.call(&exec), "[1, \"a\", 5]");
    let exec = format!("RINGKV.EXEC 0 4 SETRANGE k 0 b {expire_and_read}");
    assert_eq!(shard.call(&exec), "[100000, 1, \"b\", 5]");
    shard.sync();
    let stored = shard.stored("k").unwrap();
    assert_eq!((stored.expiry_ms, stored.value.unwrap()[0]), (Some(START_MS + 5_000), b'b'));
}

#[test]
fn a_command_that_has_loaded_much_waits_instead_of_loading_it_again() {
    let n_repeatable = MAX_REPEATED_BYTES / VALUE_BYTES;
    for (n_reads, is_held) in [(n_repeatable, true), (n_repeatable + 1, false)] {
        let mut shard = with_large_value();
        shard.evict();
        shard.stored("k");
        let reads = " 3 GETBIT k 0".repeat(n_reads);
        let outcome = shard.run(&format!("RINGKV.EXEC 0{reads} 2 GET {{k}}small"));
        assert_eq!(matches!(outcome, CommandOutcome::Hold(Hold::Read)), is_held);
    }
}

#[test]
fn a_key_with_a_damaged_header_is_named_and_can_be_deleted() {
    let mut shard = with_large_value();
    shard.damage(b"k", b"no record");
    let error = shard.call("MGET {k}small k");
    assert!(error.contains("key \"k\" in database 0") && error.contains("delete"), "{error}");
    assert_eq!(shard.call("DEL {k}small k"), "2");
    assert_eq!(shard.call("EXISTS k"), "0");
}

#[test]
fn only_an_unconditional_write_replaces_a_damaged_header() {
    for (line, start) in [
        ("RINGKV.PUT k v OLD", "[1, "),
        ("RINGKV.REMOVE k", "[1, "),
        ("RINGKV.REMOVE k IFMATCH 0", "ERR "),
        ("SET k v NX", "ERR "),
    ] {
        let mut shard = Fixture::new();
        shard.damage(b"k", b"no record");
        assert!(shard.call(line).starts_with(start), "{line}");
    }
}

#[test]
fn a_collection_with_damaged_pages_is_named_and_can_be_deleted() {
    // The first case leaves the owner page intact.
    for (n_intact, line) in [(1, "LMOVE q {q}other LEFT LEFT"), (0, "LRANGE q 0 -1")] {
        let mut shard = Fixture::new();
        shard.call(&format!("RPUSH q{}", " element".repeat(500)));
        shard.sync();
        let keys = shard.store.scan_headers(RingRange::FULL, None).map(|entry| entry.unwrap().0);
        for page in keys.filter(|key| key.as_page().is_some()).skip(n_intact) {
            shard.engine.corrupt(page.as_bytes(), b"no record").unwrap();
        }
        let error = shard.call(line);
        assert!(error.contains("key \"q\" in database 0"), "{line}: {error}");
        assert_eq!(shard.call("DEL q"), "1");
    }
}

#[test]
fn the_size_of_a_short_collection_counts_each_element_once() {
    let mut shard = Fixture::new();
    assert_eq!(shard.call(&format!("RPUSH k {} a b", "v".repeat(VALUE_BYTES))), "3");
    let n_bytes: usize = shard.call("MEMORY USAGE k").parse().unwrap();
    assert!((VALUE_BYTES..VALUE_BYTES + 200).contains(&n_bytes), "{n_bytes}");
}

#[test]
fn the_size_of_a_collection_is_extrapolated_after_16_mib() {
    // At the limit, the short elements are not read, and count like the long ones.
    for (element_bytes, expected_mib) in [((8 << 20) - 1_000, 15), (8 << 20, 32)] {
        let mut shard = Fixture::new();
        shard.limits().max_value_bytes = element_bytes;
        shard.limits().max_pending_bytes = 4 * element_bytes;
        let long = vec![b'v'; element_bytes];
        for element in [&long[..], &long[..], &b"a"[..], &b"b"[..]] {
            shard.call_command(&Command::new(&[&b"RPUSH"[..], b"k", element]));
            shard.sync();
        }
        assert_eq!(shard.call("LLEN k"), "4");
        let n_bytes: usize = shard.call("MEMORY USAGE k").parse().unwrap();
        assert_eq!(n_bytes >> 20, expected_mib, "{n_bytes}");
    }
}
