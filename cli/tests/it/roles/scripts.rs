//! What the scripts of each role can reach, and which of them the cluster stores.

use resp::commands::Role;
use resp::redis::{SCRIPT_DATABASE, script_sha};
use testkit::{Command, until};

use super::{Cluster, WireReplies as _, basic, request};

const READS: &str = "return(redis.call('GET',KEYS[1]))";
const WRITES: &str = "return(redis.call('INCR',KEYS[1]))";
const READ_ONLY: &str = "-ERR Write commands are not allowed from read-only scripts";

#[test]
fn the_scripts_of_a_reader_read_but_do_not_write() {
    let cluster = Cluster::start("");
    let (mut reader, mut writer) = (cluster.client(Role::Read), cluster.client(Role::Write));
    let [reads, writes] = [READS, WRITES].map(|text| script_sha(text.as_bytes()));
    // The reader's first EVALSHA has to fetch the script, which the router has not cached.
    let store = format!("SELECT {SCRIPT_DATABASE}\r\nSET {writes} \"{WRITES}\"\r\n");
    let stored = request(cluster.local.http, &basic("admin:pw-admin"), "POST /pipeline", &store);
    assert_eq!(stored, (200, "+OK\r\n+OK\r\n".to_owned()));
    writer.check(&[("SET k 1", "+OK")]);
    for (command, expected) in [
        (format!("EVALSHA {writes} 1 k"), READ_ONLY),
        (format!("evalsha {writes} 1 k"), READ_ONLY),
        (format!("eval {WRITES} 1 k"), READ_ONLY),
        (format!("EVAL #!lua\n{WRITES} 1 k"), "-ERR Can not execute a script with write flag"),
        (format!("EVALSHA {reads} 1 k"), "-NOSCRIPT"),
        (format!("EVAL {READS} 1 k"), "$1 1"),
        (format!("EVALSHA {reads} 1 k"), "$1 1"),
    ] {
        let in_array = format!("*1 {expected}");
        reader.check(&[(&command, expected), ("MULTI", "+OK"), (&command, "+QUEUED")]);
        reader.check(&[("EXEC", &in_array)]);
    }
    writer.check(&[(&format!("EVALSHA {writes} 1 k"), ":2")]);
}

#[test]
fn an_open_connection_stops_a_script_on_its_own_thread() {
    // The shard and all clients share one thread, and only a kill ends the script in time.
    let cluster = Cluster::start("--router-threads 1 --max-script-ms 60000");
    for (number, kill) in
        ["SCRIPT KILL", "CLIENT KILL ID {id}", "CLIENT KILL {address}"].into_iter().enumerate()
    {
        let [mut victim, mut admin] = [Role::Write, Role::Admin].map(|role| cluster.client(role));
        let id = victim.call("CLIENT ID");
        let address = victim.stream().local_addr().expect("an address").to_string();
        let endless = format!(
            "redis.call('SET', 'k', 1) redis.log(0, 'started-' .. {number}) while true do end"
        );
        victim.send_raw(Command::new(&["EVAL", &endless, "1", "k"]).raw());
        // A command that the worker reads together with the script would have to wait for it.
        until("the script runs", || cluster.local.output().contains(&format!("started-{number}")));
        assert!(admin.call(&format!("CLIENT LIST ID {id}")).contains("cmd=eval"));
        let kill = kill.replace("{id}", &id).replace("{address}", &address);
        until(&kill, || ["OK", "1"].contains(&admin.call(&kill).as_str()));
        assert!(victim.receive().is_none_or(|reply| reply.contains("killed")));
        admin.check(&[("EXISTS k", ":0")]);
    }
}

#[test]
fn a_reader_calls_only_read_only_functions_and_changes_no_library() {
    const LIBRARY: &str = "#!lua name=l\nlocal function f() return 1 end
        redis.register_function('w', f)
        redis.register_function{function_name='r', callback=f, flags={'no-writes'}}";
    let cluster = Cluster::start("");
    let mut reader = cluster.client(Role::Read);
    assert!(reader.send(&["FUNCTION", "LOAD", LIBRARY]).starts_with("-NOPERM"));
    assert_eq!(cluster.client(Role::Write).send(&["FUNCTION", "LOAD", LIBRARY]), "$1 l");
    for (command, expected) in [("FCALL r 0", ":1"), ("FCALL w 0", "-ERR Can not execute")] {
        reader.check(&[(command, expected), ("MULTI", "+OK"), (command, "+QUEUED")]);
        reader.check(&[("EXEC", &format!("*1 {expected}"))]);
    }
    reader.check(&[("FUNCTION LIST", "*1"), ("FUNCTION DELETE l", "-NOPERM")]);
}

