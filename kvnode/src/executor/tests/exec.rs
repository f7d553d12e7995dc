use super::*;

#[track_caller]
fn check(bench: &mut Bench, exchange: &[(&str, &str)]) {
    for (line, expected) in exchange {
        assert_eq!(bench.ask(line), *expected, "{line}");
    }
}

#[test]
fn a_transaction_runs_as_one() {
    let replies =
        "[OK, ERR value is not an integer or out of range, 2, \"hello\", [\"2\", (nil)], OK]";
    let mut bench = Bench::new();
    check(
        &mut bench,
        &[
            ("MULTI", "OK"),
            ("SET a 1", "QUEUED"),
            ("INCRBY a x", "QUEUED"),
            ("INCR a", "QUEUED"),
            ("PING hello", "QUEUED"),
            ("MGET a b", "QUEUED"),
            ("UNWATCH", "QUEUED"),
            ("EXEC", replies),
            ("GET a", "\"2\""),
            ("MULTI", "OK"),
            ("EXEC", "[]"),
        ],
    );
    let batch = bench.batch_of("GET a");
    bench.settle();
    check(&mut bench, &[("MULTI", "OK"), ("SET a 3", "QUEUED"), ("SET b 3", "QUEUED")]);
    assert_eq!(bench.batch_of("EXEC"), batch + 1, "all of it is in one batch");
}

#[test]
fn a_change_of_a_watched_key_ends_a_transaction() {
    for (change, expected) in [
        ("GET k", "[OK]"),
        ("SET other v", "[OK]"),
        ("SET k v", "null"),
        ("EXPIRE k 10", "null"),
        ("DEL k", "null"),
        ("SET new v", "null"),
    ] {
        let mut bench = Bench::new();
        check(
            &mut bench,
            &[("SET k v", "OK"), ("WATCH k", "OK"), ("WATCH new k", "OK"), ("MULTI", "OK")],
        );
        // By somebody else, over a router.
        bench.ask_as_router(change);
        check(&mut bench, &[("SET done 1", "QUEUED")]);
        let (reply, _) = answer_of(bench.run("EXEC"));
        let is_done = reply != Reply::NullArray;
        assert_eq!(if is_done { show(&reply) } else { "null".to_owned() }, expected, "{change}");
        check(&mut bench, &[("EXISTS done", if is_done { "1" } else { "0" })]);
        // Nothing is watched any more.
        check(&mut bench, &[("SET k w", "OK"), ("MULTI", "OK"), ("GET k", "QUEUED")]);
        check(&mut bench, &[("EXEC", "[\"w\"]")]);
    }
}

#[test]
fn a_transaction_waits_until_all_of_it_can_run() {
    let mut bench = Bench::new();
    bench.publish(&frozen("k"));
    let range = range_text(range_of("k"));
    for transaction in ["RINGKV.EXEC 0 3 SET other v 2 GET k", "RINGKV.EXEC 1 k 0 3 SET other v"] {
        assert_eq!(bench.ask_as_router(transaction), format!("FROZEN {range}"));
    }
    check(&mut bench, &[("MULTI", "OK"), ("SET other v", "QUEUED"), ("GET k", "QUEUED")]);
    assert!(matches!(bench.run("EXEC"), Verdict::Hold(Hold::Segments(_))));
    check(&mut bench, &[("EXISTS other", "0")]);
}

#[test]
fn what_is_no_transaction_is_refused() {
    let mut bench = Bench::new();
    for words in
        ["", "x", "1 k", "0 9 GET k", "0 0", "0 1 GET", "0 2 SCAN 0", "0 -1 GET", "0 2 GET"]
    {
        let reply = bench.ask_as_router(&format!("RINGKV.EXEC {words}"));
        assert!(reply.starts_with("ERR RINGKV.EXEC takes"), "{words}: {reply}");
    }
}

#[test]
fn a_transaction_that_runs_for_too_long_is_not_carried_on() {
    let mut bench = Bench::new();
    bench.limits().max_transaction_time = Duration::ZERO;
    check(&mut bench, &[("MULTI", "OK"), ("SET k v", "QUEUED")]);
    let reply = bench.ask("EXEC");
    assert!(reply.starts_with("[ERR the transaction ran for too long"), "{reply}");
    check(&mut bench, &[("EXISTS k", "0")]);
}

#[test]
fn what_is_written_as_one_is_bounded_for_copies() {
    let mut bench = Bench::new();
    bench.limits().max_atomic_bytes = Some(1);
    check(&mut bench, &[("MULTI", "OK"), ("SET {t}a vv", "QUEUED"), ("SET {t}b v", "QUEUED")]);
    let script = "EVAL redis.call('SET',KEYS[1],'vv');redis.call('SET',KEYS[2],'v') 2 {t}c {t}d";
    for line in ["EXEC", script] {
        let reply = bench.ask(line);
        assert!(reply.contains("too much is written at once"), "{reply}");
    }
    check(&mut bench, &[("EXISTS {t}a", "1"), ("EXISTS {t}b {t}d", "0")]);
}
