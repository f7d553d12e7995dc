use std::collections::BTreeSet;

use resp::Value;
use ring::{ClusterVersion, Point, RingRange};
use testkit::{Client, show};

use crate::proxy::Cut;
use crate::world::{World, part};

const KEYS: usize = 300;

fn fill(client: &mut Client) -> BTreeSet<String> {
    let keys: BTreeSet<String> = (0..KEYS).map(|n| format!("key{n}")).collect();
    client.send_all(keys.iter().map(|key| format!("SET {key} x")));
    client.expect(["OK"; KEYS]);
    keys
}

fn texts(value: &Value) -> Vec<String> {
    value.as_slice().expect("an array").iter().map(show).collect()
}

/// Returns all keys that a command lists, iterating SCAN to completion.
fn list(client: &mut Client, command: &str) -> Vec<String> {
    let Some(options) = command.strip_prefix("SCAN") else {
        client.send_all([command]);
        return texts(&client.value());
    };
    let (mut found, mut cursor) = (Vec::new(), "0".to_owned());
    loop {
        client.send_all([format!("SCAN {cursor}{options}")]);
        let reply = client.value();
        let [next, keys] = reply.as_slice().expect("two parts") else { panic!("{reply:?}") };
        found.extend(texts(keys));
        cursor = show(next);
        if cursor == "0" {
            return found;
        }
    }
}

#[test]
fn the_whole_ring_is_counted_listed_and_emptied() {
    let world = World::start(3);
    let mut client = world.client();
    let keys = fill(&mut client);
    assert_eq!(client.call("DBSIZE"), KEYS.to_string());
    for command in ["KEYS *", "SCAN COUNT 7", "SCAN COUNT 7 TYPE string"] {
        let found = list(&mut client, command);
        assert_eq!(found.len(), KEYS, "without a handoff, each key must be listed once");
        assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), keys);
    }
    assert!(keys.contains(&client.call("RANDOMKEY")));
    client.send_all(["SET one 1", "FLUSHALL", "DBSIZE", "SET two 2", "DBSIZE", "FLUSHDB ASYNC"]);
    client.expect(["OK", "OK", "0", "OK", "1", "OK"]);
    client.send_all(["RANDOMKEY", "KEYS *", "SCAN 0"]);
    client.expect(["nil", "[]", "[0 []]"]);
}

#[test]
fn a_handoff_during_a_walk_neither_loses_nor_duplicates_keys() {
    let half = RingRange::new(Point(0), Point(part(0, 2).last().0 / 2)).expect("a range");
    let later = RingRange::new(Point(u128::MAX / 4 * 3), Point::MAX).expect("a range");
    let commands = ["DBSIZE", "KEYS *", "SCAN COUNT 50", "FLUSHALL"];
    let cases = [ClusterVersion::V0_5, ClusterVersion::NEWEST].map(|v| commands.map(|it| (v, it)));
    for (version, command) in cases.into_iter().flatten() {
        let world = World::start_in(version, 2, |_| {});
        let mut client = world.client();
        let keys = fill(&mut client);
        // Just before each shard executes its first chunk, part of its range moves to the other.
        let (first, second) = (world.shards.clone(), world.shards.clone());
        let prefix = match command {
            _ if version == ClusterVersion::V0_5 => "RINGKV.",
            "SCAN COUNT 50" => "RINGKV.LIST",
            _ => "RINGKV.TXN LOCK",
        };
        world.shards[0].hook(prefix, move || first[0].hand_off(&first[1], half, 2));
        world.shards[1].hook(prefix, move || second[1].hand_off(&second[0], later, 2));
        match command {
            "DBSIZE" => assert_eq!(client.call(command), KEYS.to_string()),
            "FLUSHALL" => {
                assert_eq!(client.call(command), "OK");
                assert_eq!(client.call("DBSIZE"), "0");
            }
            _ => {
                let found = list(&mut client, command);
                assert!(found.len() == KEYS || command != "KEYS *");
                assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), keys);
            }
        }
        let refused: usize = world.shards.iter().map(|shard| shard.state().refusals).sum();
        // A refused lock does not count as a refused command.
        assert!(
            refused > 0 || version != ClusterVersion::V0_5,
            "{command}: no chunk hit a moving range"
        );
    }
}

#[test]
fn limits_and_failures_end_a_walk_with_a_clear_error() {
    let world = World::start_without_receipts(2, |config| config.keys_reply_bytes_max = 500);
    let mut client = world.client();
    fill(&mut client);
    let reply = client.call("KEYS *");
    let refusal =
        resp::refusal!("-ERR the matching keys are over the limit of 500 bytes; use SCAN");
    assert_eq!(reply, refusal);

    let world = World::start_in(ClusterVersion::V0_5, 2, |_| {});
    let mut client = world.client();
    world.shards[1].change(|state| state.loses_receipts = true);
    world.shards[1].cut_at("RINGKV.FLUSH", Cut::Executed);
    let reply = client.call("FLUSHALL");
    assert!(reply.starts_with("-ERR outcome unknown: connection to kv-1"), "{reply}");
}

#[test]
fn a_shard_is_asked_once_for_all_its_ranges() {
    let world = World::start_in(ClusterVersion::V0_5, 2, |_| {});
    let mut client = world.client();
    let keys = fill(&mut client);
    world.hand_off(0, 1, part(1, 8), 2);
    let shard = &world.shards[0];
    let mut requests = || {
        shard.state().executed.clear();
        assert_eq!(client.call("DBSIZE"), KEYS.to_string());
        shard.executed().iter().filter_map(|it| it.split(' ').next()).collect::<Vec<_>>().join(" ")
    };
    testkit::until("the router knows the new ranges", || requests() == "RINGKV.LIST");
    for end in ["", "7", "17"] {
        let mut found = list(&mut client, &format!("SCAN COUNT 2 MATCH *{end}"));
        found.sort();
        assert!(found.iter().eq(keys.iter().filter(|key| key.ends_with(end))), "{found:?}");
    }
}

#[test]
fn randomkey_draws_among_the_keys_of_a_hash_tag() {
    let world = World::start(2);
    let mut client = world.client();
    client.send_all((0..KEYS).map(|n| format!("SET {{t}}{n} x")));
    client.expect(["OK"; KEYS]);
    for command in ["RANDOMKEY", "EVAL return(redis.call('RANDOMKEY')) 0"] {
        let drawn: BTreeSet<String> = (0..40).map(|_| client.call(command)).collect();
        assert!(drawn.len() > 10 && drawn.iter().all(|key| key.starts_with("{t}")), "{drawn:?}");
    }
}
