//! Commands whose records have to be read from disk.

use std::collections::HashSet;
use std::time::Duration;

use engine::{Change, ColumnFamily, Engine as _};
use resp::Value;
use ring::{ClusterVersion, HashTags, Point};
use router_protocol::{Header, RequestContext};
use store::{Kind, Record, RecordKey};
use tokio::io::AsyncWriteExt as _;

use super::super::lookahead::MAX_LOOKAHEAD_COMMANDS;
use super::super::prefetch::MAX_ROUNDS;
use super::super::readers::{MAX_PREFETCH_BYTES, MAX_READERS};
use super::{Client, Harness, config, serving, with_server};
use crate::config::Config;
use crate::executor::RangeTable;

/// Stores each number under the key `k<number>`.
async fn fill(server: &Harness, n_keys: usize) -> Client {
    server.publish(RangeTable { hash_tags: HashTags::On, ..serving() }).await;
    let mut client = server.connect().await;
    client.send(&numbered(n_keys, "SET k# #")).await;
    client.expect_replies(&vec!["+OK"; n_keys]).await;
    client
}

fn numbered(count: usize, pattern: &str) -> Vec<String> {
    (0..count).map(|number| pattern.replace('#', &number.to_string())).collect()
}

/// Evicts all records, and makes reads from the disk hang until they are resumed.
fn evict_and_stall(server: &Harness) {
    let mut faults = server.engine.faults();
    (faults.cached_keys, faults.holds_prefetches) = (Some(HashSet::new()), true);
}

async fn wait_for_reads(server: &Harness, n_reads: usize) {
    while server.engine.faults().n_prefetches < n_reads {
        tokio::task::yield_now().await;
    }
}

#[test]
fn other_clients_are_served_while_a_read_waits_for_the_disk() {
    with_server(config(), async |server| {
        let (mut waiting, mut other) = (fill(server, 1).await, server.connect().await);
        evict_and_stall(server);
        waiting.send(&["GET k0"]).await;
        wait_for_reads(server, 1).await;
        other.check(&[("SET k0 newer", "+OK")]).await;
        server.engine.resume();
        waiting.expect_replies(&["$newer"]).await;
        assert_eq!((server.metrics.total_commands(), server.metrics.cold_commands.get()), (3, 1));
    });
}

#[test]
fn the_reads_of_a_pipeline_wait_together_and_its_commands_keep_their_order() {
    with_server(config(), async |server| {
        let mut client = fill(server, 3).await;
        evict_and_stall(server);
        client.send(&["INCR k0", "SET k0 7", "INCR k1"]).await;
        wait_for_reads(server, 2).await;
        client.send(&["INCR k2", "INCR k0"]).await;
        client.write(b"*1\r\n:no\r\n").await;
        wait_for_reads(server, 4).await;
        server.engine.resume();
        client.expect_replies(&[":1", "+OK", ":2", ":3", ":8", "-Protocol error", "closed"]).await;
    });
}

#[test]
fn the_gets_behind_a_waiting_command_are_hinted() {
    with_server(config(), async |server| {
        let mut client = fill(server, 10).await;
        evict_and_stall(server);
        client.send(&numbered(10, "GET k#")).await;
        while server.engine.faults().n_hints < 9 {
            tokio::task::yield_now().await;
        }
        server.engine.resume();
        client.expect_replies(&numbered(10, "$#")).await;
    });
}

#[test]
fn the_keys_of_one_command_are_read_together() {
    let script = "EVAL return(redis.call('GET',KEYS[1])+redis.call('GET',KEYS[2])) 2 {k1} k1";
    for (commands, replies) in [
        (vec!["EXISTS k1 {k1}"], vec![":2"]),
        (vec![script], vec![":3"]),
        (vec!["MULTI", "INCR k1", "INCR {k1}", "EXEC"], vec!["+OK", "+QUEUED", "+QUEUED", "~3"]),
    ] {
        with_server(config(), async |server| {
            let mut client = fill(server, 2).await;
            client.check(&[("SET {k1} 2", "+OK")]).await;
            evict_and_stall(server);
            client.send(&commands).await;
            wait_for_reads(server, 2).await;
            server.engine.resume();
            client.expect_replies(&replies).await;
        });
    }
}

#[test]
fn a_long_pipeline_uses_a_limited_number_of_readers_and_outlives_its_input() {
    with_server(config(), async |server| {
        let n_keys = 3 * MAX_LOOKAHEAD_COMMANDS;
        let mut client = fill(server, n_keys).await;
        evict_and_stall(server);
        client.send(&numbered(n_keys, "INCRBY k# 0")).await;
        client.stream.shutdown().await.expect("the write half is closed");
        wait_for_reads(server, MAX_READERS as usize).await;
        server.connect().await.check(&[("PING", "+PONG")]).await;
        assert_eq!(server.engine.faults().n_prefetches, MAX_READERS as usize);
        server.engine.resume();
        client.expect_replies(&numbered(n_keys, ":#")).await;
        client.expect_replies(&["closed"]).await;
    });
}

