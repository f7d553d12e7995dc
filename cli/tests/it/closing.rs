//! Databases that are closed while they are filled, and what a restore refuses before it writes.

use axum::http::Method;
use bulk::Write;
use ring::DatabaseSet;
use router_protocol::settings::{Closure, Purpose};
use serde_json::Value;
use testkit::{TIMEOUT, until};

use crate::bulk::{client, http_client, string};
use crate::local::Cluster;

const OPTIONS: &str = "--shards 2 --max-value-bytes 1MiB";

#[track_caller]
fn assert_fails(cluster: &Cluster, arguments: &str, cause: &str) {
    let output = cluster.command(arguments).output().expect("runs");
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && message.contains(cause), "{output:?}");
}

/// Leaves a database as a killed command does.
async fn close(cluster: &Cluster, database: u8, purpose: Purpose, source: &str) {
    let (databases, closure) = (DatabaseSet::from_iter([database]), Closure::new(purpose, source));
    let closed = client(cluster).close(databases, closure, DatabaseSet::EMPTY).await;
    assert_eq!(closed.expect("closed"), databases);
    let key = Write::Insert(string(database.into(), "a", "1", None));
    client(cluster).write(&[key]).await.expect("written");
}

fn back_up(cluster: &Cluster) -> String {
    let created: Value = serde_json::from_str(&cluster.run("backup saved --json")).expect("JSON");
    created["id"].as_str().expect("an ID").to_owned()
}

