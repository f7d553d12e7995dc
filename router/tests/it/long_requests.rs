//! Requests that block a shard: how they are named, stopped and limited.

use resp::redis::script_sha;
use serde_json::Value;
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::{Client, until};

use crate::world::{World, key_in, keys_in, part};

/// Never ends, and has written by then.
const ENDLESS: &str = "redis.call('set',KEYS[1],'x')while(true)do end";
const USERS: &str = "app write pw\nother write pw\nops admin pw\n";

fn start(shard_count: usize) -> (World, TempDir) {
    let dir = TempDir::new().expect("a directory");
    write_users(&dir, USERS);
    let users =
        UsersFile::open(dir.path().join("users"), NoPassword::Refused).expect("valid users");
    let world = World::start_with(shard_count, |config| {
        config.users = Some(users);
        config.options.metrics_user_names = true;
    });
    world.bypass_proxies();
    (world, dir)
}

fn write_users(dir: &TempDir, users: &str) {
    std::fs::write(dir.path().join("new"), users).expect("written");
    std::fs::rename(dir.path().join("new"), dir.path().join("users")).expect("renamed");
}

fn log_in(world: &World, user: &str) -> Client {
    let mut client = world.client();
    assert_eq!(client.call(&format!("AUTH {user} pw")), "OK");
    client
}

/// Sends commands whose words are separated by `|`.
fn send(client: &mut Client, commands: &[&str]) {
    let frame = |line: &&str| resp::Command::new(&Vec::from_iter(line.split('|'))).into_raw();
    client.send_raw(&Vec::from_iter(commands.iter().map(frame)).concat());
}

fn endless(keys: &[&str]) -> String {
    format!("EVAL|{ENDLESS}|{}|{}", keys.len(), keys.join("|"))
}

fn endless_sha() -> String {
    script_sha(ENDLESS.as_bytes())
}

/// The router has no relay, so it cannot rule out clients of other routers.
fn kill_app(admin: &mut Client) {
    assert!(admin.call("CLIENT KILL USER app").contains("killed at least 1 "));
}

fn get_as(world: &World, user: &str, path: &str) -> Value {
    let credentials = match user {
        "ops" => "Basic b3BzOnB3",
        _ => "Basic b3RoZXI6cHc=",
    };
    let response = world.http("GET", path, &[("Authorization", credentials)], b"");
    serde_json::from_str(&response.body).expect("JSON")
}

/// The problem of this kind in a response, as JSON text, or an empty string.
fn problem(response: &Value, kind: &str) -> String {
    let mut problems = response["problems"].as_array().into_iter().flatten();
    problems.find(|it| it["kind"] == kind).map(Value::to_string).unwrap_or_default()
}

#[test]
fn a_killed_script_changes_nothing_on_a_shard_or_in_a_router() {
    let (world, _dir) = start(2);
    let mut ops = log_in(&world, "ops");
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    assert!(ops.call("SCRIPT KILL").starts_with("-NOTBUSY"));
    for (users, keys, kill) in [
        (["app", "other"], &[&*near][..], "SCRIPT KILL"),
        (["other", "app"], &[&near, &far], "FUNCTION KILL"),
    ] {
        let [mut caller, mut stranger] = users.map(|user| log_in(&world, user));
        send(&mut caller, &[&endless(keys)]);
        until("the script is killed", || {
            assert!(stranger.call("FUNCTION KILL").starts_with("-NOTBUSY"), "it is another user's");
            ops.call(kill) == "OK"
        });
        let reply = caller.reply();
        assert!(reply.starts_with("-ERR Script killed by user"), "{reply}");
        assert_eq!(caller.call(&format!("GET {near}")), "nil");
    }
}

#[test]
fn a_blocked_shard_is_a_problem_whose_cause_only_an_admin_sees() {
    let (world, _dir) = start(1);
    let [mut app, mut ops] = ["app", "ops"].map(|user| log_in(&world, user));
    send(&mut app, &[&endless(&["k"]), &endless(&["k"])]);
    let cause = format!("the script {} of user app", endless_sha());
    until(&cause, || problem(&get_as(&world, "ops", "/status"), "ShardBlocked").contains(&cause));
    world.until_metrics("shard_blocked{server=\"kv-0\"} 1");
    assert_eq!(world.get("/readyz").status, 200);
    for path in ["/status", "/overview", "/health"] {
        let mut shown = String::new();
        until(path, || {
            shown = problem(&get_as(&world, "other", path), "ShardBlocked");
            shown.contains("shard kv-0")
        });
        assert!(!shown.contains("app") && !shown.contains(&endless_sha()), "{shown}");
    }
    kill_app(&mut ops);
    world.until_metrics("shard_blocked{server=\"kv-0\"} 0");
}

#[test]
fn a_rule_that_allows_a_kill_reaches_the_scripts_of_other_users() {
    let (world, dir) = start(1);
    write_users(&dir, &format!("{USERS}user oncall on >pw -@all +script|kill +function|kill\n"));
    until("the user exists", || world.client().call("AUTH oncall pw") == "OK");
    for (user, kill) in [("app", "SCRIPT KILL"), ("other", "FUNCTION KILL")] {
        let [mut victim, mut oncall] = [user, "oncall"].map(|user| log_in(&world, user));
        send(&mut victim, &[&endless(&["k"])]);
        until("the script is killed", || oncall.call(kill) == "OK");
        assert!(victim.reply().starts_with("-ERR Script killed by user"));
    }
}

