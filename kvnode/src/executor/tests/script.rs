use super::*;

/// Runs a script on key `k` for a client.
fn eval(fixture: &mut Fixture, text: &str, arguments: &[&str]) -> String {
    let args = ["EVAL", text, "1", "k"].into_iter().chain(arguments.iter().copied());
    let command = Command::new(&args.collect::<Vec<_>>());
    let outcome = fixture.executor.execute(
        &mut fixture.client,
        &command,
        Prefetch::NotStarted,
        ServerInfo::default,
    );
    show(&reply_of(outcome).0)
}

#[test]
fn a_script_deletes_a_key_only_if_its_value_matches() {
    let release = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) \
        else return 0 end";
    let mut fixture = Fixture::new();
    assert_eq!(fixture.call("SET k mine"), "OK");
    assert_eq!(eval(&mut fixture, release, &["other"]), "0");
    assert_eq!(eval(&mut fixture, release, &["mine"]), "1");
    assert_eq!(fixture.call("GET k"), "(nil)");
}

#[test]
fn a_script_reads_its_own_writes_and_commits_atomically() {
    let mut fixture = Fixture::new();
    let text = "redis.call('SET', KEYS[1], 'a', 'PX', 5000) redis.call('APPEND', KEYS[1], 'b') \
        return {redis.call('GET', KEYS[1]), redis.call('PTTL', KEYS[1])}";
    assert_eq!(eval(&mut fixture, text, &[]), "[\"ab\", 5000]");
    let text = "redis.call('PERSIST', KEYS[1]) return redis.call('TTL', KEYS[1])";
    assert_eq!(eval(&mut fixture, text, &[]), "-1");
    assert_eq!(fixture.call("GET k"), "\"ab\"");
    // As in Redis, an error raised by the script does not roll back its writes.
    let caught = eval(&mut fixture, "redis.call('SET', KEYS[1], 'c') error('later')", &[]);
    assert!(caught.starts_with("ERR user_script:1: later"), "{caught}");
    assert_eq!(fixture.call("GET k"), "\"c\"");
    fixture.limits().max_transaction_time = Duration::from_millis(100);
    let ended = eval(&mut fixture, "redis.call('DEL', KEYS[1]) while true do end", &[]);
    assert!(ended.starts_with("ERR the script ran for too long"), "{ended}");
    assert_eq!(fixture.call("GET k"), "\"c\"");
}

#[test]
fn a_message_waits_for_earlier_writes_that_its_script_has_not_read() {
    use router_protocol::feed::Request;

    let mut fixture = Fixture::new();
    let mut events = fixture.executor.state.open_feed(1).unwrap();
    let topic = resp::redis::Topic::shared(resp::redis::TopicKind::Channel, "news".into());
    for request in [Request::Count(topic, 1), Request::Start(None)] {
        fixture.executor.state.handle_feed_request(1, request);
    }
    events.try_recv().expect("the start of the feed");
    let written = fixture.batch_of("SET k 1");
    assert_eq!(eval(&mut fixture, "return redis.call('PUBLISH', 'news', 'x')", &[]), "1");
    assert!(written > 0);
    assert_eq!(events.try_recv().map(|(batch, _)| batch), Ok(written));
}

