//! The rules about users and clients, each on one shard, across shards and forwarded.

mod routes;

use resp::redis::script_sha;
use serde_json::Value as Json;
use testkit::{Client, Value, until};

use routes::{ALL_ROUTES, Case, Route, check, eval, get, log_in};

const ONE_SHARD: &[Route] = &[Route::OneShard];
const NOT_FORWARDED: &[Route] = &[Route::OneShard, Route::AcrossShards];
/// Takes several milliseconds.
const SLOW: &str = "for _ = 1, 3e6 do end return redis.call('INCR', KEYS[2])";
/// Never ends, and has written by then.
const ENDLESS: &str = "redis.call('SET', KEYS[2], 'x') while true do end";

#[test]
fn a_script_stays_within_the_databases_of_its_user() {
    check(ALL_ROUTES, |case| {
        let text = "redis.call('SELECT', 1) return redis.call('EXISTS', KEYS[2])";
        let refusal = case.run_reported(&mut case.log_in("tenant"), &[&eval(text)]);
        assert_eq!(case.n_refusals(), [0, 1, 0]);
        assert!(refusal.contains("no permissions to access database 1"), "{refusal}");
        // A script that has been refused something is not forwarded for a while.
        let other = eval(&format!("{text} -- allowed"));
        assert_eq!(case.run(&mut case.log_in("app"), &[&other]), "0");
    });
}

#[test]
fn a_confined_user_publishes_and_counts_in_its_private_channels() {
    check(ALL_ROUTES, |case| {
        let channel = case.user("news");
        let mut subscribers = ["tenant", "app", "other"].map(|name| case.log_in(name));
        for subscriber in &mut subscribers {
            subscriber.call(&format!("SUBSCRIBE {channel}"));
        }
        for (name, n_subscribers) in [("tenant", 1), ("app", 2)] {
            let mut client = case.log_in(name);
            let script = eval(&format!("return redis.call('PUBLISH', '{channel}', '{name}')"));
            assert_eq!(case.run(&mut client, &[&script]), n_subscribers.to_string());
            let count = format!("PUBSUB|NUMSUB|{channel}");
            let reply = case.run(&mut client, &["MULTI", "MSET|$shared|x|$own|x", &count, "EXEC"]);
            assert_eq!(reply, format!("[OK [{channel} {n_subscribers}]]"));
        }
        for (subscriber, publisher) in subscribers.iter_mut().zip(["tenant", "app", "app"]) {
            subscriber.expect([format!("[message {channel} {publisher}]")]);
        }
    });
}

/// Lua that tries what the rules of the user `shop` allow and forbid.
const TRIES: &str = "redis.call('SET', keys[2], 'x') return { \
    #arguments, \
    redis.pcall('GET', keys[2] .. 'secret').err:match('secret. key'), \
    redis.pcall('SET', 'secret', 'x').err:match('secret. key'), \
    redis.pcall('INCR', keys[2]).err:match('incr. command'), \
    redis.pcall('PUBLISH', 'billing.a', 'x').err:match('billing.a. channel'), \
    redis.acl_check_cmd('GET', 'a'), redis.acl_check_cmd('GET', 'secret') }";
const TRIED: &str = "[0 secret' key secret' key incr' command billing.a' channel 1 nil]";

#[test]
fn the_rules_of_a_user_hold_in_scripts_and_transactions() {
    check(&[], |case| {
        let script = eval(&format!("local keys, arguments = KEYS, ARGV {TRIES}"));
        let mut client = case.log_in("shop");
        assert_eq!(case.run_reported(&mut client, &[&script]), TRIED);
        assert_eq!(case.n_refusals(), [1, 2, 1]);
        assert_eq!(
            case.run_reported(&mut client, &["MULTI", &script, "EXEC"]),
            format!("[{TRIED}]")
        );
        assert_eq!(case.n_refusals(), [2, 4, 2]);
        let expected = format!(
            "[[count 2 reason channel context lua object billing.a username {} ",
            case.user("shop")
        );
        let log = case.admin.call("ACL LOG");
        assert!(log.starts_with(&expected), "{log}");
    });
}

