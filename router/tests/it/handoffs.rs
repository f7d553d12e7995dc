use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ring::{Point, RingRange};
use testkit::until;

use crate::world::{World, key_in, keys_in, part, per_key};

/// The number of handoffs, and of the clients that write during them.
const HANDOFFS: u64 = 10;
const CLIENTS: usize = 3;

/// Splits the first shard's initial range into halves.
fn halves(shard_count: usize) -> [RingRange; 2] {
    let Point(last) = part(0, shard_count).last();
    [(0, last / 2), (last / 2 + 1, last)]
        .map(|(start, last)| RingRange::new(Point(start), Point(last)).expect("a range"))
}

/// Moves the first shard's range back and forth. The clients count their `pipelines`.
fn move_back_and_forth(world: &World, pipelines: &AtomicUsize) {
    let range = part(0, 2);
    for epoch in 2..2 + HANDOFFS {
        let from = usize::from(epoch % 2 == 1);
        let before = pipelines.load(Relaxed);
        until("a whole pipeline has run", || pipelines.load(Relaxed) > before + CLIENTS);
        if epoch % 3 == 0 {
            // To the router, this is an aborted handoff.
            let source = world.shards[from].clone();
            let (report, frozen) = mpsc::channel();
            world.shards[from].hook("APPEND", move || {
                source.freeze(RingRange::FULL, true);
                report.send(source.state().refusals).expect("the test waits");
            });
            let before = frozen.recv_timeout(testkit::TIMEOUT).expect("a command arrives");
            until("it is refused", || world.shards[from].state().refusals > before);
            world.shards[from].freeze(RingRange::FULL, false);
        }
        world.hand_off(from, 1 - from, range, epoch);
    }
}

#[test]
fn commands_apply_once_and_in_order_while_a_range_moves_back_and_forth() {
    let world = World::start_with(2, per_key);
    let pipelines = AtomicUsize::new(0);
    let write = |number: usize, is_done: &dyn Fn() -> bool| {
        let own = |index| keys_in(part(index, 2)).skip(4 * number).take(4);
        let mut values: Vec<_> = own(0).chain(own(1)).map(|key| (key, String::new())).collect();
        let mut client = world.client();
        for round in (0..).take_while(|_| !is_done()) {
            let append = |n: usize| {
                let (key, value) = &mut values[n % 8];
                let suffix = format!("{round}.{n},");
                value.push_str(&suffix);
                (format!("APPEND {key} {suffix}"), value.len().to_string())
            };
            let (commands, lengths): (Vec<_>, Vec<_>) = (0..64).map(append).unzip();
            client.send_all(commands);
            client.expect(lengths);
            pipelines.fetch_add(1, Relaxed);
        }
        for (key, value) in values.iter().filter(|(_, value)| !value.is_empty()) {
            assert_eq!(client.call(&format!("GET {key}")), *value, "{key}");
        }
    };
    thread::scope(|scope| {
        let mover = scope.spawn(|| move_back_and_forth(&world, &pipelines));
        let run_client = &|number| write(number, &|| mover.is_finished());
        thread::scope(|clients| {
            for number in 0..CLIENTS {
                clients.spawn(move || run_client(number));
            }
        });
    });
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
    world.until_metrics("commands_total 3");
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
    until("the range is served", || client.call("GET a") == "nil");
    world.shards[0].freeze(RingRange::FULL, true);
    let reply = client.call("SET a 1");
    assert!(reply.starts_with("-TRYAGAIN the key's range is being handed off"), "{reply}");
    assert!(reply.ends_with("the command was not applied; try again"), "{reply}");
    world.shards[0].freeze(RingRange::FULL, false);
    until("the range is served again", || client.call("SET a 2") == "OK");
    assert_eq!(world.shards[0].executed(), ["GET a", "SET a 2"]);
}

#[test]
fn commands_wait_for_a_loading_shard() {
    let world = World::start(1);
    world.shards[0].state().is_loading = true;
    let mut client = world.client();
    client.send_all(["SET a 1", "APPEND a 2", "GET a"]);
    until("the commands are retried", || world.shards[0].state().resumes > 2);
    world.shards[0].state().is_loading = false;
    client.expect(["OK", "2", "12"]);
}

#[test]
fn a_multi_key_command_is_split_again_when_some_keys_move() {
    move_keys_during_mset(&World::start_with(3, |config| config.options.split_multi_key = true));
}

#[test]
fn a_multi_key_command_becomes_a_transaction_when_some_keys_move() {
    let world = World::start(3);
    move_keys_during_mset(&world);
    let mut writes = world.shards[1].executed();
    writes.retain(|it| !it.contains(" MGET "));
    assert!(!writes.is_empty() && writes.iter().all(|it| it.starts_with("RINGKV.TXN")));
}

fn move_keys_during_mset(world: &World) {
    let [half, _] = halves(3);
    let keys: Vec<String> = keys_in(part(0, 3)).take(20).collect();
    let mover = world.shards.clone();
    world.shards[0].hook("MSET", move || mover[0].hand_off(&mover[1], half, 2));
    let mut client = world.client();
    let pairs: Vec<String> = keys.iter().map(|key| format!("{key} of-{key}")).collect();
    assert_eq!(client.call(&format!("MSET {}", pairs.join(" "))), "OK");
    let values: Vec<String> = keys.iter().map(|key| format!("of-{key}")).collect();
    let expected = format!("[{}]", values.join(" "));
    assert_eq!(client.call(&format!("MGET {}", keys.join(" "))), expected);
    let moved = keys.iter().filter(|key| half.contains(Point::of(key.as_bytes()))).count();
    assert!(moved > 0);
    // A participant stores the values after the transaction has been decided and answered.
    until("the values are stored", || world.shards[1].shard.count(half) == moved as u64);
    assert_eq!(world.shards[0].shard.count(half), 0);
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
    until("the write has arrived", || world.shards[0].state().held == 1);
    // The shard restarts at another address.
    let moved = world.restart(0);
    until("every thread has reconnected", || moved.state().handshakes >= 3);
    client.send_all([format!("GET {key}"), format!("SET {key} 3"), format!("GET {key}")]);
    client.expect(["OK", "2", "OK", "3"]);
    assert_eq!(moved.executed().len(), 4);
}

#[test]
fn a_single_key_command_does_not_overtake_a_refused_multi_key_command() {
    let world = World::start_with(2, |config| {
        per_key(config);
        config.options.split_multi_key = true;
    });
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
