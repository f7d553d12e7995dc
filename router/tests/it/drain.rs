use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use router::Router;
use testkit::{Client, until};

use crate::world::{World, key_in, part};

/// Commands pending at shutdown; enough that the router has not read all of them yet.
const WAITING: usize = 2_000;

/// Starts a router whose drain outlasts every wait of a test, so that a connection can close in
/// time only by becoming idle.
fn start(shard_count: usize) -> World {
    World::start_with(shard_count, |config| {
        (config.pipeline_commands_max, config.drain_timeout) = (10, Duration::from_secs(3_600));
    })
}

/// Stops the router on another thread, which the caller should join.
fn stop(router: Router) -> thread::JoinHandle<()> {
    thread::spawn(move || router.stop().expect("the router stopped cleanly"))
}

#[test]
fn an_unready_router_keeps_serving() {
    let world = World::start(1);
    let mut before = world.client();
    world.router.leave();
    let ready = world.get("/readyz");
    assert_eq!(ready.status, 503);
    assert!(ready.body.contains("leaving"), "{}", ready.body);
    for client in [&mut before, &mut world.client()] {
        assert_eq!(client.call("SET a 1"), "OK");
    }
    assert_eq!(world.get("/kv/a").body, "1");
    assert_eq!(world.get("/healthz").status, 200);
}

#[test]
fn a_connection_is_closed_once_it_is_idle() {
    let world = start(1);
    let (mut client, mut idle) = (world.client(), world.client());
    let (shard, address) = (world.shards[0].clone(), world.router.resp_address);
    world.until_metrics("clients 2");
    shard.hold(true);
    client.send_all((0..WAITING).map(|n| format!("SET {{t}}{n} {}", "x".repeat(1_000))));
    world.until_metrics("commands_total 10");
    let stopping = stop(world.router);
    idle.expect_closed();
    until("the listener is closed", || std::net::TcpStream::connect(address).is_err());
    shard.hold(false);
    client.expect(["OK"; WAITING]);
    client.expect_closed();
    stopping.join().expect("no panic");
}

#[test]
fn eof_and_shutdown_let_received_and_partial_commands_finish() {
    let world = start(2);
    let mut ended = world.client();
    ended.send_all(["SET a 1", "SET b 2", "MGET a b"]);
    ended.end();
    ended.expect(["OK", "OK", "[1 2]"]);
    ended.expect_closed();

    let (mut client, mut idle) = (world.client(), world.client());
    // The reply shows that the router has also read the partial command.
    client.send_raw(b"PING\r\n*2\r\n$3\r\nGET\r\n$1\r\n");
    client.expect(["PONG"]);
    assert_eq!(idle.call("PING"), "PONG");
    let stopping = stop(world.router);
    idle.expect_closed();
    client.send_raw(b"a\r\n");
    client.expect(["1"]);
    client.expect_closed();
    stopping.join().expect("no panic");
}

#[test]
fn a_stopping_router_lets_open_transactions_finish() {
    let world = start(1);
    let (mut watching, mut queueing, mut idle) = (world.client(), world.client(), world.client());
    assert_eq!(watching.call("WATCH a"), "OK");
    assert_eq!(queueing.call("MULTI"), "OK");
    assert_eq!(idle.call("PING"), "PONG");
    let stopping = stop(world.router);
    idle.expect_closed();
    assert_eq!(watching.call("GET a"), "nil");
    assert_eq!(watching.call("MULTI"), "OK");
    for mut client in [watching, queueing] {
        assert_eq!(client.call("SET a 1"), "QUEUED");
        assert_eq!(client.call("EXEC"), "[OK]");
        client.expect_closed();
    }
    stopping.join().expect("no panic");
}

#[test]
fn a_stopping_router_fails_commands_that_it_cannot_send() {
    let world = World::start_with(1, |config| config.drain_timeout = Duration::from_secs(10));
    let mut client = world.client();
    assert_eq!(client.call("SET a 1"), "OK");
    let shard = world.shards[0].clone();
    shard.freeze(ring::RingRange::FULL, true);
    client.send_all(["SET a 2"]);
    world.until_metrics("commands_total 2");
    let stopping = stop(world.router);
    let reply = client.reply();
    assert!(reply.ends_with("the command was not applied; try again"), "{reply}");
    client.expect_closed();
    stopping.join().expect("no panic");
    assert_eq!(shard.executed(), ["SET a 1"]);
}

#[test]
fn a_stopping_router_still_follows_a_handoff() {
    let world = start(2);
    let (range, mut client) = (part(0, 2), world.client());
    let (shards, http) = (world.shards.clone(), world.router.http_address);
    shards[0].freeze(range, true);
    client.send_all([format!("SET {} 1", key_in(range))]);
    world.until_metrics("commands_total 1");
    let stopping = stop(world.router);
    until("the HTTP server has stopped", || std::net::TcpStream::connect(http).is_err());
    shards[0].hand_off(&shards[1], range, 2);
    client.expect(["OK"]);
    client.expect_closed();
    stopping.join().expect("no panic");
}

#[test]
fn a_graceful_shard_restart_leaves_no_outcome_unknown() {
    let world = World::start(1);
    let stop = Arc::new(AtomicBool::new(false));
    let write = |writer: usize, mut client: Client, stop: Arc<AtomicBool>| {
        move || {
            let mut n = 0;
            while !stop.load(Ordering::Relaxed) || n < 100 {
                assert_eq!(client.call(&format!("SET w{writer} {n}")), "OK");
                assert_eq!(client.call(&format!("GET w{writer}")), n.to_string());
                n += 1;
            }
        }
    };
    let writers =
        [0, 1, 2, 3].map(|writer| thread::spawn(write(writer, world.client(), Arc::clone(&stop))));
    let mut old = world.shards[0].clone();
    for _ in 0..3 {
        let before = old.executed().len();
        until("commands are flowing", || old.executed().len() > before + 100);
        old.change(|state| state.leaves = true);
        until("the router has disconnected", || old.state().connections == 0);
        old = old.restart_at(crate::servers::any_port());
        world.announce(std::slice::from_ref(&old));
    }
    stop.store(true, Ordering::Relaxed);
    for writer in writers {
        writer.join().expect("every command succeeded");
    }
}