#[test]
fn a_script_that_keeps_finding_cold_keys_finally_waits_for_them_and_runs_once() {
    with_server(config(), async |server| {
        let mut client = fill(server, 1).await;
        server.engine.faults().cached_keys = Some(HashSet::new());
        let reads = numbered(2 * MAX_ROUNDS, "redis.call('GET','{n}#')").concat();
        let script = format!("EVAL redis.call('INCR',KEYS[1]){reads} 1 n");
        client.check(&[(&script, "$nil"), ("GET n", "$1")]).await;
        assert_eq!(server.engine.faults().n_prefetches, MAX_ROUNDS);
    });
}

#[test]
fn the_pages_of_a_string_are_read_by_other_threads() {
    for line in ["GET k0", "MGET k0 {k0}", "GETRANGE k0 1 -2"] {
        with_server(config(), async |server| {
            server.publish(RangeTable { version: ClusterVersion::NEWEST, ..serving() }).await;
            let mut client = server.connect().await;
            let set = format!("SET k0 {}", "x".repeat(60_000));
            client.check(&[(&set, "+OK"), ("APPEND k0 y", ":60001")]).await;
            server.engine.faults().cached_keys = Some(HashSet::new());
            client.call(line).await;
            assert!(server.engine.faults().n_prefetches > 15, "{line}");
        });
    }
}

#[test]
fn the_values_that_are_read_ahead_for_one_command_are_limited() {
    const VALUE_BYTES: usize = 1 << 20;
    with_server(config(), async |server| {
        let n_keys = MAX_PREFETCH_BYTES / VALUE_BYTES + 8;
        let mut client = fill(server, 0).await;
        let value = Some(vec![0; VALUE_BYTES].into());
        let record = Record { version: 1, expiry_ms: None, kind: Kind::String, value }.encode();
        for key in numbered(n_keys, "k#") {
            let key = RecordKey::new(key.as_bytes()).as_bytes().clone();
            let put = Change::Put(ColumnFamily::Records, key, record.clone());
            server.engine.commit(&[put], true).expect("committed");
        }
        server.engine.faults().cached_keys = Some(HashSet::new());
        client.send(&["MULTI"]).await;
        client.send(&numbered(n_keys, "GETBIT k# 0")).await;
        client.expect_replies(&["+OK"]).await;
        client.expect_replies(&vec!["+QUEUED"; n_keys]).await;
        client.check(&[("EXEC", "~0")]).await;
        let faults = server.engine.faults();
        assert_eq!(faults.n_prefetched_bytes / VALUE_BYTES, MAX_PREFETCH_BYTES / VALUE_BYTES);
        assert_eq!((faults.n_read_bytes - faults.n_prefetched_bytes) / VALUE_BYTES, n_keys);
    });
}

#[test]
fn the_commands_of_a_router_that_stops_waiting_are_dropped() {
    with_server(config(), async |server| {
        let (mut client, mut router) = (fill(server, 1).await, server.connect().await);
        router.call(&server.hello).await;
        evict_and_stall(server);
        router.send(&["GET k0", "SET k0 late"]).await;
        wait_for_reads(server, 1).await;
        router.stream.shutdown().await.expect("the write half is closed");
        while router.receive().await.is_some() {}
        server.engine.resume();
        client.check(&[("GET k0", "$0")]).await;
    });
}

async fn send_independent(client: &mut Client, line: &str) {
    let command = resp::Command::new(&Vec::from_iter(line.split(' ')));
    let header = Header { is_independent: true, ..Header::new(RequestContext::anonymous(0)) };
    client.write(&[&header.encode()[..], command.raw()].concat()).await;
}

/// Returns a router whose GET of `k0`, which is request 1, waits for the disk. Only `k1` is in
/// memory.
async fn waiting_router(server: &Harness) -> Client {
    waiting_router_after(server, &server.hello).await
}

async fn waiting_router_after(server: &Harness, hello: &str) -> Client {
    fill(server, 3).await;
    let mut router = server.connect().await;
    router.call(hello).await;
    evict_and_stall(server);
    let hot = RecordKey::new(b"k1").as_bytes().to_vec();
    server.engine.faults().cached_keys = Some(HashSet::from([hot]));
    router.send(&["GET k0"]).await;
    wait_for_reads(server, 1).await;
    router
}

