//! Nothing runs behind a command that has ended in TRYAGAIN or an unknown outcome.

use std::time::Duration;

use resp::redis::script_sha;
use ring::{HashTags, KeyHash};
use testkit::{Client, until};

use crate::proxy::Cut;
use crate::world::{World, key_in, part};

const HALTED: &str = "-TRYAGAIN an earlier command of the pipeline has failed";

/// Returns a cluster whose second shard refuses everything, and a key on each shard.
fn start_with_outage() -> (World, [String; 2]) {
    let world = World::start_with(2, |config| config.retry_timeout = Duration::from_millis(500));
    let keys = [0, 1].map(|shard| key_in(part(shard, 2)));
    until("the order is stored", || world.client().call(&format!("SET {} paid", keys[0])) == "OK");
    world.shards[1].change(|state| state.is_loading = true);
    (world, keys)
}

fn expect_errors(client: &mut Client, starts: &[&str]) {
    for start in starts {
        let reply = client.reply();
        assert!(reply.starts_with(start), "{reply} should start with {start}");
    }
}

#[test]
fn a_lost_write_fails_the_rest_of_its_pipeline_and_closes_the_connection() {
    let (world, [order, archive]) = start_with_outage();
    let delete = format!("DEL {order}");
    for lost in [
        format!("SET {archive} paid"),
        format!("MSET {archive} paid other 1"),
        format!("LMOVE {archive} {archive} LEFT RIGHT"),
    ] {
        let mut client = world.client();
        client.send_all([&*lost, &delete, "PING", "MULTI", &delete, "EXEC", "BLPOP q 0"]);
        expect_errors(&mut client, &["-TRYAGAIN", "-TRYAGAIN", "PONG", "OK", "QUEUED"]);
        expect_errors(&mut client, &["-TRYAGAIN", HALTED]);
        client.expect_closed();
    }
    assert_eq!(world.client().call(&format!("GET {order}")), "paid");
}

#[test]
fn a_lost_write_stops_a_pipeline_that_is_longer_than_the_router_reads_ahead() {
    const N_DELETIONS: usize = 6_000;
    let (world, [order, archive]) = start_with_outage();
    let mut client = world.client();
    let deletions = std::iter::repeat_n(format!("DEL {order}"), N_DELETIONS);
    client.send_all([format!("SET {archive} paid")].into_iter().chain(deletions));
    expect_errors(&mut client, &vec!["-TRYAGAIN"; N_DELETIONS + 1]);
    client.expect_closed();
    assert_eq!(world.client().call(&format!("GET {order}")), "paid");
}

#[test]
fn a_command_that_arrives_while_a_large_write_waits_does_not_run_behind_it() {
    let (world, [order, archive]) = start_with_outage();
    let mut client = world.client();
    client.send_all([format!("MSET {archive} {} other 1", "x".repeat(200_000))]);
    let is_waiting = || world.client().call("CLIENT LIST").contains("cmd=mset");
    until("the router has read the write", is_waiting);
    client.send_all([format!("DEL {order}")]);
    expect_errors(&mut client, &["-TRYAGAIN", HALTED]);
    client.expect_closed();
    assert_eq!(world.client().call(&format!("GET {order}")), "paid");
}

#[test]
fn a_lost_write_stops_a_pipeline_over_http() {
    let (world, [order, archive]) = start_with_outage();
    let body = format!("SET {archive} paid\r\nDEL {order}\r\n");
    let replies = world.http("POST", "/pipeline", &[], body.as_bytes()).body;
    assert_eq!(replies.matches("-TRYAGAIN").count(), 2, "{replies}");
    assert_eq!(world.client().call(&format!("GET {order}")), "paid");
}

#[test]
fn a_connection_that_has_lost_no_pipelined_write_stays_open() {
    let (world, [order, archive]) = start_with_outage();
    let mut client = world.client();
    assert!(client.call(&format!("SET {archive} paid")).starts_with("-TRYAGAIN"));
    client.send_all([format!("GET {archive}"), format!("GET {order}")]);
    expect_errors(&mut client, &["-TRYAGAIN", "-TRYAGAIN"]);
    assert_eq!(client.call(&format!("GET {order}")), "paid");
}

#[test]
fn a_deletion_does_not_run_behind_a_lost_read() {
    let (world, [order, archive]) = start_with_outage();
    let mut client = world.client();
    client.send_all([format!("GET {archive}"), format!("DEL {order}")]);
    expect_errors(&mut client, &["-TRYAGAIN", "-TRYAGAIN"]);
    assert_eq!(world.client().call(&format!("GET {order}")), "paid");
}

#[test]
fn nothing_runs_behind_an_unknown_outcome() {
    let world = World::start_without_receipts(1, |_| {});
    let mut client = world.client();
    assert_eq!(client.call("SET a x"), "OK");
    world.shards[0].cut_at("APPEND a 1", Cut::Unexecuted);
    client.send_all(["APPEND a 1", "DBSIZE", "DEL a"]);
    expect_errors(&mut client, &["-ERR outcome unknown", HALTED, HALTED]);
    client.expect_closed();
    assert_eq!(world.client().call("GET a"), "x");
}

#[test]
fn a_transaction_does_not_run_without_a_script_that_cannot_be_looked_up() {
    let (world, [order, _]) = start_with_outage();
    let hash = KeyHash { hash_tags: HashTags::On, ..KeyHash::default() };
    let mut digests = (0..).map(|n: u32| script_sha(format!("return {n}").as_bytes()));
    let sha = digests.find(|it| part(1, 2).contains(hash.point(it.as_bytes()))).expect("a digest");
    let call = format!("EVALSHA {sha} 1 {order}");
    let mut client = world.client();
    assert!(client.call(&call).starts_with("-NOSCRIPT"), "a lone call can send the text instead");
    client.send_all(["MULTI", &call, &format!("DEL {order}"), "EXEC"]);
    expect_errors(&mut client, &["OK", "QUEUED", "QUEUED", "-TRYAGAIN"]);
    assert_eq!(world.client().call(&format!("GET {order}")), "paid");
}
