//! Tests of the requests that span slots: their routes, their order, and their fallbacks.

use std::time::Duration;

use resp::commands::Id;
use testkit::{Client, until};

use crate::proxy::{Cut, Proxy};
use crate::world::{World, key_in, part, per_key, store_long};

/// Appends to its key, and to the undeclared key in its argument if it has one.
const APPEND: &str =
    "redis.call('append',KEYS[1],'s');return(ARGV[1]and(redis.call('append',ARGV[1],'s'))or(0))";

/// One key on each of two shards.
fn two_keys() -> [String; 2] {
    [0, 1].map(|shard| key_in(part(shard, 2)))
}

fn count(world: &World, prefix: &str) -> usize {
    world.shards.iter().flat_map(Proxy::executed).filter(|it| it.starts_with(prefix)).count()
}

fn until_blocked(client: &mut Client, n_clients: usize) {
    let line = format!("blocked_clients:{n_clients}\r\n");
    until(&line, || client.call("INFO clients").contains(&line));
}

#[test]
fn commands_use_keys_on_any_shards() {
    let world = World::start(2);
    let [near, far] = two_keys();
    let mut client = world.client();
    for (command, reply) in [
        (format!("MSETNX {near} 1 {far} 2"), "1"),
        (format!("MSETEX 2 {near} 3 {far} 4 NX"), "0"),
        (format!("MSETEX 2 {near} 1 {far} 2 XX KEEPTTL"), "1"),
        (format!("COPY {near} {far} DB 3"), "1"),
        (format!("RENAME {near} {far}"), "OK"),
        (format!("EXISTS {near} {far} {far}"), "2"),
        (format!("RPUSH {near} {far}"), "1"),
        (format!("SORT_RO {near} BY nosort GET *"), "[1]"),
        (format!("EVAL return(redis.call('del',unpack(ARGV))) 0 {near} {far}"), "2"),
        ("SELECT 3".to_owned(), "OK"),
        (format!("MGET {near} {far}"), "[nil 1]"),
    ] {
        assert_eq!(client.call(&command), reply, "{command}");
    }
    let body = format!("SADD {near} x\r\nSUNION {near} {far}\r\nBLPOP a b 0\r\n");
    let replies = world.http("POST", "/pipeline", &[], body.as_bytes()).body;
    assert_eq!(replies, ":1\r\n*1\r\n$1\r\nx\r\n*-1\r\n");
    client.call("HELLO 3");
    client.send_all([format!("MGET {near} {far}")]);
    assert_eq!(client.try_frame().unwrap().unwrap(), "*2\r\n_\r\n$1\r\n1\r\n");
}

#[test]
fn a_transaction_watches_keys_on_other_shards() {
    let world = World::start(2);
    let [near, far] = two_keys();
    let mut client = world.client();
    for (interference, reply) in [("INCR", "nil"), ("GET", "[1 PONG OK]")] {
        assert_eq!(client.call(&format!("WATCH {far}")), "OK");
        assert_eq!(world.client().call(&format!("{interference} {far}")), "1");
        client.send_all(["MULTI", &format!("INCR {near}"), "PING", "UNWATCH", "EXEC"]);
        client.expect(["OK", "QUEUED", "QUEUED", "QUEUED", reply]);
    }
}

#[test]
fn a_pipeline_keeps_its_order_and_shares_commits() {
    const ROUNDS: usize = 50;
    let world = World::start(2);
    let [near, far] = two_keys();
    let mut client = world.client();
    client.send_all((0..ROUNDS).flat_map(|round| {
        let set = format!("MSET {near} {round} {far} {round}");
        [set, format!("INCR {near}"), format!("MGET {near} {far}"), format!("GETDEL {far}")]
    }));
    for round in 0..ROUNDS {
        let next = round + 1;
        client.expect(["OK", &next.to_string(), &format!("[{next} {round}]"), &round.to_string()]);
    }
    assert!((1..ROUNDS).contains(&count(&world, "RINGKV.TXN")));
}

#[test]
fn keys_with_one_owner_need_no_transaction() {
    let world = World::start(1);
    let mut client = world.client();
    let replies =
        ["MSET a 1 b 2", "MGET a b", "DEL a b", "MSETNX a 1 b 2"].map(|it| client.call(it));
    assert_eq!(replies, ["OK", "[1 2]", "2", "1"]);
    assert_eq!(client.call(&format!("EVAL {APPEND} 1 a b")), "2");
    assert_eq!(count(&world, "RINGKV.ALONE"), 2);
    assert_eq!(count(&world, "RINGKV.TXN"), 0);
}

#[test]
fn a_script_that_leaves_its_slot_is_remembered_except_within_a_hash_tag() {
    let world = World::start_with(2, per_key);
    let [near, far] = two_keys();
    let mut client = world.client();
    for length in ["1", "2"] {
        client.send_all([format!("EVAL {APPEND} 1 {near} {far}"), format!("STRLEN {far}")]);
        client.expect([length, length]);
    }
    assert_eq!(world.shards[0].state().refusals, 1);
    assert_eq!(client.call(&format!("EVAL {APPEND} 1 {{t}}a {{t}}b")), "1");
    assert_eq!(count(&world, "EVAL"), 1);
}