#[test]
fn the_rules_of_a_user_hold_in_functions() {
    check(&[], |case| {
        let library = format!(
            "#!lua name=l\nredis.register_function('f', function(keys, arguments) {TRIES} end)"
        );
        assert_eq!(case.admin.call_with(&["FUNCTION", "LOAD", "REPLACE", &library]), "l");
        // A nominee hands back a call whose library it has not read.
        for router in &case.cluster.nominees {
            log_in(router, "ops").call("FUNCTION LIST");
        }
        assert_eq!(case.run_reported(&mut case.log_in("shop"), &["FCALL|f|2|$shared|$own"]), TRIED);
        assert_eq!(case.n_refusals(), [1, 2, 1]);
    });
}

#[test]
fn the_script_of_a_read_only_role_cannot_write() {
    check(ALL_ROUTES, |case| {
        let script = eval("return redis.call('SET', KEYS[2], 'x')");
        let refusal = case.run_reported(&mut case.log_in("reader"), &[&script]);
        assert_eq!(case.n_refusals(), [1, 0, 0]);
        assert!(refusal.contains("not allowed from read-only scripts"), "{refusal}");
        assert_eq!(case.admin.call(&format!("EXISTS {}", case.own)), "0");
    });
}

#[test]
fn a_script_learns_what_the_role_of_its_caller_allows() {
    check(&[], |case| {
        let script = eval(
            "local may = redis.acl_check_cmd return { may('GET', 'k'), may('PUBLISH', 'c', 'm'), \
             may('SELECT', 1), may('FLUSHDB'), may('FLUSHALL') }",
        );
        for (user, expected) in [
            ("reader", "[1 nil 1 nil nil]"),
            ("app", "[1 1 1 nil nil]"),
            ("tenant", "[1 1 nil 1 nil]"),
        ] {
            assert_eq!(case.run_reported(&mut case.log_in(user), &[&script]), expected, "{user}");
        }
        assert_eq!(case.run_reported(&mut log_in(&case.origin, "ops"), &[&script]), "[1 1 1 1 1]");
        assert_eq!(case.n_refusals(), [0; 3], "a question is no refusal");
    });
}