#[test]
fn a_script_is_restricted_to_key_commands_in_one_slot() {
    let mut fixture = Fixture::new();
    for (text, expected) in [
        (
            "return redis.call('GET', 'other')",
            "ERR a script may only use its KEYS and keys with the hash tag",
        ),
        ("redis.call('SET', '{k}:17', 'x') return redis.call('GET', '{k}:17')", "\"x\""),
        ("return redis.call('RINGKV.GET', KEYS[1])", "ERR This Redis command is not allowed from"),
        ("return redis.call('EVAL', 'return 1', 0)", "ERR This Redis command is not allowed from"),
        ("return redis.call('FLUSHALL')", "ERR This Redis command is not allowed from script"),
        ("return redis.call('FT.INFO', KEYS[1])", "ERR Unknown Redis command called from script"),
        ("return redis.call('GET')", "ERR Wrong number of args calling Redis command from script"),
        (
            "return redis.call('GET', KEYS[2])",
            "ERR Lua redis lib command arguments must be strings",
        ),
        ("return #redis.call('TIME')", "2"),
        ("return redis.call('SELECT', 0).ok", "\"OK\""),
        ("return redis.call('SELECT', 16)", "ERR DB index is out of range"),
        ("return (pcall(redis.acl_check_cmd, 'nothing')) or 'caught'", "\"caught\""),
        ("return redis.call('INFO', 'server'):match('redis_version:(%d)')", "\"7\""),
        ("return redis.call('WAIT', 1, 0)", "0"),
        // Without the ERR prefix, a router would retry the script.
        ("return {err = 'LOADING soon'}", "ERR LOADING soon"),
    ] {
        let reply = eval(&mut fixture, text, &[]);
        assert!(reply.starts_with(expected), "{text}: {reply}");
    }
    for (line, expected) in [
        ("EVAL x x", "ERR value is not an integer or out of range"),
        ("EVAL x -1", "ERR Number of keys can't be negative"),
        ("EVAL x 2 a", "ERR Number of keys can't be greater than number of args"),
        ("EVAL x 2 a b", "CROSSSLOT"),
        ("EVALSHA x 0", "NOSCRIPT No matching script. Please use EVAL."),
        (
            "EVAL_RO return{redis.pcall('SET',KEYS[1],1).err} 1 k",
            "[\"ERR Write commands are not allow",
        ),
        ("EVAL_RO #!lua\nreturn(1) 0", "ERR Can not execute a script with write flag"),
        ("SCRIPT LOAD return", "\"63143b6f8007b98c53ca2149822777b3566f9241\""),
        ("SCRIPT EXISTS 63143B6F8007B98C53CA2149822777B3566F9241 x", "[1, 0]"),
        ("EVALSHA 63143b6f8007b98c53ca2149822777b3566f9241 1 k", "(nil)"),
        ("SCRIPT LOAD return(", "ERR Error compiling script (new function): user_script:1:"),
        ("SCRIPT FLUSH", "OK"),
        ("EVALSHA 63143b6f8007b98c53ca2149822777b3566f9241 1 k", "NOSCRIPT"),
        ("MULTI", "OK"),
        ("EVAL return{redis.call('INCR',KEYS[1])} 1 n", "QUEUED"),
        ("INCR n", "QUEUED"),
        ("EXEC", "[[1], 2]"),
    ] {
        let reply = fixture.call(line);
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}

#[test]
fn a_script_selects_a_database_until_it_ends() {
    let mut fixture = Fixture::new();
    let script = "redis.call('SELECT',1)return(redis.call('INCRBY',KEYS[1],10))";
    for line in ["MULTI", "INCR n", &format!("EVAL {script} 1 n"), "INCR n"] {
        fixture.call(line);
    }
    assert_eq!(fixture.call("EXEC"), "[1, 10, 2]");
    assert_eq!(fixture.call("GET n"), "\"2\"");
    fixture.call("SELECT 1");
    assert_eq!(fixture.call("GET n"), "\"10\"");
}

#[test]
fn a_command_that_ringkv_lacks_aborts_only_a_script_that_does_not_catch_the_error() {
    let mut fixture = Fixture::new();
    for call in ["'FLUSHDB'", "'FT.INFO', 'x'", "'SWAPDB', 0, 1", "'SET', KEYS[1], 1, 'IFDEQ', 1"] {
        let write = "redis.call('SET', KEYS[1], 'x')";
        assert!(eval(&mut fixture, &format!("{write} redis.call({call})"), &[]).starts_with("ERR"));
        assert_eq!(fixture.call("EXISTS k"), "0", "{call}");
        for guarded in [format!("redis.pcall({call})"), format!("pcall(redis.call, {call})")] {
            let text = format!("{write} {guarded} return redis.error_reply('OWN error')");
            assert_eq!(eval(&mut fixture, &text, &[]), "OWN error");
            assert_eq!(fixture.call("DEL k"), "1", "{guarded}");
        }
    }
}

#[test]
fn shebang_flags_are_enforced_and_caught_errors_are_strings() {
    let mut fixture = Fixture::new();
    let write = "redis.call('SET', KEYS[1], 'x')";
    let refused = eval(&mut fixture, &format!("#!lua flags=no-writes\n{write}"), &[]);
    assert!(refused.starts_with("ERR Write commands are not allowed"), "{refused}");
    let refused = eval(&mut fixture, &format!("#!lua flags=fast\n{write}"), &[]);
    assert_eq!(refused, "ERR Unexpected flag in script shebang: fast");
    assert_eq!(eval(&mut fixture, &format!("#!lua flags=allow-oom\n{write}"), &[]), "(nil)");
    let text = "local _, error = pcall(redis.call, 'INCR', KEYS[1]) return 'failed: ' .. error";
    let expected = "\"failed: ERR value is not an integer or out of range\"";
    assert_eq!(eval(&mut fixture, text, &[]), expected);
}

#[test]
fn a_script_waits_until_all_of_its_keys_are_served() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.call("MSET {t}a 1 {t}b 2"), "OK");
    let mut range_table = serving();
    let point =
        KeyHash { hash_tags: HashTags::On, database: 0, ..KeyHash::default() }.point(b"{t}b");
    let range = RingRange::new(point, point).expect("one point");
    range_table.ranges.insert(range, RangeClaim { epoch: 1, frozen: true });
    fixture.publish(&range_table);
    let line = "EVAL return(redis.call('INCR',KEYS[2])) 2 {t}a {t}b";
    assert!(matches!(fixture.run(line), CommandOutcome::Hold(Hold::RangeTable(_))));
    fixture.publish(&serving());
    assert_eq!(fixture.call(line), "3");
}