#[test]
fn a_reader_cannot_write_across_shards() {
    const KEYS: &str = "a b c d e f g h";
    let cluster = Cluster::with_shards(2, "");
    let mut reader = cluster.client(Role::Read);
    let script = "redis.call('MGET',unpack(ARGV));return(redis.call('INCR',KEYS[1]))";
    for declared in ["1 a", &format!("8 {KEYS}")] {
        let command = format!("EVAL {script} {declared} {KEYS}");
        reader.check(&[(&command, READ_ONLY), ("MULTI", "+OK"), (&command, "+QUEUED")]);
        reader.check(&[("EXEC", &format!("*1 {READ_ONLY}"))]);
    }
    reader.check(&[(&format!("MSET {KEYS}"), "-NOPERM"), (&format!("EXISTS {KEYS}"), ":0")]);
}

#[test]
fn a_writer_cannot_reach_a_reserved_database() {
    let cluster = Cluster::start("");
    let mut writer = cluster.client(Role::Write);
    writer.check(&[("SET {k}a 1", "+OK")]);
    for line in ["SELECT 16", "MOVE {k}a 16", "COPY {k}a {k}b DB 18", "RINGKV.IN 16 SET {k}a 1"] {
        let from_script = format!("EVAL return(redis.call(unpack(ARGV))) 1 {{k}}a {line}");
        writer.check(&[(line, "-ERR "), (&from_script, "-ERR ")]);
    }
}

#[test]
fn the_scripts_of_a_reader_are_cached_but_not_stored() {
    let cluster = Cluster::start("");
    let is_stored = |text: &str| {
        let exists =
            format!("SELECT {SCRIPT_DATABASE}\r\nEXISTS {}\r\n", script_sha(text.as_ref()));
        request(cluster.local.http, &basic("admin:pw-admin"), "POST /pipeline", &exists).1
            == "+OK\r\n:1\r\n"
    };
    let (mut reader, mut writer) = (cluster.client(Role::Read), cluster.client(Role::Write));
    let by_sha = format!("EVALSHA {} 0", script_sha(b"return(1)"));
    reader.check(&[("SCRIPT LOAD return(1)", "$40 "), (&by_sha, ":1"), (&by_sha, ":1")]);
    reader.check(&[("EVAL return(2) 0", ":2"); 2]);
    reader.check(&[("EVAL return(3) 0", ":3"); 2]);
    // Scripts are stored in order, so the reader's would come before this one.
    writer.check(&[("EVAL return(3) 0", ":3"); 2]);
    until("the writer's script is stored", || is_stored("return(3)"));
    assert!(!is_stored("return(1)") && !is_stored("return(2)"));
}

#[test]
fn a_script_that_outlasts_the_lease_on_stored_users_logs_none_of_them_out() {
    /// Longer than that lease. Nothing shows that it has passed, unless the test fails.
    const SCRIPT_TIME: std::time::Duration = std::time::Duration::from_secs(12);
    for options in ["--router-threads 1", "--separate-processes"] {
        let cluster = Cluster::start(&format!("{options} --max-script-ms 60000"));
        cluster.client(Role::Admin).check(&[("ACL SETUSER app on >pw-app ~* +@all", "+OK")]);
        let mut runner = cluster.log_in("app pw-app").expect("a login");
        runner.send_raw(testkit::Command::new(&["EVAL", "while true do end", "1", "k"]).raw());
        std::thread::sleep(SCRIPT_TIME);
        cluster.log_in("app pw-app").expect("a login").check(&[("SCRIPT KILL", "+OK")]);
        assert!(runner.reply().starts_with('-'), "{options}");
        runner.check(&[("PING", "+PONG")]);
    }
}
