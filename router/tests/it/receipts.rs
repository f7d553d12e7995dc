//! Writes whose connection to the shard is lost get their true replies.

use std::sync::mpsc;
use std::time::Duration;

use resp::commands::Id;
use router::PipelineOrder;
use testkit::{TIMEOUT, until};

use crate::proxy::Cut;
use crate::world::{World, key_in, part};

fn start(shard_count: usize) -> World {
    World::start_with(shard_count, |config| config.threads = 1)
}

#[test]
fn a_lost_write_is_applied_once_and_gets_its_reply() {
    let world = start(2);
    let (near, far) = (key_in(part(0, 2)), key_in(part(1, 2)));
    let script = "EVAL return(redis.call('INCR',KEYS[1]))";
    let mut client = world.client();
    let mut n = 0;
    for (prefix, command) in [
        ("INCR", format!("INCR {near}")),
        ("EVAL", format!("{script} 1 {near}")),
        ("RINGKV.TXN COMMIT", format!("{script} 2 {near} {far}")),
    ] {
        for cut in [Cut::Executed, Cut::Unexecuted] {
            world.shards[0].cut_at(prefix, cut);
            n += 1;
            client.send_all([command.clone(), format!("GET {near}")]);
            client.expect([n.to_string(), n.to_string()]);
            assert_eq!(world.shards[0].state().settlements, n, "{command} {cut:?}");
        }
    }
    world.until_metrics("replies_recovered_total 3");
    world.until_metrics("outcomes_unknown_total 0");
}

#[test]
fn a_pipeline_continues_in_order_from_where_it_was_cut() {
    let world = start(1);
    let mut client = world.client();
    world.shards[0].cut_at("APPEND a 2", Cut::Executed);
    client.send_all(["APPEND a 1", "SETNX a x", "APPEND a 2", "GET a", "APPEND a 3", "GET a"]);
    client.expect(["1", "0", "2", "12", "3", "123"]);
}

#[test]
fn new_commands_wait_until_the_lost_ones_are_settled() {
    // The strict order delays the second write anyway, so only the per-key order needs this wait.
    for order in [PipelineOrder::Strict, PipelineOrder::PerKey] {
        let world = World::start_with(1, |config| {
            config.threads = 1;
            config.options.pipeline_order = order;
        });
        let (shard, mut client, mut other) = (&world.shards[0], world.client(), world.client());
        shard.hold_only(|spec| spec.id == Id::RingkvSettle);
        shard.cut_at("APPEND a 1", Cut::Unexecuted);
        client.send_all(["APPEND a 1"]);
        until("the router asks for receipts", || shard.state().held == 1);
        client.send_all(["APPEND a 2"]);
        for _ in 0..3 {
            assert_eq!(other.call("GET a"), "nil");
        }
        shard.hold(false);
        client.expect(["1", "2"]);
        assert_eq!(other.call("GET a"), "12");
    }
}

#[test]
fn a_write_that_arrives_after_the_settlement_does_not_run() {
    let world = start(1);
    let (shard, mut client) = (&world.shards[0], world.client());
    let (reach, reached) = mpsc::channel();
    let (resume, resumed) = mpsc::channel::<()>();
    shard.hook("INCR a", move || {
        reach.send(()).expect("the test waits");
        let _ = resumed.recv();
    });
    client.send_all(["INCR a"]);
    reached.recv_timeout(TIMEOUT).expect("the write is on its way");
    // Unlike a restart, this leaves the first proxy working.
    let moved = crate::proxy::Proxy::start(&shard.shard, crate::servers::any_port());
    world.announce(&[moved]);
    client.expect(["1"]);
    drop(resume);
    until("the old connection has ended", || shard.state().connections == 0);
    assert_eq!(shard.executed(), ["INCR a"]);
    assert_eq!(client.call("GET a"), "1");
}

#[test]
fn a_lost_pop_returns_its_element() {
    let world = start(1);
    let mut client = world.client();
    assert_eq!(client.call("RPUSH jobs a b c"), "3");
    for (cut, job) in [(Cut::Executed, "[jobs a]"), (Cut::Unexecuted, "[jobs b]")] {
        world.shards[0].cut_at("RINGKV.ATTEMPT", cut);
        assert_eq!(client.call("BLPOP jobs 0"), job);
    }
    assert_eq!(client.call("LRANGE jobs 0 -1"), "[c]");
}