#[test]
fn no_command_overtakes_a_script_that_leaves_its_slot() {
    let world = World::start_with(2, per_key);
    let [near, far] = two_keys();
    let mut client = world.client();
    let script = format!("EVAL {APPEND} 1 {near}");
    assert_eq!(client.call(&script), "0");
    client.send_all([format!("{script} {far}"), format!("SET {far} later"), format!("GET {near}")]);
    client.expect(["1", "OK", "ss"]);
    assert_eq!(client.call(&format!("GET {far}")), "later");
}

#[test]
fn plain_commands_wait_for_a_lock_but_not_for_the_shard_that_delays_its_holder() {
    let world = World::start_with(2, |config| config.threads = 1);
    let [near, far] = two_keys();
    let [mut holder, mut joining, mut refused] = [(); 3].map(|()| world.client());
    world.shards[1].hold_only(|spec| spec.id == Id::RingkvTxn);
    holder.send_all(["MULTI", &format!("INCR {near}"), &format!("INCR {far}"), "EXEC"]);
    until("the key is locked", || count(&world, "RINGKV.TXN") > 0);
    joining.send_all([format!("INCR {near}")]);
    // WATCH never joins a transaction.
    assert_eq!(refused.call(&format!("WATCH {near}")), "OK");
    joining.expect(["1"]);
    world.shards[1].hold(false);
    holder.expect(["OK", "QUEUED", "QUEUED", "[2 1]"]);
}

#[test]
fn a_delayed_transaction_tries_again_if_its_locks_lapse_while_a_shard_stalls() {
    let world = World::start_in(ring::ClusterVersion::V0_5, 2, |config| {
        config.retry_timeout = Duration::from_secs(2);
    });
    let [near, far] = two_keys();
    world.shards[0].cut_at("RINGKV.TXN LOCK", Cut::Unexecuted);
    for (proxy, key) in world.shards.iter().zip(two_keys()) {
        let stalled = proxy.clone();
        proxy.hook("RINGKV.TXN COMMIT", move || {
            stalled.hold_only(|spec| spec.id == Id::RingkvTxn);
            // The shard holds this write until the lock has lapsed.
            let mut direct = Client::connect(stalled.shard.addresses.resp.port());
            assert_eq!(direct.call(&format!("SET {key} other")), "OK");
            stalled.hold(false);
        });
    }
    let mut client = world.client();
    assert_eq!(client.call(&format!("MSETEX 2 {near} 1 {far} 2")), "1");
    assert_eq!(client.call(&format!("MGET {near} {far}")), "[1 2]");
    assert!(count(&world, "RINGKV.TXN COMMIT") > 1, "the first commit was revoked");
}

#[test]
fn clients_block_on_keys_of_several_shards() {
    let world = World::start(2);
    world.bypass_proxies();
    let [near, far] = two_keys();
    let [mut client, mut first, mut second] = [(); 3].map(|()| world.client());
    first.send_all([format!("BRPOP {near} {far} 0")]);
    second.send_all([format!("BRPOP {far} {near} 0")]);
    until_blocked(&mut client, 2);
    assert_eq!(client.call(&format!("LPUSH {far} x x")), "2");
    first.expect([format!("[{far} x]")]);
    second.expect([format!("[{far} x]")]);
    for (blocking, waking, reply) in [
        (format!("BLMOVE {near} {far} LEFT LEFT 0"), format!("LPUSH {near} y"), "y".to_owned()),
        (format!("BZPOPMIN {near} {far} 0"), format!("ZADD {far} 1 z"), format!("[{far} z 1]")),
        (
            format!("XREAD BLOCK 0 STREAMS {near} {far} $ $"),
            format!("XADD {far} 1-1 f v"),
            format!("[[{far} [[1-1 [f v]]]]]"),
        ),
    ] {
        until_blocked(&mut client, 0);
        first.send_all([blocking]);
        until_blocked(&mut client, 1);
        client.call(&waking);
        first.expect([reply]);
        client.call(&format!("DEL {near} {far}"));
    }
    assert_eq!(client.call(&format!("BLPOP {near} {far} 0.01")), "nil");
}

#[test]
fn with_split_commands_an_oversized_request_is_split_if_it_can_be() {
    let world = World::start_with(2, |config| {
        config.clients_bytes_max = 1 << 20;
        config.options.split_multi_key = true;
    });
    let [near, far] = two_keys();
    let mut client = world.client();
    store_long(&mut client, &near, 2_000_001);
    let read = format!("GETRANGE {near} -1 -1");
    client.send_all([
        "MULTI",
        &read,
        &format!("SET {far} 1"),
        "EXEC",
        &format!("MSETNX {far} 2 b 2"),
    ]);
    client.expect(["OK", "QUEUED", "QUEUED", "[x OK]", "0"]);
    client.send_all(["MULTI", &read, &format!("INCR {far}"), "EXEC"]);
    client.expect(["OK", "QUEUED", "QUEUED", "[x 2]"]);
    client.send_all(["MULTI", &read, &format!("MSETNX {near} 3 {far} 3"), "EXEC"]);
    client.expect(["OK", "QUEUED", "QUEUED"]);
    let refused = client.reply();
    assert!(refused.starts_with('-') && refused.contains("may read at most"), "{refused}");
}
