use store::MAX_KEY_BYTES;

use super::*;

#[test]
fn every_reply_waits_for_the_write_it_depends_on() {
    let mut bench = Bench::new();
    bench.ask("SET clean v");
    bench.settle();
    assert_eq!(bench.batch_of("SET k v"), 2);
    assert_eq!(bench.executor.released(), 1);
    for line in ["GET k", "SET k w NX", "EXISTS k", "GETRANGE k 5 9", "MGET clean k", "INCR k"] {
        assert_eq!(bench.batch_of(line), 2, "{line}");
    }
    bench.executor.seal(Patience::None);
    bench.ask("DEL gone");
    assert_eq!(bench.batch_of("SET other v"), 3);
    for line in ["GET clean", "DEL never", "PING", "GET a b", "NONSENSE"] {
        assert_eq!(bench.batch_of(line), 0, "{line}");
    }
    bench.settle();
    assert_eq!(bench.executor.released(), 3);
    for line in ["GET k", "GET other", "SET k w NX"] {
        assert_eq!(bench.batch_of(line), 0, "{line}");
    }
    for line in ["DEL k", "GET k", "DEL k"] {
        assert_eq!(bench.batch_of(line), 4, "replies also wait for removals: {line}");
    }
}

#[test]
fn commands_are_validated() {
    let mut bench = Bench::new();
    let fits = "k".repeat(MAX_KEY_BYTES);
    let set = |key: &str| format!("SET {key} v");
    for (line, begin) in [
        ("GET", "ERR wrong number of arguments for 'get' command"),
        ("WHAT a", "ERR unknown command 'WHAT', with args beginning with: 'a' "),
        ("RENAME a b", "CROSSSLOT "),
        ("RENAMENX a b", "CROSSSLOT "),
        ("MSETNX a 1 b 2", "CROSSSLOT "),
        ("MSETNX a 1 a 2", "1"),
        (&set(&fits), "OK"),
        (&set(&(fits + "k")), "ERR key of 65520 bytes is over the limit of 65519 bytes"),
    ] {
        let answer = bench.ask(line);
        assert!(answer.starts_with(begin), "{answer}");
    }
}

#[test]
fn a_full_disk_rejects_only_growing_writes() {
    let mut bench = Bench::new();
    bench.ask("SET k v");
    bench.settle();
    bench.engine.faults().free_bytes = Some(0);
    let mut bench = Bench::on(Arc::clone(&bench.engine), START_MS);
    for line in ["SET l v", "APPEND k v", "INCR n", "MSET k w", "RINGKV.PUT k v"] {
        assert!(bench.ask(line).starts_with("ERR disk full: "), "{line}");
    }
    for (line, answer) in [("GET k", "\"v\""), ("PEXPIRE k 100000", "1"), ("DEL k", "1")] {
        assert_eq!(bench.ask(line), answer);
    }
}

#[test]
fn a_damaged_record_returns_an_error() {
    let mut bench = Bench::new();
    bench.ask("SET k v");
    bench.settle();
    bench.damage(b"k", b"garbage");
    for line in ["GET k", "INCR k", "DEL k"] {
        let text = bench.ask(line);
        assert!(text.starts_with("ERR stored data is damaged"), "{line}: {text}");
    }
    assert_eq!(bench.ask("SET k w"), "OK", "overwriting repairs the record");
    assert_eq!(bench.ask("GET k"), "\"w\"");
}

#[test]
fn commands_wait_while_the_commit_backlog_is_full() {
    let mut bench = Bench::new();
    bench.limits().max_pending_bytes = 1;
    assert_eq!(bench.ask("SET k v"), "OK");
    assert!(matches!(bench.run("SET k w"), Verdict::Hold(Hold::Backlog)));
    assert!(matches!(bench.run_as_router("GET k"), Verdict::Hold(Hold::Backlog)));
    bench.settle();
    assert_eq!(bench.ask("GET k"), "\"v\"");
}
