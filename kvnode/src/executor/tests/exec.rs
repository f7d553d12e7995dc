use super::*;

#[track_caller]
fn check(fixture: &mut Fixture, exchange: &[(&str, &str)]) {
    for (line, expected) in exchange {
        assert_eq!(fixture.call(line), *expected, "{line}");
    }
}

#[test]
fn time_is_the_instant_at_which_the_transaction_runs() {
    let mut fixture = Fixture::at(1_000);
    check(&mut fixture, &[("MULTI", "OK"), ("GET a", "QUEUED"), ("TIME", "QUEUED")]);
    fixture.time.advance(1_500);
    check(&mut fixture, &[("EXEC", r#"[(nil), ["2", "500000"]]"#)]);
}

#[test]
fn a_transaction_is_atomic() {
    let replies =
        "[OK, ERR value is not an integer or out of range, 2, \"hello\", [\"2\", (nil)], OK]";
    let mut fixture = Fixture::new();
    check(
        &mut fixture,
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
    let batch = fixture.batch_of("GET a");
    fixture.sync();
    check(&mut fixture, &[("MULTI", "OK"), ("SET a 3", "QUEUED"), ("SET b 3", "QUEUED")]);
    assert_eq!(fixture.batch_of("EXEC"), batch + 1, "all writes are in one batch");
}

#[test]
fn changing_a_watched_key_aborts_the_transaction() {
    for (change, expected) in [
        ("GET k", "[OK]"),
        ("SET other v", "[OK]"),
        ("SET k v", "null"),
        ("EXPIRE k 10", "null"),
        ("DEL k", "null"),
        ("SET new v", "null"),
    ] {
        let mut fixture = Fixture::new();
        check(
            &mut fixture,
            &[("SET k v", "OK"), ("WATCH k", "OK"), ("WATCH new k", "OK"), ("MULTI", "OK")],
        );
        // Another client makes the change, through a router.
        fixture.call_as_router(change);
        check(&mut fixture, &[("SET done 1", "QUEUED")]);
        let (reply, _) = reply_of(fixture.run("EXEC"));
        let is_done = reply != Reply::NullArray;
        assert_eq!(if is_done { show(&reply) } else { "null".to_owned() }, expected, "{change}");
        check(&mut fixture, &[("EXISTS done", if is_done { "1" } else { "0" })]);
        // EXEC has cleared the watched keys.
        check(&mut fixture, &[("SET k w", "OK"), ("MULTI", "OK"), ("GET k", "QUEUED")]);
        check(&mut fixture, &[("EXEC", "[\"w\"]")]);
    }
}

#[test]
fn a_transaction_waits_until_all_its_commands_can_run() {
    let mut fixture = Fixture::new();
    fixture.publish(&frozen("k"));
    let range = range_text(range_of("k"));
    for transaction in ["RINGKV.EXEC 0 3 SET other v 2 GET k", "RINGKV.EXEC 1 k 0 3 SET other v"] {
        assert_eq!(fixture.call_as_router(transaction), format!("FROZEN {range}"));
    }
    check(&mut fixture, &[("MULTI", "OK"), ("SET other v", "QUEUED"), ("GET k", "QUEUED")]);
    assert!(matches!(fixture.run("EXEC"), CommandOutcome::Hold(Hold::RangeTable(_))));
    check(&mut fixture, &[("EXISTS other", "0")]);
}

#[test]
fn a_malformed_exec_is_rejected() {
    let mut fixture = Fixture::new();
    for args in
        ["", "x", "1 k", "0 9 GET k", "0 0", "0 1 GET", "0 1 FLUSHDB", "0 -1 GET", "0 2 GET"]
    {
        let reply = fixture.call_as_router(&format!("RINGKV.EXEC {args}"));
        assert!(reply.starts_with("ERR RINGKV.EXEC takes"), "{args}: {reply}");
    }
}

#[test]
fn creating_and_deleting_a_watched_key_aborts_the_transaction() {
    for (changes, is_aborted) in [
        (&["SET k v", "DEL k"][..], true),
        (&["HSET k f v", "HDEL k f"], true),
        (&["SET k v", "RENAME k {k}2"], true),
        (&["SET k v PXAT 1"], true),
        (&["SET k v PX 5"], true),
        (&["RINGKV.EXEC 0 3 SET k v 2 DEL k"], true),
        (&["EVAL redis.call('SET','k',1)redis.call('DEL','k') 1 k"], true),
        (&["SET other v", "DEL other", "DEL k", "EXPIRE k 1", "WATCH k"], false),
    ] {
        let mut fixture = Fixture::new();
        check(&mut fixture, &[("WATCH k", "OK"), ("MULTI", "OK"), ("PING", "QUEUED")]);
        for change in changes {
            fixture.call_as_router(change);
        }
        fixture.time.advance(10);
        assert_eq!(fixture.reply("EXEC") == Reply::NullArray, is_aborted, "{changes:?}");
    }
}

#[test]
fn writing_bits_aborts_the_transaction_only_if_the_value_changes() {
    for (change, is_aborted) in [
        ("SETBIT k 1 1", false),
        ("SETBIT k 1 0", true),
        ("SETBIT k 8 0", true),
        ("BITFIELD k SET u8 0 97", false),
        ("BITFIELD k SET u8 8 0", true),
    ] {
        let mut fixture = Fixture::new();
        fixture.call("SET k a");
        check(&mut fixture, &[("WATCH k", "OK"), ("MULTI", "OK"), ("PING", "QUEUED")]);
        fixture.call_as_router(change);
        assert_eq!(fixture.reply("EXEC") == Reply::NullArray, is_aborted, "{change}");
    }
}

#[test]
fn a_missing_key_counts_as_changed_after_a_restart_or_a_handoff() {
    let mut fixture = Fixture::new();
    let exec = |fixture: &mut Fixture, watched: &str| {
        let token = watched.trim_matches(['[', ']']);
        reply_of(fixture.run_as_router(&format!("RINGKV.EXEC 1 k {token}"))).0 != Reply::NullArray
    };
    let watched = fixture.call_as_router("WATCH k");
    fixture.publish(&without("other"));
    assert!(exec(&mut fixture, &watched));
    assert!(!exec(&mut Fixture::new(), &watched));
    fixture.publish(&without("k"));
    fixture.publish(&serving());
    assert!(!exec(&mut fixture, &watched));
}

#[test]
fn a_script_stays_within_the_memory_of_the_running_command() {
    let mut fixture = Fixture::new();
    let script = "EVAL return#string.rep(string.rep('x',1e3),4e3) 0";
    assert!(fixture.call(script).contains("4000000"));
    fixture.limits().max_working_bytes = 4 << 20;
    assert!(fixture.call(script).contains("under the shard's memory limit"));
}

#[test]
fn every_limit_aborts_a_whole_transaction_or_script() {
    type Tighten = fn(&mut ExecutorLimits);
    let cases: [(Tighten, &str, &str); 8] = [
        (|limits| limits.max_transaction_time = Duration::ZERO, "GET {t}k", "ran for too long"),
        (|limits| limits.max_atomic_bytes = 5_000, "COPY {t}k {t}l", "may write at most 5000"),
        (|limits| limits.max_reply_bytes = 4_000, "GET {t}k", "limit|too "),
        (|limits| limits.max_value_bytes = 5_000, "APPEND {t}k x", "exceeds maximum"),
        (|limits| limits.max_value_bytes = 4, "HSET {t}h field value", "over the limit of 4 bytes"),
        (|limits| limits.max_value_bytes = 1, "SET {t}l long", "over the limit of 1 bytes"),
        (|_| (), "LCS {t}k {t}k", "the strings are too long"),
        (|_| (), "GET t", "damaged"),
    ];
    for (tighten, command, reasons) in cases {
        let mut fixture = Fixture::new();
        fixture.call("SETRANGE {t}k 4999 x");
        fixture.damage(b"t", b"no record");
        tighten(fixture.limits());
        let call = command.replace(' ', "','");
        let script = format!(
            "EVAL redis.call('SET',KEYS[1],1)return{{pcall(redis.pcall,'{call}')}} 1 {{t}}first"
        );
        check(&mut fixture, &[("MULTI", "OK"), ("SET {t}first 1", "QUEUED"), (command, "QUEUED")]);
        for (line, code) in [("EXEC", "EXECABORT "), (&script, "ERR ")] {
            let reply = fixture.call(line);
            let has_reason = reasons.split('|').any(|reason| reply.contains(reason));
            assert!(reply.starts_with(code) && has_reason, "{line}: {reply:.200}");
            check(&mut fixture, &[("EXISTS {t}first {t}l {t}h", "0")]);
        }
    }
}

#[test]
fn an_aborted_script_aborts_its_transaction() {
    let mut fixture = Fixture::new();
    let script = "EVAL redis.call('SET',KEYS[1],1)redis.call('FT.INFO',KEYS[1]) 1 b";
    check(&mut fixture, &[("MULTI", "OK"), ("SET a 1", "QUEUED"), (script, "QUEUED")]);
    assert!(fixture.call("EXEC").starts_with("EXECABORT "));
    check(&mut fixture, &[("EXISTS a b", "0")]);
}

#[test]
fn a_plain_command_that_exceeds_the_time_limit_changes_nothing() {
    let mut fixture = Fixture::new();
    check(&mut fixture, &[("MSET a 1 b 2", "OK")]);
    fixture.limits().max_transaction_time = Duration::ZERO;
    assert!(fixture.call(&format!("DEL{}", " a b".repeat(500))).contains("ran for too long"));
    check(&mut fixture, &[("EXISTS a", "1")]);
}

#[test]
fn scripts_that_together_keep_overrunning_a_transaction_get_a_penalty() {
    let mut fixture = Fixture::new();
    fixture.limits().max_transaction_time = Duration::from_millis(300);
    let script = "EVAL for\ti=1,5e6\tdo\tend\treturn(redis.call('get',KEYS[1])) 1 a";
    let has_penalty = (0..10).any(|_| {
        check(&mut fixture, &[("MULTI", "OK")]);
        check(&mut fixture, &[(script, "QUEUED"); 100]);
        fixture.call("EXEC").contains("keep reaching the time limit")
    });
    assert!(has_penalty);
}

#[test]
fn the_time_limit_covers_work_on_collections_that_reads_no_record() {
    let mut fixture = Fixture::new();
    check(&mut fixture, &[("RPUSH l 1 2 3", "3"), ("SADD {t}a 1", "1")]);
    let members: Vec<_> = (0..600).map(|number| number.to_string()).collect();
    assert_eq!(fixture.call(&format!("SADD {{t}}b {}", members.join(" "))), "600");
    fixture.limits().max_transaction_time = Duration::ZERO;
    for line in ["ZADD z 1 m 2 m", "SORT_RO l GET pattern", "ZDIFF 3 {t}b {t}a {t}a"] {
        let reply = fixture.call(line);
        assert!(reply.contains("ran for too long"), "{line}: {reply}");
    }
    check(&mut fixture, &[("EXISTS z", "0")]);
}

#[test]
fn repeating_a_key_cannot_multiply_the_memory_of_a_long_member() {
    const MEMBER_BYTES: usize = 1 << 20;
    let mut fixture = Fixture::new();
    assert_eq!(fixture.call(&format!("SADD s {}", "m".repeat(MEMBER_BYTES))), "1");
    fixture.sync();
    // With a missing key among its inputs, an intersection only opens the others.
    for name in ["SINTERCARD", "ZINTERCARD"] {
        let mut intersect =
            |n: usize| fixture.call(&format!("{name} {} {{s}}none{}", n + 1, " s".repeat(n)));
        let n_fitting = commands::collection::MAX_BYTES_READ / MEMBER_BYTES;
        assert_eq!(intersect(n_fitting / 2), "0");
        assert!(intersect(n_fitting + 1).contains("may read at most"), "{name}");
    }
}

#[test]
fn staged_writes_are_captured_in_version_order() {
    let mut fixture = Fixture::new();
    let queue = fixture.open_capture(RangeSet::full(), 1 << 20);
    let sets: String = (0..20).map(|n| format!(" 3 SET k{} v", n % 15)).collect();
    fixture.call_as_router(&format!("RINGKV.EXEC 0{sets}"));
    let captured = queue.drain_durable(BatchNo::MAX, usize::MAX);
    assert_eq!(captured.len(), 15);
    assert!(captured.is_sorted_by_key(|write| write.version));
}

#[test]
fn watch_ignores_only_the_consumers_of_a_stream() {
    let mut fixture = Fixture::new();
    fixture.call("XADD s 1 f v");
    let claim = "redis.call('XCLAIM','s','g','c',0,1,'FORCE')";
    let add = "redis.call('XADD','s','*','f','v')";
    for (line, aborts) in [
        ("XGROUP CREATE s g 0", false),
        ("XREADGROUP GROUP g c STREAMS s >", false),
        ("XACK s g 1", false),
        (&format!("EVAL {claim} 1 s"), false),
        (&format!("EVAL {claim}{add} 1 s"), true),
        (&format!("EVAL {add}{claim} 1 s"), true),
        ("EXPIRE s 100", true),
        ("XTRIM s MAXLEN 0", true),
        ("DEL s", true),
    ] {
        fixture.call("WATCH s");
        assert!(!fixture.call_as_router(line).starts_with("ERR"), "{line}");
        fixture.call("MULTI");
        fixture.call("XLEN s");
        assert_eq!(fixture.reply("EXEC") == Reply::NullArray, aborts, "{line}");
    }
}
