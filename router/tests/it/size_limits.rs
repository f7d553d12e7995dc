//! A request that exceeds a size limit fails and changes nothing.

use testkit::Client;

use crate::world::{World, keys_in, part};

/// A reply may take half of it, and a transaction across shards may read a quarter.
const BUDGET: usize = 4 << 20;
const ELEMENT_BYTES: usize = 100_000;
/// This many elements exceed the router's limit on a reply, but not the shard's.
const N_ELEMENTS: usize = 30;

fn start(n_shards: usize) -> (World, Client) {
    let world = World::start_with(n_shards, |config| config.clients_bytes_max = BUDGET);
    let client = world.client();
    (world, client)
}

/// Runs `add` for each of [`N_ELEMENTS`] distinct elements.
fn fill(client: &mut Client, add: &str) {
    for n in 0..N_ELEMENTS {
        let reply = client.call(&format!("{add} {n}{}", "x".repeat(ELEMENT_BYTES)));
        assert!(!reply.starts_with('-'), "{reply}");
    }
}

#[track_caller]
fn assert_refused(reply: &str) {
    assert!(reply.starts_with('-') && reply.contains("over the limit"), "{reply:.200}");
}

#[test]
fn a_reply_that_the_router_cannot_take_is_refused_before_the_commit() {
    let (_world, mut client) = start(1);
    for (add, length, reads) in [
        ("RPUSH k", "LLEN k", &["LPOP k 99", "BLMPOP 0 1 k RIGHT COUNT 99", "LRANGE k 0 -1"][..]),
        ("SADD k", "SCARD k", &["SPOP k 99", "SPOP k 29"]),
        ("ZADD k 1", "ZCARD k", &["ZPOPMIN k 99", "ZMPOP 1 k MAX COUNT 99"]),
    ] {
        fill(&mut client, add);
        for read in reads {
            assert_refused(&client.call(read));
            client.send_all(["MULTI", read, "DEL k", "EXEC"]);
            client.expect(["OK", "QUEUED", "QUEUED"]);
            assert_refused(&client.reply());
            assert_eq!(client.call(length), N_ELEMENTS.to_string(), "{read}");
        }
        assert_eq!(client.call("DEL k"), "1");
    }
}

#[test]
fn only_a_lone_read_of_a_stream_returns_a_prefix() {
    let (_world, mut client) = start(1);
    fill(&mut client, "XADD k * field");
    let n_entries = client.call("XREAD STREAMS k 0").matches("field").count();
    assert!((1..N_ELEMENTS).contains(&n_entries), "{n_entries}");
    client.send_all(["MULTI", "XREAD STREAMS k 0", "DEL k", "EXEC"]);
    client.expect(["OK", "QUEUED", "QUEUED"]);
    assert_refused(&client.reply());
    // A script has room for all of them, as long as it does not return them.
    let script = "return #redis.call('XREAD', 'STREAMS', KEYS[1], 0)[1][2]";
    assert_eq!(client.call_with(&["EVAL", script, "1", "k"]), N_ELEMENTS.to_string());
}

#[test]
fn a_pop_of_more_than_the_smallest_router_takes_returns_everything() {
    let world = World::start(1);
    let mut client = world.client();
    let element = "x".repeat(1 << 20);
    (0..N_ELEMENTS).for_each(|_| drop(client.call_with(&["RPUSH", "k", &element])));
    client.send_all(["LPOP k 99"]);
    assert_eq!(client.value().as_slice().map(<[_]>::len), Some(N_ELEMENTS));
}

#[test]
fn an_oversized_request_is_atomic_if_the_shards_can_execute_it() {
    let (world, mut client) = start(2);
    let keys = Vec::from_iter((0..2).flat_map(|shard| keys_in(part(shard, 2)).take(6)));
    let value = "x".repeat(ELEMENT_BYTES);
    let pairs = Vec::from_iter(keys.iter().map(|key| format!("{key} {value}")));
    let reply = client.call(&format!("MSETNX {}", pairs.join(" ")));
    assert!(reply.starts_with("-ERR"), "{reply}");
    assert_eq!(client.call("DBSIZE"), "0");

    assert_eq!(client.call(&format!("MSET {}", pairs.join(" "))), "OK");
    let reply = client.call(&format!("MGET {}", keys.join(" ")));
    assert_eq!(reply.matches(&value).count(), keys.len(), "{reply:.200}");
    assert_eq!(client.call(&format!("DEL {}", keys.join(" "))), keys.len().to_string());
    world.until_metrics("transaction_splits_total 0");
}

#[test]
fn a_limit_on_commands_without_keys_aborts_the_transaction() {
    let world = World::start(1);
    let mut client = world.client();
    let load = format!("SCRIPT LOAD --{}", "x".repeat(70_000));
    let loads = vec![format!("SCRIPT LOAD --{}", "x".repeat(60_000)); 20];
    for queued in [vec![load], loads] {
        client.send_all(["MULTI", "SET k 1"]);
        client.send_all(queued.iter().map(String::as_str).chain(["EXEC"]));
        client.expect(["OK"].into_iter().chain(vec!["QUEUED"; queued.len() + 1]));
        assert!(client.reply().starts_with("-EXECABORT"));
        assert_eq!(client.call("EXISTS k"), "0");
    }
}

#[test]
fn a_pipeline_over_http_delivers_what_it_has_popped() {
    const N_POPS: usize = 24;
    let world = World::start(1);
    let mut client = world.client();
    let element = "x".repeat(1 << 20);
    (0..N_POPS).for_each(|_| drop(client.call_with(&["RPUSH", "k", &element])));
    // Each DBSIZE waits for the pop before it, so the last pops start only after the limit.
    let response = world.http("POST", "/pipeline", &[], &b"LPOP k\r\nDBSIZE\r\n".repeat(N_POPS));
    assert_eq!(response.status, 200);
    let n_popped = response.body.matches("$1048576").count();
    assert!(n_popped < N_POPS && response.body.contains("have reached their limit"));
    assert_eq!(client.call("LLEN k"), (N_POPS - n_popped).to_string());
}

#[test]
fn a_pipelined_deletion_does_not_run_behind_a_request_that_is_too_large() {
    let (world, mut client) = start(2);
    fill(&mut client, "RPUSH k");
    let keys = (0..2).flat_map(|shard| keys_in(part(shard, 2)).take(6));
    let pairs = Vec::from_iter(keys.map(|key| format!("{key} {}", "x".repeat(ELEMENT_BYTES))));
    let copy = format!("MSETNX {}", pairs.join(" "));
    for first in [&["LPOP k 99"][..], &["LRANGE k 0 -1"], &["MULTI", "LPOP k 99", "EXEC"], &[&copy]]
    {
        let mut client = world.client();
        client.send_all([first, &["DEL k"]].concat());
        let replies = Vec::from_iter(first.iter().map(|_| client.reply()));
        assert!(replies.last().is_some_and(|it| it.starts_with("-E")), "{:.20}", first[0]);
        assert!(client.reply().starts_with("-TRYAGAIN"), "{:.20}", first[0]);
        assert_eq!(world.client().call("LLEN k"), N_ELEMENTS.to_string());
    }
}
