//! Tests of FUNCTION and FCALL, through several routers and across shards.

use std::thread;
use std::time::Duration;

use resp::Value;
use router::Router;
use testkit::{Client, until};

use crate::proxy::Proxy;
use crate::world::{World, key_in, keys_in, part};

/// Appends to its keys and to the undeclared keys in its arguments, and returns their lengths.
const APPEND: &str = "local lengths = {}
    for _, names in ipairs({ keys, args }) do
        for _, name in ipairs(names) do lengths[#lengths + 1] = redis.call('append', name, 'x') end
    end
    return lengths";

fn library(name: &str, function: &str, body: &str) -> String {
    format!(
        "#!lua name={name}\nredis.register_function('{function}', function(keys, args) {body} end)"
    )
}

fn load(client: &mut Client, source: &str) -> String {
    client.call_with(&["FUNCTION", "LOAD", "REPLACE", source])
}

fn second_router(world: &World) -> Router {
    Router::start(world.config.clone()).expect("the router starts")
}

#[test]
fn libraries_are_listed_dumped_and_deleted() {
    let world = World::start_with(2, |config| config.joins_relay = true);
    world.bypass_proxies();
    let mut client = world.client();
    let source = "#!lua name=Lib\nredis.register_function{function_name='F', description='d', \
                  callback=function() return redis.call('incr', 'k') end, flags={'no-writes'}}";
    assert_eq!(client.call_with(&["FUNCTION", "LOAD", source]), "Lib");
    assert_eq!(
        client.call_with(&["FUNCTION", "LOAD", source]),
        "-ERR Library 'Lib' already exists"
    );
    let Ok(Value::Bulk(Some(payload))) = client.try_request(&["FUNCTION", "DUMP"]) else {
        panic!("no payload");
    };
    let listed =
        "[[library_name Lib engine LUA functions [[name F description d flags [no-writes]]]]]";
    for (command, reply) in [
        ("FLUSHALL", "OK"),
        ("SCRIPT FLUSH", "OK"),
        ("FUNCTION LIST LIBRARYNAME l*", listed),
        ("FUNCTION LIST LIBRARYNAME x*", "[]"),
        (
            "FUNCTION STATS",
            "[running_script nil engines [LUA [libraries_count 1 functions_count 1]]]",
        ),
        ("FCALL f x", "-ERR Bad number of keys provided"),
        (
            "FCALL f 0",
            "-ERR Write commands are not allowed from read-only scripts. script: F, on \
             @user_function:2.",
        ),
        ("FUNCTION DELETE lib", "-ERR Library not found"),
        ("FUNCTION DELETE Lib", "OK"),
        ("FCALL f 0", "-ERR Function not found"),
        ("FUNCTION RESTORE x", "-ERR DUMP payload version or checksum are wrong"),
    ] {
        assert_eq!(client.call(command), reply, "{command}");
    }
    assert_eq!(load(&mut client, &library("other", "f", "")), "other");
    for (policy, reply) in [
        ("REPLACE", "-ERR Function F already exists"),
        ("FLUSH", "OK"),
        ("APPEND", "-ERR Library Lib already exists"),
    ] {
        let restore = [&b"FUNCTION"[..], b"RESTORE", &payload, policy.as_bytes()];
        assert_eq!(client.call_with(&restore), reply);
    }
    assert_eq!(client.call("FUNCTION LIST"), listed);
}

#[test]
fn functions_use_keys_on_any_shards() {
    let world = World::start(2);
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let beside = keys_in(part(0, 2)).nth(1).expect("a key");
    let mut client = world.client();
    load(&mut client, &library("l", "f", APPEND));
    for (command, reply) in [
        (format!("FCALL f 2 {near} {beside}"), "[1 1]"),
        (format!("FCALL f 2 {near} {far}"), "[2 1]"),
        (format!("FCALL f 1 {far} {near}"), "[2 3]"),
        (format!("FCALL f 0 {far} {near}"), "[3 4]"),
        (
            "FCALL_RO f 0".into(),
            "-ERR Can not execute a script with write flag using *_ro command.",
        ),
        ("SELECT 3".into(), "OK"),
        ("MULTI".into(), "OK"),
        (format!("FCALL f 1 {near} {far}"), "QUEUED"),
        ("FCALL missing 0".into(), "QUEUED"),
        (format!("FCALL f 1 {far}"), "QUEUED"),
        ("EXEC".into(), "[[1 1] -ERR Function not found [2]]"),
    ] {
        assert_eq!(client.call(&command), reply, "{command}");
    }
}

#[test]
fn a_shard_gets_a_library_once_and_a_pipeline_keeps_its_order() {
    let world = World::start(1);
    let mut client = world.client();
    let body = "return redis.call('incr', keys[1]) --[[secret]]";
    load(&mut client, &library("l", "f", body));
    assert_eq!(client.call("FCALL f 1 k"), "1");
    // A new version is unknown to the shard, and the same source is not a new version.
    for _ in 0..2 {
        load(&mut client, &library("l", "f", &format!("{body} ")));
        client.send_all(["DEL k", "MULTI", "FCALL f 1 k", "FCALL f 1 k", "EXEC"]);
        client.send_all(["FCALL f 1 k", "INCR k"].repeat(20));
        client.expect(["1", "OK", "QUEUED", "QUEUED", "[1 2]"]);
        client.expect((3..43).map(|count| count.to_string()));
    }
    let executed = world.shards.iter().flat_map(Proxy::executed);
    let calls = executed.filter(|command| command.contains("FCALL"));
    assert_eq!(calls.map(|call| call.matches("secret").count()).sum::<usize>(), 2);
}

#[test]
fn no_router_runs_the_old_code_after_a_change() {
    let world = World::start(2);
    let router = second_router(&world);
    let mut writer = world.client();
    let mut other = Client::connect(router.resp_address.port());
    load(&mut writer, &library("l", "f", "return 0"));
    for version in 1..=10 {
        // Both routers renew their leases all the time, and neither may go back to the old code.
        thread::scope(|scope| {
            let source = library("l", "f", &format!("return {version}"));
            let mut loader = world.client();
            let loading = scope.spawn(move || load(&mut loader, &source));
            let mut is_new = false;
            while !loading.is_finished() {
                for client in [&mut writer, &mut other] {
                    let was_new = is_new;
                    is_new = client.call("FCALL f 0") == version.to_string();
                    assert!(is_new || !was_new);
                }
            }
        });
        assert_eq!(other.call("FCALL f 0"), version.to_string());
    }
    assert_eq!(writer.call("FUNCTION FLUSH"), "OK");
    assert_eq!(other.call("FCALL f 0"), "-ERR Function not found");
}

#[test]
fn only_one_of_several_racing_loads_claims_a_name() {
    let world = World::start(2);
    let router = second_router(&world);
    let ports = [world.router.resp_address.port(), router.resp_address.port()];
    let mut clients = ports.repeat(2).into_iter().map(Client::connect).collect::<Vec<_>>();
    for round in 0..3 {
        let replies = thread::scope(|scope| {
            let loads = clients.iter_mut().enumerate().map(|(index, client)| {
                let source = library(&format!("l{round}_{index}"), &format!("f{round}"), "");
                scope.spawn(move || load(client, &source))
            });
            Vec::from_iter(Vec::from_iter(loads).into_iter().map(|load| load.join().unwrap()))
        });
        let taken = format!("-ERR Function f{round} already exists");
        assert_eq!(replies.iter().filter(|reply| **reply == taken).count(), 3, "{replies:?}");
    }
    assert!(clients[0].call("FUNCTION STATS").contains("libraries_count 3"));
}

#[test]
fn a_change_does_not_wait_indefinitely_for_earlier_ones() {
    let world = World::start_with(1, |config| config.retry_timeout = Duration::from_millis(200));
    world.shards[0].hold(true);
    let source = |version: u8| library("l", "f", &format!("return {version}"));
    thread::scope(|scope| {
        let loads = [1, 2].map(|version| {
            let mut client = world.client();
            scope.spawn(move || (load(&mut client, &source(version)), version))
        });
        until("one load has given up", || loads.iter().any(|load| load.is_finished()));
        world.shards[0].hold(false);
        let mut results = loads.map(|load| load.join().unwrap());
        results.sort();
        let [(refusal, _), (name, version)] = results;
        assert!(refusal.starts_with("-TRYAGAIN earlier changes"), "{refusal}");
        assert_eq!(name, "l");
        assert_eq!(world.client().call("FCALL f 0"), version.to_string());
    });
}

#[test]
fn long_listings_wait_for_memory() {
    let world = World::start_with(1, |config| {
        config.clients_bytes_max = 4 << 20;
        config.retry_timeout = Duration::from_secs(1);
    });
    world.bypass_proxies();
    let mut client = world.client();
    load(&mut client, &library("l", "f", &format!("--[[{}]]", "x".repeat(1 << 20))));
    // These clients do not read, so their replies fill first the sockets and then the budget.
    let mut idle = [(); 6].map(|()| world.client());
    idle.iter_mut().for_each(|it| it.send_all(["FUNCTION LIST WITHCODE"; 16]));
    until("a listing finds no memory", || {
        client.call("FUNCTION LIST WITHCODE").starts_with("-TRYAGAIN the router had no memory")
    });
    drop(idle);
    world.until_metrics("clients_memory_bytes 0");
    assert!(client.call("FUNCTION LIST WITHCODE").len() > 1 << 20);
}

#[test]
fn libraries_move_with_their_range() {
    let world = World::start(2);
    let mut client = world.client();
    load(&mut client, &library("l", "f", "return 1"));
    world.hand_off(0, 1, part(0, 2), 2);
    world.hand_off(1, 0, part(1, 2), 3);
    let router = second_router(&world);
    assert_eq!(Client::connect(router.resp_address.port()).call("FCALL f 0"), "1");
    assert_eq!(client.call("FUNCTION DELETE l"), "OK");
}

#[test]
fn a_transaction_answers_a_limited_number_of_infos() {
    let world = World::start(1);
    let mut client = world.client();
    client.send_all(["MULTI"].into_iter().chain(vec!["INFO all"; 1_000]).chain(["INCR k", "EXEC"]));
    client.expect(["OK"].into_iter().chain(vec!["QUEUED"; 1_001]));
    let reply = client.reply();
    assert!(reply.starts_with("-EXECABORT") && reply.contains("outside MULTI"), "{reply:.200}");
    client.send_all(["MULTI"].into_iter().chain(vec!["INFO all"; 16]).chain(["INCR k", "EXEC"]));
    client.expect(["OK"].into_iter().chain(vec!["QUEUED"; 17]));
    let replies = client.reply();
    assert!(replies.matches("redis_version:").count() == 16 && replies.ends_with(" 1]"));
}