#[test]
fn the_write_of_an_undeclared_audited_key_is_logged_once_unless_it_is_aborted() {
    check(&[], |case| {
        let mut client = case.log_in("app");
        let write =
            "redis.call('SET', KEYS[2] .. 'pay', 'x') redis.call('SET', KEYS[2] .. 'y', 'x')";
        let aborted = eval(&format!("{write} redis.call('FT.INFO', 'x')"));
        assert!(case.run_reported(&mut client, &[&aborted]).starts_with("-ERR"));
        assert_eq!(case.run_reported(&mut client, &[&eval(write)]), "nil");
        // Entries are written in order, so this one is the last.
        assert_eq!(client.call("DEL lastpay"), "0");
        let mut logged = Vec::new();
        until("the entries are written", || {
            let overview: Json = serde_json::from_str(&get(&case.origin, "/overview")).unwrap();
            let entries = overview["audit"].as_array().into_iter().flatten();
            let own = entries.filter(|it| it["user"] == case.user("app"));
            logged = own
                .map(|it| format!("{} {} {}", it["action"], it["object"], it["outcome"]))
                .collect();
            logged.first().is_some_and(|latest| latest.contains("lastpay"))
        });
        assert_eq!(logged[1..], [format!(r#""set" "{}pay" "ok""#, case.own)]);
    });
}

#[test]
fn with_no_touch_only_touch_counts_as_an_access() {
    check(ONE_SHARD, |case| {
        let mut client = case.log_in("app");
        let frequency = format!("OBJECT FREQ {}", case.own);
        assert_eq!(client.call(&format!("SET {} x", case.own)), "OK");
        let [read, touch] =
            ["GET", "TOUCH"].map(|name| eval(&format!("return redis.call('{name}', KEYS[2])")));
        let queued = ["MULTI", "SET|$shared|x", "GET|$own", "EXEC"];
        for (setting, commands, touches) in [
            ("ON", &[&*read][..], false),
            ("ON", &queued, false),
            ("ON", &[&*touch], true),
            ("OFF", &[&*read], true),
        ] {
            assert_eq!(client.call(&format!("CLIENT NO-TOUCH {setting}")), "OK");
            let before = case.admin.call(&frequency);
            case.run(&mut client, commands);
            assert_eq!(case.admin.call(&frequency) != before, touches, "{setting} {commands:?}");
        }
    });
}

/// Checks that the next invalidation is for a later write of another client, to a key in the slot
/// of the case's own.
fn expect_no_invalidation(case: &mut Case<'_>, client: &mut Client, suffix: usize) {
    let later = format!("{}{suffix}", case.own);
    // This waits until the shard has applied the intents.
    assert_eq!(case.admin.call(&format!("EXISTS {}", case.own)), "1");
    assert_eq!(client.call(&format!("EXISTS {later}")), "0");
    assert_eq!(case.admin.call(&format!("SET {later} x")), "OK");
    assert_eq!(client.value(), invalidation(later));
}

fn invalidation(key: String) -> Value {
    let keys = Value::Array(Some(vec![Value::Bulk(Some(key.into()))]));
    Value::Push(vec![Value::Bulk(Some("invalidate".into())), keys])
}

#[test]
fn no_loop_hides_the_writes_of_its_client() {
    check(ONE_SHARD, |case| {
        let mut client = case.log_in("app");
        client.call("HELLO 3");
        let tracking = format!("CLIENT TRACKING ON BCAST PREFIX {} NOLOOP", case.own);
        assert_eq!(client.call(&tracking), "OK");
        // The shard with the larger write commits it at once, and the other stores an intent.
        let large = "x".repeat(100);
        let commands = [
            format!("MSET|$shared|x|$own|{large}"),
            format!("MSET|$shared|{large}|$own|x"),
            eval("return redis.call('EXPIRE', KEYS[2], 1000)"),
        ];
        for (number, command) in commands.iter().enumerate() {
            assert!(!case.run(&mut client, &[command]).starts_with('-'));
            expect_no_invalidation(case, &mut client, number);
        }
        assert_eq!(case.run(&mut case.log_in("other"), &["MSET|$shared|x|$own|x"]), "OK");
        assert_eq!(client.value(), invalidation(case.own.clone()));
    });
}

/// Such a script runs as a transaction on its client's own router, which must learn what it reads.
#[test]
fn no_loop_hides_the_writes_of_a_tracked_script() {
    check(&[], |case| {
        let mut client = case.log_in("app");
        client.call("HELLO 3");
        assert_eq!(client.call("CLIENT TRACKING ON NOLOOP"), "OK");
        // The shared key is not declared, because the client would then hear of others' writes.
        let script =
            "EVAL|redis.call('DEL', ARGV[1]) return redis.call('INCR', KEYS[1])|1|$own|$shared";
        case.send(&mut client, &["GET|$own", script]);
        client.expect(["null", "1"]);
        expect_no_invalidation(case, &mut client, 0);
        assert_eq!(case.admin.call(&format!("DEL {}", case.own)), "1");
        assert_eq!(client.value(), invalidation(case.own.clone()));
    });
}

#[test]
fn the_slow_log_lists_a_script_once_with_its_client_and_user() {
    check(NOT_FORWARDED, |case| {
        for command in ["CONFIG SET slowlog-log-slower-than 1000", "SLOWLOG RESET"] {
            assert_eq!(case.admin.call(command), "OK");
        }
        case.admin.call("LATENCY RESET");
        let mut client = case.log_in("app");
        assert_eq!(client.call("CLIENT SETNAME culprit"), "OK");
        // The script still counts for the user who has sent it.
        let auth = format!("AUTH|{}|pw", case.user("other"));
        assert_eq!(case.run(&mut client, &[&eval(SLOW), &auth]), "OK");

        let address = client.stream().local_addr().expect("an address");
        let log = case.admin.call("SLOWLOG GET -1");
        assert_eq!(log.matches("[EVAL ").count(), 1, "{log}");
        assert!(log.contains(&format!("{}] {address} culprit]", case.own)), "{log}");
        for nominee in &case.cluster.nominees {
            assert!(!log_in(nominee, "ops").call("SLOWLOG GET -1").contains("[EVAL "));
        }
        let overview: Json = serde_json::from_str(&get(&case.origin, "/overview")).unwrap();
        assert_eq!(overview["slow_commands"][0]["user"], case.user("app"));
        assert!(case.admin.call("LATENCY LATEST").starts_with("[[command "));
    });
}

#[test]
fn a_request_counts_once_in_the_load_of_its_user() {
    check(NOT_FORWARDED, |case| {
        let started = std::time::Instant::now();
        assert_eq!(case.run(&mut case.log_in("app"), &[&eval(SLOW)]), "1");
        let elapsed = started.elapsed().as_secs_f64();
        let load = |router| {
            let metrics = get(router, "/metrics");
            ["commands", "execution_seconds"].map(|name| {
                let start =
                    format!("ringkv_router_user_{name}_total{{user=\"{}\"}} ", case.user("app"));
                let value = metrics.lines().find_map(|line| line.strip_prefix(&start));
                value.expect("a sample").to_owned()
            })
        };
        until("the worker has reported its count", || load(&case.origin)[0] != "0");
        let [n_commands, seconds] = load(&case.origin);
        assert_eq!(n_commands, "1");
        assert_eq!(case.cluster.nominees.each_ref().map(load), [["0", "0.0"]; 4]);
        assert!((0.001..elapsed).contains(&seconds.parse().unwrap()), "{seconds} of {elapsed} s");
    });
}

/// What all routers say about aborted and limited scripts.
fn statuses(case: &Case<'_>) -> String {
    case.cluster.nominees.iter().chain([&case.origin]).map(|it| get(it, "/status")).collect()
}

#[test]
fn an_aborted_script_is_blamed_on_its_user() {
    const UNSUPPORTED: &str = "redis.call('FT.INFO', 'x')";
    check(NOT_FORWARDED, |case| {
        assert!(case.run(&mut case.log_in("app"), &[&eval(UNSUPPORTED)]).starts_with("-ERR"));
        let sha = script_sha(UNSUPPORTED.as_bytes());
        let cause = format!("the script {sha} of user {}", case.user("app"));
        until(&cause, || statuses(case).contains(&cause));
    });
}

#[test]
fn a_user_can_kill_only_its_own_scripts() {
    check(NOT_FORWARDED, |case| {
        let [mut caller, mut colleague, mut stranger] =
            ["app", "app", "other"].map(|name| case.log_in(name));
        let reply = case.run_during(&mut caller, &[&eval(ENDLESS)], || {
            until("the script is killed", || {
                assert!(stranger.call("FUNCTION KILL").starts_with("-NOTBUSY"));
                colleague.call("FUNCTION KILL") == "OK"
            });
        });
        assert!(reply.starts_with("-ERR Script killed by user"), "{reply}");
        assert_eq!(case.admin.call(&format!("EXISTS {}", case.own)), "0");
    });
}

#[test]
fn a_killed_client_takes_its_requests_with_it() {
    check(NOT_FORWARDED, |case| {
        let mut client = case.log_in("app");
        until("no earlier script counts", || !shell::busy::is_busy());
        case.send(&mut client, &[&eval(ENDLESS), "MSET|$shared|x|$own|x"]);
        until("the script runs", shell::busy::is_busy);
        case.admin.call(&format!("CLIENT KILL USER {}", case.user("app")));
        client.expect_closed();
        assert_eq!(case.admin.call(&format!("EXISTS {}", case.own)), "0");
        // A process that had not heard of the kill would have run the script to its time limit.
        let statuses = statuses(case);
        assert!(!statuses.contains("ScriptsAborted"), "{statuses}");
    });
}
