//! Tests of the memory budget, which is so small here that it holds only a few values.

use std::thread;
use std::time::Duration;

use resp::Value;
use testkit::{Client, until};

use crate::world::{World, key_in, keys_in, part, per_key};

const BUDGET: usize = 1 << 20;
const VALUE_BYTES: usize = 150_000;

fn start(n_shards: usize) -> World {
    World::start_with(n_shards, |config| {
        config.clients_bytes_max = BUDGET;
        // Two values are too large for a transaction.
        config.options.split_multi_key = true;
    })
}

fn value(letter: &str) -> String {
    letter.repeat(VALUE_BYTES)
}

fn bulk(letter: &str) -> Value {
    Value::Bulk(Some(value(letter).into()))
}

fn set(client: &mut Client, key: &str, letter: &str) {
    assert_eq!(client.call_with(&["SET", key, &value(letter)]), "OK");
}

fn expect_nothing_left(world: &World) {
    world.until_metrics("clients_memory_bytes 0");
    world.until_metrics("clients_disconnected_total 0");
}

#[test]
fn clients_that_together_exceed_the_budget_take_turns() {
    let world = World::start_with(2, |config| {
        config.clients_bytes_max = BUDGET;
        config.options.split_multi_key = true;
        // A transaction may have to overdraw the budget, which it does after this time.
        config.slow_client_grace = Duration::from_secs(3);
    });
    let work = |mut client: Client, near: String, far: String| {
        assert_eq!(client.call_with(&["MSET", &near, &value("a"), &far, &value("b")]), "OK");
        client.send_all([
            format!("MGET {far} {near}"),
            format!("GET {near}"),
            format!("GETDEL {far}"),
        ]);
        assert!(client.value() == Value::Array(Some(vec![bulk("b"), bulk("a")])));
        for letter in ["a", "b"] {
            let reply = client.reply();
            assert!(reply == value(letter), "{reply:.200}");
        }
    };
    thread::scope(|scope| {
        for (near, far) in keys_in(part(0, 2)).zip(keys_in(part(1, 2))).take(8) {
            let client = world.client();
            scope.spawn(move || work(client, near, far));
        }
    });
    expect_nothing_left(&world);
}

#[test]
fn a_reply_that_can_never_fit_fails_and_leaves_the_connection_usable() {
    let world = start(2);
    let mut client = world.client();
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    set(&mut client, &near, "a");
    set(&mut client, &far, "b");
    assert_eq!(client.call(&format!("SETRANGE long {BUDGET} x")), (BUDGET + 1).to_string());
    for (command, start) in [
        (&*format!("MGET {near} {far} {near} {far}"), "-ERR reply is over the limit of 524288"),
        ("GET long", "-ERR reply is over the limit of 524288"),
        ("GETDEL long", "-ERR reply is over the limit of 507904 bytes; nothing was applied"),
    ] {
        let reply = client.call(command);
        assert!(reply.starts_with(start), "{command}: {reply:.200}");
        client.send_all([format!("GET {near}")]);
        assert!(client.value() == bulk("a"));
    }
    assert_eq!(client.call("EXISTS long"), "1");
    expect_nothing_left(&world);
}

#[test]
fn a_request_that_can_never_fit_is_refused() {
    let world = start(1);
    let mut client = world.client();
    let value = value("a");
    let many_keys = [vec!["DEL"], vec!["k"; 4_000]].concat();
    for command in [&["RPUSH", "k", &value, &value, &value][..], &many_keys] {
        let reply = client.call_with(command);
        assert!(reply.starts_with("-ERR command is over the limit of 393216 bytes"), "{reply}");
    }
    assert_eq!(client.call("MULTI"), "OK");
    let replies = [(); 3].map(|()| client.call_with(&["RPUSH", "k", &value]));
    assert_eq!(replies[..2], ["QUEUED"; 2]);
    assert!(replies[2].starts_with("-ERR transaction is over the limit"), "{replies:?}");
    assert!(client.call("EXEC").starts_with("-EXECABORT"));
    let channels = [vec!["SUBSCRIBE"], vec!["c"; 4_000]].concat();
    assert!(client.call_with(&channels).contains("no memory is free for subscriptions"));
    assert_eq!(client.call("EXISTS k"), "0");
    expect_nothing_left(&world);
}

