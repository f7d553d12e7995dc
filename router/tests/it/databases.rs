//! SELECT in scripts and transactions.

use router::PipelineOrder;
use shard_api::{NoPassword, UsersFile};
use tempfile::TempDir;
use testkit::{Client, until};

use crate::world::{World, key_in, part};

/// Pipelines a transaction and a further command. Returns the replies to EXEC and to that command.
fn exec_then(client: &mut Client, queued: &[&str], next: &str) -> [String; 2] {
    client.send_all([&["MULTI"], queued, &["EXEC", next]].concat());
    client.expect(["OK"]);
    client.expect(vec!["QUEUED"; queued.len()]);
    [client.reply(), client.reply()]
}

/// Starts two shards, and stores its number under `db` in the first four databases.
fn start() -> (World, Client) {
    let world = World::start(2);
    let mut client = world.client();
    for database in (0..4).rev() {
        client.send_all([format!("SELECT {database}"), format!("SET db {database}")]);
        client.expect(["OK", "OK"]);
    }
    (world, client)
}

#[test]
fn a_script_or_function_selects_a_database_until_it_ends() {
    let (_world, mut client) = start();
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let body = "redis.call('SELECT',2)return{redis.call('GET','db'),redis.call('DBSIZE')}";
    let library = format!("#!lua name=l\nredis.register_function('f',function()\n{body}\nend)");
    assert_eq!(client.call_with(&["FUNCTION", "LOAD", &library]), "l");
    for keys in ["0".to_owned(), "1 db".to_owned(), format!("2 {near} {far}")] {
        for call in [format!("EVAL {body} {keys}"), format!("FCALL f {keys}")] {
            client.send_all([&call, "GET db"]);
            client.expect(["[2 1]", "0"]);
            let replies = exec_then(&mut client, &[&call, "GET db"], "GET db");
            assert_eq!(replies, ["[[2 1] 0]", "0"]);
        }
    }
}

#[test]
fn a_transaction_leaves_its_last_database_selected() {
    let (_world, mut client) = start();
    let script = "EVAL redis.call('SELECT',0)return(redis.call('GET',KEYS[1])) 1 db";
    for (queued, replies) in [
        (&["SELECT 1"][..], ["[OK]", "1"]),
        (&["SELECT 2", "GET db"], ["[OK 2]", "2"]),
        (&["GET db", "SELECT 3"], ["[2 OK]", "3"]),
        (&["SELECT 1", "GET db", "SELECT 3"], ["[OK 1 OK]", "3"]),
        (&["GET db", "SELECT 1", "DBSIZE", script, "GET db"], ["[3 OK 1 0 1]", "1"]),
        (&["SELECT 2", "SELECT 16", "GET db"], ["[OK -ERR DB index is out of range 2]", "2"]),
        (&["SELECT 3", "SCRIPT EXISTS 0", "GET db"], ["[OK [0] 3]", "3"]),
        (&["SET a x", "SELECT 0", "SET a y", "MOVE a 1", "SELECT 1"], ["[OK OK OK 1 OK]", "1"]),
        (&["GET a", "SELECT 3", "GET a", "SELECT 0", "GET a"], ["[y OK x OK nil]", "0"]),
    ] {
        assert_eq!(exec_then(&mut client, queued, "GET db"), replies, "{queued:?}");
    }
}

#[test]
fn a_transaction_that_does_not_run_selects_nothing() {
    let (world, mut client) = start();
    client.send_all(["MULTI", "SELECT 1", "DISCARD", "MULTI", "SELECT 1", "GET", "EXEC", "GET db"]);
    client.expect(["OK", "QUEUED", "OK", "OK", "QUEUED"]);
    client.reply();
    assert!(client.reply().starts_with("-EXECABORT"));
    client.expect(["0"]);
    for first in ["PING", "SET db x"] {
        // The refusal would close a connection that has pipelined.
        let mut client = world.client();
        client.send_all(["MULTI", first, "SELECT 1", "EVAL redis.call('FLUSHDB') 0", "EXEC"]);
        client.expect(["OK", "QUEUED", "QUEUED", "QUEUED"]);
        let reply = client.reply();
        assert!(reply.starts_with("-EXECABORT"), "{reply}");
        assert_eq!(client.call("GET db"), "0");
    }
}

