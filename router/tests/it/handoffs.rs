use std::thread;
use std::time::Duration;

use ring::{Point, RingRange};

use crate::fake::Records;
use crate::world::{World, hand_off, key_in, keys_in, part, until};

/// Number of pipelines that each client sends while the range moves.
const ROUNDS: u64 = 30;

/// Splits the first shard's initial range into halves.
fn halves(shard_count: usize) -> [RingRange; 2] {
    let Point(last) = part(0, shard_count).last();
    [(0, last / 2), (last / 2 + 1, last)]
        .map(|(start, last)| RingRange::new(Point(start), Point(last)).expect("a range"))
}

#[test]
fn commands_apply_once_and_in_order_while_a_range_moves_back_and_forth() {
    let world = World::start(2);
    let range = part(0, 2);
    let keys: Vec<String> = keys_in(range).take(4).chain(keys_in(part(1, 2)).take(4)).collect();
    thread::scope(|scope| {
        let clients: Vec<_> = (0..3)
            .map(|number| {
                let (world, keys) = (&world, &keys);
                scope.spawn(move || {
                    let mut client = world.client();
                    for round in 0..ROUNDS {
                        let append =
                            |n| format!("APPEND {}-{number} {round}.{n},", keys[n % keys.len()]);
                        client.send_all((0..200).map(append));
                        for _ in 0..200 {
                            let reply = client.reply();
                            assert!(reply.parse::<u64>().is_ok(), "{reply}");
                        }
                    }
                })
            })
            .collect();
        let mut epoch = 1;
        let are_busy = || clients.iter().any(|client| !client.is_finished());
        while are_busy() {
            epoch += 1;
            let (from, to) = if epoch % 2 == 0 { (0, 1) } else { (1, 0) };
            if epoch % 5 == 0 {
                // Simulate an aborted handoff.
                world.shards[from].freeze(range, true);
                world.shards[from].freeze(range, false);
                epoch += 1;
                continue;
            }
            world.hand_off(from, to, range, epoch);
            // Real handoffs take time. If the range moved again before any command reached it, the
            // router would never catch up.
            let records = world.shards[to].records(range);
            let is_reached = || world.shards[to].records(range) != records || !are_busy();
            until("a command reaches the new owner", is_reached);
        }
    });
    let refused: usize = world.shards.iter().map(|shard| shard.state().refusals).sum();
    assert!(refused > 0, "no command hit a moving range");
    let mut client = world.client();
    for number in 0..3 {
        for (at, key) in keys.iter().enumerate() {
            let expected: String = (0..ROUNDS)
                .flat_map(|round| (0..200).map(move |n| (round, n)))
                .filter(|(_, n)| n % keys.len() == at)
                .map(|(round, n)| format!("{round}.{n},"))
                .collect();
            assert_eq!(client.call(&format!("GET {key}-{number}")), expected, "{key}-{number}");
        }
    }
}

#[test]
fn a_command_on_a_frozen_range_waits_and_goes_to_the_new_owner() {
    let world = World::start(2);
    let range = part(0, 2);
    let (key, other) = (key_in(range), key_in(part(1, 2)));
    let mut client = world.client();
    assert_eq!(client.call(&format!("SET {key} 1")), "OK");
    world.shards[0].freeze(range, true);
    client.send_all([format!("SET {key} 2"), format!("GET {key}")]);
    // Other clients can still use other ranges.
    assert_eq!(world.client().call(&format!("SET {other} 1")), "OK");
    world.hand_off(0, 1, range, 2);
    client.expect(["OK", "2"]);
    assert!(!world.shards[0].executed().contains(&format!("SET {key} 2")));
    let status = world.get("/status").json();
    assert_eq!(status["router"]["write_pause"]["count"], 1, "{status}");
    world.until_metrics("write_pause_seconds_count 1");
}

