//! Tests of the reads across shards that need no transaction.

use testkit::{Client, until};

use crate::proxy::{Cut, Proxy};
use crate::world::{World, key_in, part};

/// How a proxy shows a part of such a read.
const PART: &str = "RINGKV.ALONE";

fn two_keys() -> [String; 2] {
    [0, 1].map(|shard| key_in(part(shard, 2)))
}

fn read() -> String {
    format!("MGET {}", two_keys().join(" "))
}

fn count(shard: &Proxy, prefix: &str) -> usize {
    shard.executed().iter().filter(|text| text.starts_with(prefix)).count()
}

fn statistic(client: &mut Client, name: &str) -> u64 {
    let info = client.call("INFO stats");
    let count = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    count.expect("the field").trim().parse().expect("a number")
}

/// Starts a router that has a mark from both of its shards.
fn start() -> (World, Client) {
    let world = World::start_with(2, |config| config.threads = 1);
    let mut client = world.client();
    for key in two_keys() {
        assert_eq!(client.call(&format!("SET {key} old")), "OK");
    }
    until("a read needs no transaction", || {
        assert_eq!(client.call(&read()), "[old old]");
        statistic(&mut client, "ringkv_marked_reads") > 0
    });
    (world, client)
}

#[test]
fn an_uncontended_read_takes_one_request_to_each_shard() {
    let (world, mut client) = start();
    let [near, far] = two_keys();
    let counts = || [0, 1].map(|shard| count(&world.shards[shard], ""));
    let before = counts();
    assert_eq!(client.call(&format!("MGET {far} missing {near}")), "[old nil old]");
    assert_eq!(client.call(&format!("EXISTS {far} missing {near} {far}")), "3");
    assert_eq!(counts(), before.map(|n| n + 2));
}

#[test]
fn a_read_never_sees_half_of_a_write() {
    let (world, mut client) = start();
    let n_repeats = statistic(&mut client, "ringkv_marked_read_repeats");
    let shards = world.shards.clone();
    let n_parts = count(&shards[0], PART);
    world.shards[1].hook(PART, move || {
        until("the other shard has answered", || count(&shards[0], PART) > n_parts);
        for (proxy, key) in shards.iter().zip(two_keys()) {
            let mut direct = Client::connect(proxy.shard.addresses.resp.port());
            assert_eq!(direct.call(&format!("SET {key} new")), "OK");
        }
    });
    assert_eq!(client.call(&read()), "[new new]");
    assert!(statistic(&mut client, "ringkv_marked_read_repeats") > n_repeats);
}

#[test]
fn a_read_whose_key_changes_in_both_rounds_becomes_a_transaction() {
    let (world, mut client) = start();
    let n_fallbacks = statistic(&mut client, "ringkv_marked_read_fallbacks");
    let port = world.shards[1].shard.addresses.resp.port();
    for value in ["newer", "newest"] {
        let write = format!("SET {} {value}", two_keys()[1]);
        world.shards[1].hook(PART, move || assert_eq!(Client::connect(port).call(&write), "OK"));
    }
    assert_eq!(client.call(&read()), "[old newest]");
    assert_eq!(statistic(&mut client, "ringkv_marked_read_fallbacks"), n_fallbacks + 1);
}

#[test]
fn a_read_that_loses_a_part_becomes_a_transaction_and_keeps_its_place() {
    for cut in [Cut::Executed, Cut::Unexecuted, Cut::Bye] {
        let (world, mut client) = start();
        let n_locks = count(&world.shards[0], "RINGKV.TXN LOCK");
        world.shards[1].cut_at(PART, cut);
        client.send_all([read(), format!("SET {} new", two_keys()[0])]);
        client.expect(["[old old]", "OK"]);
        assert!(count(&world.shards[0], "RINGKV.TXN LOCK") > n_locks, "{cut:?}");
    }
}