#[test]
fn only_independent_commands_on_cached_keys_overtake() {
    with_server(config(), async |server| {
        let mut router = waiting_router(server).await;
        send_independent(&mut router, "INCR k1").await;
        router.expect_numbered(2, ":2").await;
        send_independent(&mut router, "INCR k2").await;
        router.send(&["INCRBY k1 10"]).await;
        // The first GET makes the key recent.
        for line in ["PING", "GET k1", "GET k1"] {
            send_independent(&mut router, line).await;
        }
        router.expect_numbered(7, "$2").await;
        server.engine.resume();
        router.expect_replies(&["$0", ":3", ":12", "+PONG", "$12"]).await;
    });
}

#[test]
fn a_stream_of_overtaking_commands_does_not_starve_the_waiting_one() {
    with_server(config(), async |server| {
        let mut router = waiting_router(server).await;
        for _ in 0..MAX_LOOKAHEAD_COMMANDS {
            send_independent(&mut router, "INCR k1").await;
        }
        router.expect_numbered(2, ":2").await;
        server.engine.resume();
        while router.receive().await.expect("a reply") != Value::Bulk(Some("0".into())) {
            send_independent(&mut router, "INCR k1").await;
        }
    });
}

#[test]
fn a_range_is_not_refused_out_of_turn() {
    with_server(config(), async |server| {
        let (mut router, mut range_table) = (waiting_router(server).await, serving());
        range_table.ranges.remove(&Point::of(b"k2").slot().into());
        server.publish(range_table).await;
        send_independent(&mut router, "SET k2 new").await;
        send_independent(&mut router, "INCR k1").await;
        router.expect_numbered(3, ":2").await;
        server.publish(serving()).await;
        server.engine.resume();
        router.expect_replies(&["$0", "+OK"]).await;
    });
}

#[test]
fn the_replies_to_a_router_that_knows_no_numbers_stay_in_order() {
    with_server(config(), async |server| {
        let hello = server.hello.replace("MICROS 6", "MICROS 5");
        let mut router = waiting_router_after(server, &hello).await;
        for line in ["INCR k1", "INCR k2"] {
            send_independent(&mut router, line).await;
        }
        wait_for_reads(server, 2).await;
        server.engine.resume();
        router.expect_replies(&["$0", ":2", ":3"]).await;
    });
}

#[test]
fn the_replies_to_a_direct_client_stay_in_order() {
    with_server(config(), async |server| {
        let mut client = fill(server, 2).await;
        evict_and_stall(server);
        client.send(&["GET k0", "SET k0 new", "INCR k1"]).await;
        wait_for_reads(server, 2).await;
        server.engine.resume();
        client.expect_replies(&["$0", "+OK", ":2"]).await;
    });
}

#[test]
fn a_command_fails_without_effect_if_the_disk_hangs() {
    with_server(Config { hold_wait: Duration::from_millis(20), ..config() }, async |server| {
        let mut client = fill(server, 1).await;
        evict_and_stall(server);
        client.check(&[("INCR k0", "-TRYAGAIN the disk is slow")]).await;
        server.engine.faults().cached_keys = None;
        server.engine.resume();
        client.check(&[("GET k0", "$0")]).await;
    });
}

#[test]
fn a_router_is_refused_behind_a_command_that_has_timed_out() {
    with_server(Config { hold_wait: Duration::from_millis(20), ..config() }, async |server| {
        let mut router = fill(server, 1).await;
        router.call(&server.hello).await;
        evict_and_stall(server);
        let header =
            Header { point: Point::of(b"k0"), ..Header::new(RequestContext::anonymous(0)) };
        router.write(&header.encode()).await;
        router.check(&[("INCR k0", "-TRYAGAIN the disk is slow")]).await;
        server.engine.faults().cached_keys = None;
        server.engine.resume();
        router.write(&header.encode()).await;
        router.check(&[("DEL {k0}order", "-FROZEN")]).await;
    });
}

#[test]
fn a_refusal_out_of_turn_stops_a_deletion_behind_it_even_if_that_is_split() {
    let point = Point::of(b"k1");
    for point_of_deletion in [point, Point::MIN] {
        with_server(config(), async |server| {
            let mut router = waiting_router(server).await;
            let header = Header::new(RequestContext::anonymous(0));
            router.write(&Header { point, is_independent: true, ..header }.encode()).await;
            router.send(&["SETRANGE k1 2000000 x"]).await;
            router.write(&Header { point: point_of_deletion, ..header }.encode()).await;
            router.send(&["DEL k1"]).await;
            router.expect_numbered(2, "-refused by ringkv").await;
            server.engine.resume();
            router.expect_replies(&["$0", "-FROZEN"]).await;
        });
    }
}
