//! Clients that close their connection while their commands wait for a shard.

use std::time::{Duration, Instant};

use ring::RingRange;
use testkit::{Client, until};

use crate::world::{World, key_in, keys_in, part};

/// Less than the silence from which the router concludes that a client has timed out.
const MOMENT: Duration = Duration::from_millis(100);

/// Sends commands, and closes the connection as a client library does after its read timeout. The
/// router must have one thread.
fn time_out(world: &World, client: &mut Client, commands: &[&str]) {
    client.send_all(["PING"].iter().chain(commands));
    client.expect(["PONG"]);
    // A stall of the router counts as one moment, so the router has to run after each of them.
    let mut other = world.client();
    for _ in 0..5 {
        let end = Instant::now() + MOMENT;
        until("a moment has passed", || Instant::now() > end);
        assert_eq!(other.call("PING"), "PONG");
    }
    client.end();
}

/// Pushes to a new list in the first shard, and ends the input at once. Also returns the key.
fn push_and_leave(world: &World) -> (Client, String) {
    // If this thread stalls in between, the client has timed out for all that the router can tell.
    let mut attempts = keys_in(part(0, 2)).take(100).filter_map(|key| {
        let (mut client, started) = (world.client(), Instant::now());
        client.send_all([format!("RPUSH {key} hasty")]);
        client.end();
        (started.elapsed() < MOMENT).then_some((client, key))
    });
    attempts.next().expect("an attempt without a stall")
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
    let (mut hasty, key) = push_and_leave(&world);
    let push = |job| format!("RPUSH {key} {job}");
    let (mut patient, mut impatient) = (world.client(), world.client());
    patient.send_all([push("patient")]);
    time_out(&world, &mut impatient, &[&push("first"), &push("second")]);
    expect_dropped(&mut impatient);
    world.shards[0].change(|state| state.leaves = false);
    let mut lengths = [patient.reply(), hasty.reply()];
    lengths.sort();
    assert_eq!(lengths, ["1", "2"]);
    assert_eq!(patient.call(&push("last")), "3");
}

#[test]
fn a_write_for_a_frozen_range_is_dropped_once_its_client_has_timed_out() {
    let world = World::start_with(1, |config| config.threads = 1);
    world.shards[0].freeze(RingRange::FULL, true);
    let mut client = world.client();
    time_out(&world, &mut client, &["INCR a"]);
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
    time_out(&world, &mut client, &[&format!("MSET {} 1", keys.replace(' ', " 1 "))]);
    // The router has one thread, so it has now seen the end of the input.
    assert_eq!(world.client().call("PING"), "PONG");
    world.shards[0].change(|state| state.leaves = false);
    expect_dropped(&mut client);
    assert_eq!(world.client().call(&format!("MGET {keys}")), "[nil nil]");
}
