//! The audit log of `ringkv local`.

use resp::commands::Role;
use resp::redis::script_sha;
use testkit::until;

use super::{CANARY, Client, Cluster, USERS, WireReplies as _, basic, request};
use crate::{PROGRAM, isolated};

/// Waits for a line that has all these parts.
fn expect_entry(cluster: &Cluster, parts: &[&str]) {
    let has_all = |line: &str| line.contains(" audit ") && parts.iter().all(|it| line.contains(it));
    until(&parts.join(" "), || cluster.local.output().lines().any(has_all));
}

fn count_entries(cluster: &Cluster, part: &str) -> usize {
    cluster.local.output().lines().filter(|it| it.contains(" audit ") && it.contains(part)).count()
}

#[test]
fn administration_is_recorded_by_default_and_refusals_are_summed() {
    let mut cluster = Cluster::start("");
    let mut admin = cluster.client(Role::Admin);
    let address = format!("client=\"{}\"", admin.stream().local_addr().expect("an address"));
    admin.check(&[
        ("CLIENT SETNAME on\"call", "+OK"),
        (&format!("SET k {CANARY}"), "+OK"),
        (&format!("ACL SETUSER temp on >{CANARY}"), "+OK"),
        (&format!("CONFIG SET requirepass {CANARY}"), "-ERR"),
        ("CLIENT KILL ADDR a\nforged", ":0"),
        ("FLUSHALL", "+OK"),
    ]);
    let who = [&address, "user=\"admin\"", "protocol=\"RESP\"", r#"client_name="on\"call""#];
    for what in [
        r#"action="flushall" outcome="ok""#,
        r#"action="acl|setuser" object="temp" outcome="ok""#,
        r#"action="config|set" object="requirepass" outcome="ERR""#,
    ] {
        expect_entry(&cluster, &[&who[..], &[what]].concat());
    }
    let send = |role, line, body| request(cluster.local.http, &basic(role), line, body).0;
    assert_eq!(send("admin:pw-admin", "POST /pipeline", "SELECT 2\r\nFLUSHDB\r\n"), 200);
    let reserved = "SELECT 18\r\nFLUSHALL\r\nDEL ringkv:users\r\n";
    assert_eq!(send("admin:pw-admin", "POST /pipeline", reserved), 200);
    expect_entry(&cluster, &[r#"protocol="HTTP" database=18 action="flushall""#]);
    expect_entry(&cluster, &[r#"action="del" object="ringkv:users""#]);
    assert_eq!(send("admin:pw-admin", "POST /scale", "?"), 400);
    assert_eq!(send("write:pw-write", "POST /scale", "?"), 403);
    expect_entry(&cluster, &[r#"user="admin" protocol="HTTP" database=2 action="flushdb""#]);
    expect_entry(&cluster, &["user=\"admin\"", r#"action="POST /scale" outcome="400""#]);
    expect_entry(&cluster, &["user=\"write\"", r#"action="POST /scale" outcome="NOPERM""#]);

    cluster.write("password", "pw-admin");
    for file in ["one.rdb", "two.rdb"] {
        let mut export = isolated(PROGRAM);
        export.args(["export", file, "--user=admin", "--password-file=password", "--url"]);
        let export = export.arg(cluster.local.url()).current_dir(cluster.dir.path());
        let child = export.spawn().expect("the program starts");
        let name = format!("client_name=\"ringkv export (process {})\"", child.id());
        assert!(child.wait_with_output().expect("an exit").status.success());
        expect_entry(
            &cluster,
            &["user=\"admin\"", &name, r#"action="POST /snapshots""#, r#"outcome="ok""#],
        );
    }

    cluster.write("users", &USERS.replace("write write", "write admin"));
    expect_entry(&cluster, &[r#"action="user changed" object="write""#]);
    cluster.client(Role::Read).check(&[("DEL k", "-NOPERM"); 50]);
    cluster.local.stop().expect("a clean stop");
    expect_entry(&cluster, &["user=\"read\"", r#"action="del" outcome="NOPERM" count=49"#]);
    assert_eq!(["\"del\"", "\"set\"", "login"].map(|it| count_entries(&cluster, it)), [3, 0, 0]);
    let log = cluster.local.output();
    assert!(!log.contains(CANARY) && !log.contains("\nforged"), "{log}");
}

#[test]
fn logins_and_the_writes_of_some_keys_can_be_added() {
    let cluster = Cluster::with_shards(2, "--audit-logins --audit-keys pay:*");
    let mut writer: Client = cluster.client(Role::Write);
    writer.check(&[
        (&format!("MSET other {CANARY} pay:1 {CANARY}"), "+OK"),
        ("SET other x", "+OK"),
        ("GET pay:1", "$"),
        ("MULTI", "+OK"),
        ("UNLINK pay:1", "+QUEUED"),
        ("EXEC", "*1"),
    ]);
    assert_eq!(
        request(cluster.local.http, &basic("write:pw-write"), "PUT /kv/pay:2", CANARY).0,
        201
    );
    for what in [
        r#"action="login" outcome="ok""#,
        r#"action="mset" object="pay:1" outcome="ok""#,
        r#"action="unlink" object="pay:1" outcome="ok""#,
        r#"action="PUT /kv/{*key}" object="pay:2" outcome="ok""#,
    ] {
        expect_entry(&cluster, &["user=\"write\"", what]);
    }
    assert_eq!(["pay:", "other", CANARY].map(|part| count_entries(&cluster, part)), [3, 0, 0]);
}

#[test]
fn each_command_of_a_transaction_has_its_own_outcome() {
    let mut cluster = Cluster::with_shards(2, "--audit-keys pay:*");
    let [mut writer, mut rival] = [(); 2].map(|()| cluster.client(Role::Write));
    let (multi, queued) = (("MULTI", "+OK"), "+QUEUED");
    writer.check(&[multi, ("MGET a b", queued), ("SET pay:ran x", queued), ("PING", queued)]);
    writer.check(&[("LPUSH pay:ran x", queued), ("DEL pay:later", queued), ("EXEC", "*5")]);
    for (hello, null, key) in [("HELLO 2", "*-1", "pay:two"), ("HELLO 3", "_", "pay:three")] {
        writer.check(&[(hello, ""), ("WATCH w", "+OK")]);
        rival.check(&[("INCR w", ":")]);
        writer.check(&[multi, (&format!("DEL {key}"), queued), ("EXEC", null)]);
    }
    writer.check(&[multi, ("DEL pay:discarded", queued), ("DISCARD", "+OK")]);
    writer.check(&[multi, ("DEL pay:before", queued), ("GET", "-ERR"), ("DEL pay:after", queued)]);
    writer.check(&[("EXEC", "-EXECABORT"), multi, ("DEL pay:left", queued), ("QUIT", "+OK")]);
    expect_entry(&cluster, &["pay:left"]);
    cluster.local.stop().expect("a clean stop");
    let log = cluster.local.output();
    let entries = log.lines().filter(|line| line.contains(" audit ") && line.contains("pay:"));
    let entries = entries.filter_map(|line| Some(line.split_once("action=")?.1.replace('"', "")));
    assert_eq!(
        Vec::from_iter(entries),
        [
            "set object=pay:ran outcome=ok",
            "lpush object=pay:ran outcome=WRONGTYPE",
            "del object=pay:later outcome=ok",
            "del object=pay:two outcome=aborted",
            "del object=pay:three outcome=aborted",
            "del object=pay:discarded outcome=aborted",
            "del object=pay:before outcome=EXECABORT",
            "del object=pay:after outcome=EXECABORT",
            "del object=pay:left outcome=aborted",
        ]
    );
}

#[test]
fn a_script_is_named_beside_its_refusals_and_its_undeclared_writes() {
    let users = "user shop on >pw ~pay:* +@all\n";
    let cluster = Cluster::with_users(users, 1, "--audit-keys pay:*");
    let text =
        "redis.call('DEL',KEYS[1],ARGV[1])redis.pcall('GET','secret')redis.pcall('GET','secret')";
    let mut shop = cluster.log_in("shop pw").expect("a valid login");
    shop.check(&[(&format!("EVAL {text} 1 pay:declared pay:other"), "$-1")]);
    let sha = script_sha(text.as_bytes());
    for what in [
        format!(r#"action="eval {sha}" object="pay:declared" outcome="ok""#),
        format!(r#"action="del" object="pay:other" outcome="ok" script="{sha}""#),
        format!(r#"action="get" object="secret" outcome="NOPERM" script="{sha}" count=2"#),
    ] {
        expect_entry(&cluster, &["user=\"shop\"", &what]);
    }
}