#[test]
fn the_queued_commands_of_a_killed_client_or_a_removed_user_do_not_start() {
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let [increment, mset] = [format!("INCR|{near}"), format!("MSET|{near}|1|{far}|1")];
    let second = keys_in(part(0, 2)).nth(1).unwrap();
    for (is_removed, keys) in [(false, &[&*near, &second][..]), (true, &[&near])] {
        let (world, dir) = start(2);
        let [mut app, mut ops] = ["app", "ops"].map(|user| log_in(&world, user));
        until("no earlier script counts", || !shell::busy::is_busy());
        send(&mut app, &[&endless(keys), &increment, &endless(keys), &mset]);
        until("the script runs", shell::busy::is_busy);
        if is_removed {
            write_users(&dir, "ops admin pw\n");
            app.reply();
            // The commands that the router has not accepted yet get no reply.
            while let Ok(reply) = app.try_value() {
                let reply = testkit::show(&reply);
                assert!(
                    reply.contains("user removed") || reply.starts_with("-TRYAGAIN"),
                    "{reply}"
                );
            }
        } else {
            kill_app(&mut ops);
            app.expect_closed();
        }
        assert_eq!(ops.call(&format!("MGET {near} {far}")), "[nil nil]");
    }
}

#[test]
fn a_script_that_keeps_overrunning_is_limited_and_spares_the_others() {
    let (world, _dir) = start(1);
    let [mut first, mut second, mut ops] = ["app", "app", "ops"].map(|user| log_in(&world, user));
    send(&mut first, &[&endless(&["k"])]);
    until("the script is killed", || ops.call("SCRIPT KILL") == "OK");
    first.reply();
    until("a call is aborted at the short limit", || {
        send(&mut second, &[&endless(&["k"])]);
        let reply = second.reply();
        assert!(reply.contains("limited to 250 ms"), "{reply}");
        reply.contains("was aborted")
    });
    assert_eq!(second.call("EVAL return(1) 1 k"), "1");
    let cause = format!("the script {} of user app", endless_sha());
    until(&cause, || problem(&get_as(&world, "ops", "/status"), "ScriptsLimited").contains(&cause));
}

#[test]
fn the_status_counts_the_scripts_that_shards_and_routers_have_aborted() {
    const UNSUPPORTED: &str = "redis.call('FT.INFO','x')";
    let (world, _dir) = start(2);
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut app = log_in(&world, "app");
    for keys in [format!("1 {near}"), format!("2 {near} {far}")] {
        // Neither an ordinary error nor a refusal that was caught counts.
        for script in [UNSUPPORTED, "error('own')", "redis.pcall('FT.INFO','x')"] {
            app.call(&format!("EVAL {script} {keys}"));
        }
        app.send_all(["MULTI", &format!("EVAL {UNSUPPORTED} {keys}"), "EXEC"]);
        app.expect(["OK", "QUEUED"]);
        assert!(app.reply().starts_with("-EXECABORT"));
    }
    until("they are counted", || world.get("/health").body.contains("4 scripts were aborted"));
    let remedy = problem(&get_as(&world, "ops", "/status"), "ScriptsAborted");
    let cause = format!("the script {} of user app", script_sha(UNSUPPORTED.as_bytes()));
    assert!(remedy.contains(&cause) && remedy.contains("does not support search"), "{remedy}");
}

#[test]
fn the_slow_log_and_the_figures_of_users_blame_the_script_and_not_its_victims() {
    let (world, _dir) = start(1);
    let [mut app, mut other, mut ops] = ["app", "other", "ops"].map(|user| log_in(&world, user));
    assert_eq!(ops.call("CONFIG SET slowlog-log-slower-than 100000"), "OK");
    assert_eq!(ops.call("CONFIG GET slowlog-log-slower-than"), "[slowlog-log-slower-than 100000]");
    assert_eq!(app.call("SELECT 2"), "OK");
    send(&mut app, &[&endless(&["k"])]);
    until("the script runs", shell::busy::is_busy);
    other.send_all(["GET victim"; 20]);
    until("the script is killed", || ops.call("SCRIPT KILL") == "OK");
    app.reply();
    other.expect(["nil"; 20]);

    let overview = get_as(&world, "ops", "/overview");
    let slow = overview["slow_commands"].as_array().unwrap();
    let script = slow.iter().find(|it| it["user"] == "app").expect("the script");
    assert!(script["command"].as_str().unwrap().starts_with("EVAL") && script["database"] == 2);
    assert!(slow.len() < 10, "the GETs have only waited: {slow:?}");
    let users = &overview["users"];
    assert_eq!([&users[0]["name"], &users[0]["connections"]], [&Value::from("app"), &1.into()]);
    let own = get_as(&world, "other", "/status")["users"].clone();
    assert!(own[0]["name"] == "other" && own[0]["commands_per_second"].as_f64() > Some(0.0));
    assert_eq!(own.as_array().map(Vec::len), Some(1));
    world.until_metrics("user_commands_total{user=\"other\"} 20");
}

#[test]
fn the_threshold_of_the_slow_log_ranges_from_everything_to_nothing() {
    let world = World::start(2);
    world.bypass_proxies();
    let mut client = world.client();
    let mset = format!("MSET {} 1 {} 2", key_in(part(0, 2)), key_in(part(1, 2)));
    for (threshold, n_entries) in [("-1", "0"), ("0", "3")] {
        assert_eq!(client.call(&format!("CONFIG SET slowlog-log-slower-than {threshold}")), "OK");
        ["GET k", &mset, "KEYS pattern*"].into_iter().for_each(|line| drop(client.call(line)));
        assert_eq!(client.call("SLOWLOG LEN"), n_entries);
    }
    assert!(client.call("SLOWLOG GET 1").contains("[KEYS pattern*]"));
    assert!(client.call("CONFIG SET slowlog-log-slower-than x").starts_with("-ERR"));
    assert!(!world.get("/metrics").body.contains("user=\""), "names are exported only on request");
}