#[test]
fn nothing_overtakes_a_transaction_that_starts_with_a_script_without_keys() {
    let world =
        World::start_with(1, |config| config.options.pipeline_order = PipelineOrder::Strict);
    let script = "EVAL redis.call('SELECT',1)return(redis.call('INCR','other')) 0";
    let replies = exec_then(&mut world.client(), &[script, "INCR n"], "INCR n");
    assert_eq!(replies, ["[1 1]", "2"]);
}

#[test]
fn keys_are_watched_in_their_own_databases() {
    let (world, mut client) = start();
    let mut writer = world.client();
    for (written, replies) in [(1, ["nil", "3"]), (2, ["nil", "3"]), (3, ["[3 OK]", "0"])] {
        client.send_all(["SELECT 1", "WATCH k", "SELECT 2", "WATCH k", "SELECT 3"]);
        client.expect(["OK"; 5]);
        writer.send_all([&format!("SELECT {written}"), "SET k 1"]);
        writer.expect(["OK"; 2]);
        assert_eq!(exec_then(&mut client, &["GET db", "SELECT 0"], "GET db"), replies);
    }
}

#[test]
fn a_write_after_select_wakes_and_notifies_the_clients_of_that_database() {
    let world = World::start(2);
    world.bypass_proxies();
    let [mut client, mut blocked, mut subscriber] = [(); 3].map(|()| world.client());
    assert_eq!(client.call("CONFIG SET notify-keyspace-events El"), "OK");
    subscriber.call("SUBSCRIBE __keyevent@1__:rpush");
    assert_eq!(blocked.call("SELECT 1"), "OK");
    let script = "EVAL redis.call('SELECT',1)redis.call('RPUSH',KEYS[1],'job') 1 jobs";
    for queued in [&[script][..], &["GET db", "SELECT 1", "RPUSH jobs job"]] {
        blocked.send_all(["BLPOP jobs 0"]);
        until("it is blocked", || client.call("INFO clients").contains("blocked_clients:1"));
        exec_then(&mut client, queued, "PING");
        blocked.expect(["[jobs job]"]);
        subscriber.expect(["[message __keyevent@1__:rpush jobs]"]);
    }
}

#[test]
fn a_confined_user_selects_only_its_own_databases() {
    let dir = TempDir::new().expect("a directory");
    std::fs::write(dir.path().join("users"), "app write:1,2 secret\n").expect("written");
    let users =
        UsersFile::open(dir.path().join("users"), NoPassword::Refused).expect("valid users");
    let world = World::start_with(2, |config| config.users = Some(users));
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut client = world.client();
    assert_eq!(client.call("AUTH app secret"), "OK");
    let queued = ["SELECT 2", "SET db 2", "SELECT 1", "SET db 1"];
    assert_eq!(exec_then(&mut client, &queued, "GET db"), ["[OK OK OK OK]", "1"]);

    let get = "return(redis.call('GET','db'))";
    for keys in ["1 db".to_owned(), format!("2 {near} {far}")] {
        for (select, expected) in
            [("call('SELECT',2)", "2"), ("pcall('SELECT',0)", "1"), ("call('SELECT',0)", "-NOPERM")]
        {
            let reply = client.call(&format!("EVAL redis.{select}{get} {keys}"));
            assert!(reply.starts_with(expected), "{select}: {reply}");
        }
    }
    assert_eq!(client.call("MULTI"), "OK");
    assert!(client.call("SELECT 0").starts_with("-NOPERM"));
    assert!(client.call("EXEC").starts_with("-EXECABORT"));
}
