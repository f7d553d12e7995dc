//! Tests of the reads across shards that need no transaction.

use ring::ClusterVersion;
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
    write_between_reads(&world, 1);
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

fn gets() -> [String; 2] {
    two_keys().map(|key| format!("GET {key}"))
}

/// Sets both keys once the near shard has answered `n_reads`, and before the far one answers any.
fn write_between_reads(world: &World, n_reads: usize) {
    let shards = world.shards.clone();
    let n_parts = count(&shards[0], PART);
    world.shards[1].hook(PART, move || {
        until("the other shard has answered", || count(&shards[0], PART) >= n_parts + n_reads);
        for (proxy, key) in shards.iter().zip(two_keys()) {
            let mut direct = Client::connect(proxy.shard.addresses.resp.port());
            assert_eq!(direct.call(&format!("SET {key} new")), "OK");
        }
    });
}

#[test]
fn a_pipeline_of_reads_takes_one_round_and_no_transaction() {
    let (world, mut client) = start();
    let [near, far] = gets();
    let counts = || [0, 1].map(|shard| count(&world.shards[shard], ""));
    let before = counts();
    client.send_all([&far, &near, "PING", &read(), &far.replace("GET", "LLEN"), &near]);
    client.expect(["old", "old", "PONG", "[old old]"]);
    assert!(client.reply().starts_with("-WRONGTYPE"));
    client.expect(["old"]);
    assert_eq!(counts(), before.map(|n| n + 3));
}

#[test]
fn the_reads_behind_one_whose_key_has_changed_are_repeated() {
    let (world, mut client) = start();
    let [near, far] = gets();
    let before = count(&world.shards[1], "");
    write_between_reads(&world, 2);
    client.send_all([&near, &far, &near]);
    client.expect(["old", "new", "new"]);
    assert_eq!(count(&world.shards[1], ""), before + 1, "the changed read is accepted");
}

#[test]
fn a_read_across_shards_in_a_pipeline_never_sees_half_of_a_write() {
    let (world, mut client) = start();
    write_between_reads(&world, 2);
    client.send_all([read(), gets()[0].clone()]);
    client.expect(["[new new]", "new"]);
}

#[test]
fn the_reads_that_are_left_after_two_rounds_become_a_transaction() {
    let (world, mut client) = start();
    let n_fallbacks = statistic(&mut client, "ringkv_marked_read_fallbacks");
    let [near, far] = gets();
    let port = world.shards[0].shard.addresses.resp.port();
    let write = format!("SET {} new", two_keys()[0]);
    // The near shard gets three reads in the first round, and two in the second.
    for write in [(); 5].map(|()| write.clone()) {
        world.shards[0].hook(PART, move || assert_eq!(Client::connect(port).call(&write), "OK"));
    }
    client.send_all([&near, &near, &near, &far]);
    client.expect(["new", "new", "new", "old"]);
    assert_eq!(statistic(&mut client, "ringkv_marked_read_fallbacks"), n_fallbacks + 1);
}

#[test]
fn a_pipeline_of_reads_survives_a_lost_connection() {
    for cut in [Cut::Executed, Cut::Unexecuted, Cut::Bye] {
        let (world, mut client) = start();
        let [near, far] = gets();
        world.shards[1].cut_at(PART, cut);
        client.send_all([&near, &far, &near, &read(), &far]);
        client.expect(["old", "old", "old", "[old old]", "old"]);
    }
}

#[test]
fn a_pipelined_read_of_a_locked_key_waits_for_its_transaction() {
    let (world, mut client) = start();
    let other = router::Router::start(world.config.clone()).expect("a router");
    let mut writer = Client::connect(other.resp_address.port());
    let [near, far] = two_keys();
    let (locked_tx, locked) = std::sync::mpsc::channel();
    let shard = world.shards[1].clone();
    // Both keys are locked from before the commit until the reads have met them.
    world.shards[1].hook("RINGKV.TXN PREPARE", move || {
        let n_parts = count(&shard, PART);
        locked_tx.send(()).expect("the test waits");
        until("the read is declined twice", || count(&shard, PART) >= n_parts + 2);
    });
    writer.send_all([format!(
        "EVAL redis.call('MSET',KEYS[1],'newer',KEYS[2],'new') 2 {near} {far}"
    )]);
    locked.recv_timeout(testkit::TIMEOUT).expect("the keys are locked");
    client.send_all(gets());
    client.expect(["newer", "new"]);
}

#[test]
fn reads_whose_replies_exceed_the_memory_are_repeated_in_batches() {
    const N_READS: usize = 100;
    let world = World::start_with(2, |config| config.clients_bytes_max = 8 << 20);
    let mut client = world.client();
    for key in two_keys() {
        assert_eq!(client.call(&format!("SETRANGE {key} 199999 x")), "200000");
    }
    client.send_all(gets().iter().cycle().take(N_READS));
    for _ in 0..N_READS {
        assert_eq!(client.value().as_bytes().map(|value| value.len()), Some(200_000));
    }
    world.until_metrics("clients_memory_bytes 0");
    let n_reads: usize = world.shards.iter().map(|shard| count(shard, PART)).sum();
    assert!(n_reads <= 4 * N_READS, "{n_reads}");
}

#[test]
fn until_the_upgrade_is_finalized_a_pipeline_of_reads_is_a_transaction() {
    let world = World::start_in(ClusterVersion::V0_5, 2, |_| {});
    let mut client = world.client();
    client.send_all(gets());
    client.expect(["nil", "nil"]);
    assert_eq!(count(&world.shards[0], PART), 0);
}