#[test]
fn reads_without_memory_are_repeated_in_order_and_do_not_block_their_connection() {
    let world = World::start_with(2, |config| {
        per_key(config);
        config.clients_bytes_max = BUDGET;
        config.threads = 1;
    });
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let [mut reader, mut writer] = [world.client(), world.client()];
    set(&mut writer, &near, "a");
    // The replies from the near shard cannot be passed on before the one from the far shard.
    world.shards[1].hold(true);
    reader.send_all([format!("GET {far}"), format!("GET {near}"), format!("GETRANGE {near} 0 0")]);
    let count = || world.shards[0].executed().iter().filter(|it| it.starts_with("GET")).count();
    until("the reads have run", || count() == 2);
    set(&mut writer, &near, "b");
    world.shards[1].hold(false);
    reader.expect(["nil"]);
    assert!(reader.value() == bulk("b"));
    reader.expect(["b"]);
    assert_eq!(count(), 4);
    expect_nothing_left(&world);
}

#[test]
fn a_read_that_a_write_follows_is_never_repeated() {
    let world = World::start_with(2, |config| {
        per_key(config);
        config.clients_bytes_max = BUDGET;
        config.slow_client_grace = Duration::from_millis(200);
        config.threads = 1;
    });
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut client = world.client();
    set(&mut client, &near, "a");
    world.shards[1].hold(true);
    client.send_all([format!("GET {far}"), format!("GET {near}"), format!("DEL {near}")]);
    until("the key is deleted", || world.client().call(&format!("EXISTS {near}")) == "0");
    world.shards[1].hold(false);
    client.expect(["nil"]);
    assert!(client.value() == bulk("a"));
    client.expect(["1"]);
}

#[test]
fn a_stalled_client_is_disconnected_when_others_need_its_memory() {
    let world = World::start_with(1, |config| {
        config.clients_bytes_max = BUDGET;
        config.slow_client_grace = Duration::from_millis(50);
    });
    let mut stalled = world.client();
    assert_eq!(stalled.call("MULTI"), "OK");
    assert_eq!(stalled.call_with(&["SET", "k", &value("a")]), "QUEUED");
    until("another client has written", || {
        world.client().try_request(&["SET", "k", &value("b")]).is_ok()
    });
    stalled.expect_closed();
    world.until_metrics("clients_memory_bytes 0");
}

#[test]
fn a_client_that_waits_for_its_transaction_does_not_count_as_slow() {
    let world = World::start_with(1, |config| {
        config.clients_bytes_max = BUDGET;
        config.slow_client_grace = Duration::from_millis(10);
    });
    let mut client = world.client();
    assert_eq!(client.call("MULTI"), "OK");
    for key in ["{k}1", "{k}2"] {
        assert_eq!(client.call_with(&["SET", key, &value("a")]), "QUEUED");
    }
    world.shards[0].hold(true);
    client.send_all(["PING", "EXEC"]);
    until("the transaction is in flight", || world.shards[0].state().held > 0);
    assert_eq!(world.http("PUT", "/kv/k", &[], &vec![0; BUDGET / 8 * 3]).status, 503);
    world.shards[0].hold(false);
    client.expect(["QUEUED", "[OK OK PONG]"]);
}

#[test]
fn long_values_pass_through_http_and_renames() {
    let world = start(2);
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut client = world.client();
    assert_eq!(world.http("PUT", &format!("/kv/{near}"), &[], value("a").as_bytes()).status, 201);
    assert_eq!(client.call(&format!("RENAME {near} {far}")), "OK");
    assert!(world.get(&format!("/kv/{far}")).body == value("a"));
    expect_nothing_left(&world);
}

#[test]
fn a_long_message_reaches_its_subscriber() {
    let world = start(1);
    world.bypass_proxies();
    let [mut client, mut subscriber] = [world.client(), world.client()];
    assert_eq!(subscriber.call("SUBSCRIBE news"), "[subscribe news 1]");
    assert_eq!(client.call_with(&["PUBLISH", "news", &value("b")]), "1");
    assert!(subscriber.value().as_slice().and_then(<[Value]>::last) == Some(&bulk("b")));
    expect_nothing_left(&world);
}
