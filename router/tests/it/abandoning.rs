//! Clients that close their connection while their commands wait for a shard.

use std::time::{Duration, Instant};

use ring::RingRange;
use testkit::{Client, until};

use crate::world::{World, key_in, part};

/// Sends commands, and closes the connection as a client library does after its read timeout.
fn time_out(client: &mut Client, commands: &[&str]) {
    client.send_all(["PING"].iter().chain(commands));
    client.expect(["PONG"]);
    let timeout = Instant::now() + Duration::from_secs(1);
    until("the client has timed out", || Instant::now() > timeout);
    client.end();
}

fn expect_dropped(client: &mut Client) {
    let reply = client.reply();
    assert!(reply.starts_with("-TRYAGAIN") && reply.contains("was not applied"), "{reply}");
}

/// Starts two shards, and keeps the router from connecting to the first.
fn with_unreachable_shard() -> World {
    let world = World::start_with(2, |config| config.threads = 1);
    let shard = &world.shards[0];
    shard.change(|state| state.leaves = true);
    until("the router has disconnected", || shard.state().connections == 0);
    world
}

#[test]
fn writes_for_an_unreachable_shard_run_only_if_their_client_has_not_timed_out() {
    let world = with_unreachable_shard();
    let push = |job| format!("RPUSH {} {job}", key_in(part(0, 2)));
    let (mut patient, mut hasty, mut impatient) = (world.client(), world.client(), world.client());
    patient.send_all([push("patient")]);
    hasty.send_all([push("hasty")]);
    hasty.end();
    time_out(&mut impatient, &[&push("first"), &push("second")]);
    expect_dropped(&mut impatient);
    world.shards[0].change(|state| state.leaves = false);
    let mut lengths = [patient.reply(), hasty.reply()];
    lengths.sort();
    assert_eq!(lengths, ["1", "2"]);
    assert_eq!(patient.call(&push("last")), "3");
}

#[test]
fn a_write_for_a_frozen_range_is_dropped_once_its_client_has_timed_out() {
    let world = World::start(1);
    world.shards[0].freeze(RingRange::FULL, true);
    let mut client = world.client();
    time_out(&mut client, &["INCR a"]);
    expect_dropped(&mut client);
    client.expect_closed();
    world.shards[0].freeze(RingRange::FULL, false);
    assert_eq!(world.client().call("GET a"), "nil");
}

#[test]
fn a_delayed_transaction_is_dropped_once_its_client_has_timed_out() {
    let world = with_unreachable_shard();
    let keys = format!("{} {}", key_in(part(0, 2)), key_in(part(1, 2)));
    let mut client = world.client();
    time_out(&mut client, &[&format!("MSET {} 1", keys.replace(' ', " 1 "))]);
    // The router has one thread, so it has now seen the end of the input.
    assert_eq!(world.client().call("PING"), "PONG");
    world.shards[0].change(|state| state.leaves = false);
    expect_dropped(&mut client);
    assert_eq!(world.client().call(&format!("MGET {keys}")), "[nil nil]");
}