#[test]
fn a_command_on_a_frozen_range_times_out() {
    let world = World::start_with(1, |config| config.retry_timeout = Duration::from_millis(100));
    let mut client = world.client();
    world.shards[0].freeze(RingRange::FULL, true);
    let reply = client.call("SET a 1");
    assert!(reply.starts_with("-TRYAGAIN the key's range is being handed off"), "{reply}");
    assert!(reply.ends_with("the command was not applied; try again"), "{reply}");
    world.shards[0].freeze(RingRange::FULL, false);
    assert_eq!(client.call("SET a 2"), "OK");
    assert_eq!(world.shards[0].executed(), ["SET a 2"]);
}

#[test]
fn commands_wait_for_a_loading_shard() {
    let world = World::start(1);
    world.shards[0].state().loading = Some("recovering");
    let mut client = world.client();
    client.send_all(["SET a 1", "APPEND a 2", "GET a"]);
    until("the commands are retried", || world.shards[0].state().resumes > 2);
    world.shards[0].state().loading = None;
    client.expect(["OK", "2", "12"]);
}

#[test]
fn a_multi_key_command_is_split_again_when_some_keys_move() {
    let world = World::start(3);
    let [half, _] = halves(3);
    let keys: Vec<String> = keys_in(part(0, 3)).take(20).collect();
    let mover = world.shards.clone();
    world.shards[0].hook("MSET", move || hand_off(&mover[0], &mover[1], half, 2));
    let mut client = world.client();
    let pairs: Vec<String> = keys.iter().map(|key| format!("{key} of-{key}")).collect();
    assert_eq!(client.call(&format!("MSET {}", pairs.join(" "))), "OK");
    let values: Vec<String> = keys.iter().map(|key| format!("of-{key}")).collect();
    let expected = format!("[{}]", values.join(" "));
    assert_eq!(client.call(&format!("MGET {}", keys.join(" "))), expected);
    assert!(!world.shards[1].records(half).is_empty());
    assert_eq!(world.shards[0].records(half), Records::new());
}

#[test]
fn a_removed_shard_leaves_the_table() {
    let world = World::start(2);
    let mut client = world.client();
    let key = key_in(part(0, 2));
    assert_eq!(client.call(&format!("SET {key} 1")), "OK");
    world.hand_off(0, 1, part(0, 2), 2);
    assert_eq!(client.call(&format!("GET {key}")), "1");
    world.memberships.send_modify(|membership| {
        membership.generation = 2;
        membership.shards.remove("kv-0");
    });
    world.until_metrics("servers 1");
    assert_eq!(client.call(&format!("GET {key}")), "1");
}

#[test]
fn the_router_follows_a_moved_shard_and_times_out_its_old_address() {
    // The old address has a timeout of its own, which is much shorter.
    let world = World::start_with(2, |config| config.shard_timeout = Duration::from_secs(3_600));
    let key = key_in(part(0, 2));
    let mut client = world.client();
    assert_eq!(client.call(&format!("SET {key} 1")), "OK");
    world.shards[0].hold(true);
    client.send_all([format!("SET {key} 2")]);
    world.until_metrics("commands_total 2");
    // The shard restarts at another address.
    let moved = world.restart(0);
    until("every thread has reconnected", || moved.state().handshakes == 3);
    client.send_all([format!("GET {key}"), format!("SET {key} 3"), format!("GET {key}")]);
    let reply = client.reply();
    assert!(reply.starts_with("-ERR outcome unknown: connection to kv-0"), "{reply}");
    client.expect(["1", "OK", "3"]);
    assert_eq!(moved.executed().len(), 3);
}

#[test]
fn a_single_key_command_does_not_overtake_a_refused_multi_key_command() {
    let world = World::start(2);
    let [half, rest] = halves(2);
    let (held, free) = (key_in(half), key_in(rest));
    let mover = world.shards.clone();
    // One frozen key makes the shard refuse the whole command.
    world.shards[0].hook("MSET", move || mover[0].freeze(half, true));
    let mut client = world.client();
    client.send_all([
        format!("MSET {held} 1 {free} 1"),
        format!("APPEND {free} 2"),
        format!("MGET {free} {held}"),
        format!("SET {free} 3"),
        format!("GET {free}"),
    ]);
    until("the first command was refused", || world.shards[0].state().refusals > 0);
    world.shards[0].freeze(half, false);
    client.expect(["OK", "2", "[12 1]", "OK", "3"]);
}