#[test]
fn a_lost_reply_that_is_the_only_copy_of_its_data_is_recovered_at_any_size() {
    let world = start(2);
    let (near, far) = (key_in(part(0, 2)), key_in(part(1, 2)));
    let (mut client, job) = (world.client(), "x".repeat(receipts::MAX_REPLY_BYTES + 1));
    let script = "EVAL return(redis.call('GETDEL',KEYS[1]))";
    for (fill, prefix, lines) in [
        ("SET #", "GETDEL", vec!["GETDEL #"]),
        ("SET #", "SET", vec!["SET # new GET"]),
        ("HSET # f", "HGETDEL", vec!["HGETDEL # FIELDS 1 f"]),
        ("SADD #", "SPOP", vec!["SPOP #"]),
        ("RPUSH #", "LPOP", vec!["LPOP #"]),
        ("RPUSH #", "RINGKV.ATTEMPT", vec!["BLPOP # 0"]),
        ("SET #", "EVAL", vec![&*format!("{script} 1 #")]),
        ("SET #", "RINGKV.EXEC", vec!["MULTI", "GET #", "DEL #", "EXEC"]),
        ("SET #", "RINGKV.TXN COMMIT", vec![&*format!("{script} 2 # {far}")]),
    ] {
        let with_key = |line: &str| line.replace('#', &near);
        client.call(&format!("DEL {near}"));
        client.call(&format!("{} {job}", with_key(fill)));
        let n_settlements = world.shards[0].state().settlements;
        world.shards[0].cut_at(prefix, Cut::Executed);
        let replies = Vec::from_iter(lines.iter().map(|line| client.call(&with_key(line))));
        assert!(replies.concat().contains(&job), "{lines:?}: {:.200}", replies.concat());
        assert_eq!(world.shards[0].state().settlements, n_settlements + 1, "{lines:?}");
    }
}

#[test]
fn a_lost_pop_without_a_receipt_closes_its_connection_and_replies_only_if_other_commands_wait() {
    let world = World::start_without_receipts(1, |config| config.threads = 1);
    let mut client = world.client();
    assert_eq!(client.call("RPUSH jobs a b"), "2");
    world.shards[0].cut_at("RINGKV.ATTEMPT", Cut::Executed);
    client.send_all(["BLPOP jobs 0", "LLEN jobs"]);
    assert!(client.reply().starts_with("-ERR outcome unknown"));
    assert!(client.reply().starts_with("-TRYAGAIN an earlier command"));
    client.expect_closed();
    let mut client = world.client();
    assert_eq!(client.call("LLEN jobs"), "1");
    world.shards[0].cut_at("RINGKV.ATTEMPT", Cut::Executed);
    client.send_all(["BLPOP jobs 0"]);
    client.expect_closed();
    world.until_metrics("blocked_clients_disconnected_total 1");
}

#[test]
fn what_receipts_cannot_tell_is_reported() {
    let world = start(1);
    let (shard, mut client) = (&world.shards[0], world.client());
    shard.cut_at("PUBLISH", Cut::Unexecuted);
    assert!(client.call("PUBLISH news hello").starts_with("-ERR outcome unknown: connection"));

    (0..2).for_each(|_| shard.cut_at("INCR", Cut::Unexecuted));
    let reply = client.call("INCR a");
    assert!(reply.starts_with("-TRYAGAIN connection to kv-0 was lost twice"), "{reply}");
    assert_eq!(client.call("GET a"), "nil");
}

#[test]
fn the_outcome_is_unknown_if_the_shard_does_not_answer_in_time() {
    let world = World::start_with(1, |config| config.retry_timeout = Duration::from_millis(200));
    let (shard, mut client) = (&world.shards[0], world.client());
    until("the shard is connected", || client.call("SET a 0") == "OK");
    shard.hold_only(|spec| spec.id == Id::RingkvSettle);
    shard.cut_at("INCR", Cut::Executed);
    assert!(client.call("INCR a").starts_with("-ERR outcome unknown: connection to kv-0"));
    until("the shard is connected", || client.call("GET a") == "1");
}