#[test]
fn a_full_disk_allows_only_scripts_that_do_not_grow_the_data() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.call("SET k v"), "OK");
    fixture.sync();
    fixture.engine.faults().free_bytes = Some(0);
    let mut fixture = Fixture::on(Arc::clone(&fixture.engine), START_MS);
    let refused = eval(&mut fixture, "return redis.call('SET', KEYS[1], 'w')", &[]);
    assert!(refused.starts_with("ERR disk full"), "{refused}");
    assert_eq!(eval(&mut fixture, "return redis.call('DEL', KEYS[1])", &[]), "1");
}

#[test]
fn a_script_loads_only_the_keys_that_it_uses() {
    let mut fixture = Fixture::new();
    fixture.damage(b"t", b"no record");
    assert_eq!(fixture.call("EVAL return(redis.call('INCR',KEYS[2])) 2 t {t}n"), "1");
}

#[test]
fn a_confined_script_stays_in_its_databases() {
    let mut fixture = Fixture::new();
    fixture.call("SET k v");
    let set = ring::DatabaseSet::from_bits(0b11);
    let own = resp::redis::OwnDatabases { set, has_private_channels: false };
    let context = RequestContext { databases: Some(own), ..RequestContext::anonymous(0) };
    fixture.client.header = Some(Header::new(context));
    for (call, expected) in [
        ("'MOVE', 'k', 2", "NOPERM"),
        ("'COPY', 'k', 'k', 'DB', 2", "NOPERM"),
        ("'PUBLISH', '__keyevent@2__:del', 'k'", "NOPERM"),
        ("'MOVE', 'k', 1", "1"),
    ] {
        let text = format!("return redis.pcall({call})");
        let reply = fixture.call_command(&Command::new(&["EVAL", &text, "1", "k"]));
        assert!(reply.starts_with(expected), "{call}: {reply}");
    }
}