#[tokio::test]
async fn no_command_reaches_a_closed_database_until_a_flush_gives_up() {
    let mut cluster = Cluster::start(OPTIONS);
    close(&cluster, 0, Purpose::Restore, "backup").await;
    cluster.local.restart().unwrap();
    let other = "SELECT 1\r\nSET k v\r\n";
    for (before, commands) in [
        ("", "GET a"),
        ("", "INCR a"),
        ("", "MSET a 1 b 2 c 3"),
        ("", "MGET a b c"),
        ("", "DBSIZE"),
        ("", "BLPOP queue 0"),
        ("", "MULTI\r\nSET a 2\r\nEXEC"),
        (other, "MOVE k 0"),
        (other, "COPY k copy DB 0"),
        (other, "MULTI\r\nDEL k\r\nSELECT 0\r\nSET a 2\r\nEXEC"),
        (other, r#"EVAL "redis.call('select', 0) return redis.call('get', 'a')" 0"#),
        (other, r#"EVAL "return redis.call('move', KEYS[1], 0)" 1 k"#),
    ] {
        let replies = cluster.send_commands(&format!("{before}{commands}"));
        let last = replies.lines().last().unwrap();
        assert!(last.starts_with('-') && last.contains("LOADING database 0"), "{commands}: {last}");
    }
    assert_eq!(cluster.send_commands("PUBLISH c m\r\nSELECT 1\r\nEXISTS k"), ":0\r\n+OK\r\n:1\r\n");
    for path in ["kv/a", "keys?database=0"] {
        let url = format!("http://127.0.0.1:{}/{path}", cluster.local.http);
        let client = http_client(&cluster);
        let response = client.send(Method::GET, &url, "".into(), TIMEOUT).await.unwrap();
        assert_eq!(response.status(), 503, "{path}: {response:?}");
    }
    let status = cluster.command("status").output().unwrap();
    assert!(String::from_utf8_lossy(&status.stdout).contains("LOADING"), "{status:?}");

    assert!(cluster.send_commands("SELECT 1\r\nFLUSHDB\r\nSELECT 0\r\nGET a").contains("LOADING"));
    assert_eq!(cluster.send_commands("FLUSHDB\r\nINCR a"), "+OK\r\n:1\r\n");
    cluster.stop();
}

#[tokio::test]
async fn a_followed_database_is_read_only() {
    let cluster = Cluster::start(OPTIONS);
    close(&cluster, 0, Purpose::Follow, "server").await;
    let script = |command| format!(r#"EVAL "return redis.call('{command}', 'a')" 0"#);
    for read in ["GET a", &script("get")] {
        assert_eq!(cluster.send_commands(read), "$1\r\n1\r\n");
    }
    assert_eq!(cluster.send_commands("COPY a a DB 1"), ":1\r\n");
    for write in ["SET a 2", "DEL a b c", "MOVE a 2", "RENAME a b", "BLPOP q 0", &script("incr")] {
        let reply = cluster.send_commands(write);
        assert!(reply.contains("LOADING database 0 is read-only"), "{write}: {reply}");
    }
    assert_eq!(cluster.send_commands("FLUSHALL\r\nINCR a"), "+OK\r\n:1\r\n");
    cluster.stop();
}

#[tokio::test]
async fn only_the_same_restore_resumes_a_closed_database_and_only_an_equal_one_opens() {
    let cluster = Cluster::start(OPTIONS);
    cluster.send_commands("MSET a 1 b 2\r\nSELECT 1\r\nSET a other");
    let id = back_up(&cluster);
    close(&cluster, 5, Purpose::Restore, &format!("{id} --db 0:5")).await;
    assert_fails(&cluster, "restore saved --db 1:5", "has closed database 5");
    assert_fails(&cluster, "restore saved --db 1:5 --overwrite", "has closed database 5");
    cluster.run("restore saved --db 0:5");
    assert_eq!(cluster.send_commands("SELECT 5\r\nINCR b"), "+OK\r\n:3\r\n");

    close(&cluster, 6, Purpose::Restore, &format!("{id} --db 1:6")).await;
    assert_fails(&cluster, "restore saved --db 1:6", "give up with FLUSHDB");
    assert!(cluster.send_commands("SELECT 6\r\nGET a").contains("LOADING"));
    cluster.run("restore saved --db 1:6 --overwrite");
    assert_eq!(cluster.send_commands("SELECT 6\r\nGET a"), "+OK\r\n$5\r\nother\r\n");
    cluster.stop();
}

#[test]
fn a_restore_that_selects_nothing_fails_but_an_empty_backup_is_restored() {
    let cluster = Cluster::start(OPTIONS);
    back_up(&cluster);
    cluster.run("restore saved");
    cluster.send_commands("SET user:1 1");
    back_up(&cluster);
    cluster.send_commands("FLUSHALL");
    for options in ["--only users:*", "--db 7", "--db 7 --overwrite"] {
        assert_fails(&cluster, &format!("restore saved {options}"), "nothing was restored");
    }
    assert_eq!(cluster.send_commands("SELECT 7\r\nSET a 1"), "+OK\r\n+OK\r\n");
    cluster.stop();
}

#[test]
fn a_limit_refuses_a_merge_before_it_writes_but_not_the_filling_of_a_database() {
    let cluster = Cluster::start(&format!("{OPTIONS} --max-database-bytes 1=64KiB"));
    let script = "redis.call('SET',KEYS[1],string.rep('v',100000))";
    let writes = Vec::from_iter((0..100).map(|n| format!("EVAL \"{script}\" 1 {n}")));
    cluster.send_commands(&writes.join("\r\n"));
    back_up(&cluster);
    assert_fails(&cluster, "restore saved --db 0:1 --only *", "raise --max-database-bytes");
    assert_eq!(cluster.send_commands("SELECT 1\r\nDBSIZE"), "+OK\r\n:0\r\n");
    cluster.run("restore saved --db 0:1");
    assert_eq!(cluster.send_commands("SELECT 1\r\nDBSIZE"), "+OK\r\n:100\r\n");
    until("the limit applies again", || {
        cluster.send_commands("SELECT 1\r\nSET new 1").contains("database full")
    });

    let lowered = Cluster::start("--shards 1 --max-value-bytes 64KiB");
    let restore = format!("restore {}", cluster.dir.path().join("saved").display());
    assert_fails(&lowered, &restore, "no key was written; raise --max-value-bytes");
    assert_eq!(lowered.send_commands("DBSIZE"), ":0\r\n");
    lowered.stop();
    cluster.stop();
}

#[test]
fn a_conflicting_library_fails_a_restore_before_its_first_key() {
    let cluster = Cluster::start(OPTIONS);
    let load = |result: u8| {
        let body = format!("redis.register_function('f', function() return {result} end)");
        cluster.send_commands(&format!(r##"FUNCTION LOAD REPLACE "#!lua name=l\n{body}""##));
    };
    load(1);
    cluster.send_commands("SET a 1");
    back_up(&cluster);
    cluster.send_commands("FLUSHALL");
    load(2);
    assert_fails(&cluster, "restore saved", "function library");
    assert_eq!(cluster.send_commands("DBSIZE\r\nFCALL f 0"), ":0\r\n:2\r\n");
    cluster.run("restore saved --replace-libraries");
    assert_eq!(cluster.send_commands("DBSIZE\r\nFCALL f 0"), ":1\r\n:1\r\n");
    cluster.stop();
}
