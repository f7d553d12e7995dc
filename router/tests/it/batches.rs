//! The transaction service: batches, retries, failures at each step, and recovery.

use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use ring::ClusterVersion;
use router::{Config, Router};
use testkit::{Client, TIMEOUT, until};

use crate::proxy::{Cut, Proxy};
use crate::world::{World, key_in, keys_in, part, per_key, store_long};

/// Increments two keys. The first also gets padding, which makes its shard the home.
const INCREMENT: &str = "redis.call('SET','{'..KEYS[1]..'}padding','x');\
    return{redis.call('INCR',KEYS[1]),redis.call('INCR',KEYS[2])}";

/// Starts three shards and a router with one scheduler.
fn start(configure: impl FnOnce(&mut Config)) -> World {
    World::start_with(3, |config| {
        config.threads = 1;
        configure(config);
    })
}

/// Starts a cluster whose transactions commit at their homes.
fn start_unfinalized() -> World {
    World::start_in(ClusterVersion::V0_5, 3, |config| config.threads = 1)
}

/// Starts a cluster whose router has the connections that it needs to commit by votes.
fn start_voting() -> World {
    let world = start(|_| {});
    let mut client = world.client();
    until("a transaction has voted", || {
        client.call(&increment(0, 1));
        client.call(&increment(0, 2));
        client.call(&format!("DEL {} {} {}", key(0), key(1), key(2)));
        world.shards.iter().all(|shard| count(shard, "VOTE") > 0)
    });
    world
}

pub(crate) fn key(shard: usize) -> String {
    key_in(part(shard, 3))
}

fn increment(home: usize, other: usize) -> String {
    format!("EVAL {INCREMENT} 2 {} {}", key(home), key(other))
}

/// A plain MGET would need no transaction.
fn read(one: usize, other: usize) -> String {
    format!("EVAL_RO return(redis.call('MGET',unpack(KEYS))) 2 {} {}", key(one), key(other))
}

pub(crate) fn count(shard: &Proxy, step: &str) -> usize {
    shard.executed().iter().filter(|text| **text == format!("RINGKV.TXN {step}")).count()
}

/// Keeps the next such step from reaching the shard until the second result is dropped. The first
/// waits until the step has been sent.
pub(crate) fn pause_next(shard: &Proxy, step: &str) -> (impl Fn() + use<>, mpsc::Sender<()>) {
    let (reach, reached) = mpsc::channel();
    let (resume, resumed) = mpsc::channel();
    shard.hook(&format!("RINGKV.TXN {step}"), move || {
        reach.send(()).expect("the test waits");
        let _ = resumed.recv();
    });
    (move || reached.recv_timeout(TIMEOUT).expect("the step is sent"), resume)
}

/// Sends a command, and keeps a step from reaching the shard until the result is dropped.
pub(crate) fn pause(
    client: &mut Client,
    command: &str,
    shard: &Proxy,
    step: &str,
) -> mpsc::Sender<()> {
    let (wait, resume) = pause_next(shard, step);
    client.send_all(command.lines());
    wait();
    resume
}

/// Connects a client, and waits until the router has read its command.
fn submit(world: &World, command: &str) -> Client {
    let mut client = world.client();
    client.send_all(["PING", command]);
    client.expect(["PONG"]);
    client
}

pub(crate) fn client_of_another_router(world: &World) -> (Router, Client) {
    let router = Router::start(world.config.clone()).expect("a router");
    let client = Client::connect(router.resp_address.port());
    (router, client)
}

#[test]
fn clients_that_wait_for_a_key_share_one_commit() {
    let world = start(|_| {});
    let mut first = world.client();
    let paused = pause(&mut first, &increment(0, 1), &world.shards[0], "COMMIT");
    let mut others: Vec<_> = (0..8).map(|_| submit(&world, &increment(0, 1))).collect();
    drop(paused);
    first.expect(["[1 1]"]);
    for (client, n) in others.iter_mut().zip(2..) {
        assert_eq!(client.reply(), format!("[{n} {n}]"));
    }
    world.until_metrics("transactions_total 2");
}

#[test]
fn scripts_that_share_only_an_undeclared_key_share_one_commit() {
    let world = start(|_| {});
    let mut scripts = keys_in(part(0, 3)).zip(keys_in(part(1, 3))).map(|(one, other)| {
        format!("EVAL return(redis.call('INCR',ARGV[1])) 2 {one} {other} {}", key(2))
    });
    let mut first = world.client();
    let paused = pause(&mut first, &scripts.next().unwrap(), &world.shards[2], "COMMIT");
    let mut others = Vec::new();
    for script in scripts.take(4) {
        let n_releases = count(&world.shards[0], "RELEASE");
        others.push(submit(&world, &script));
        until("the script has given way", || count(&world.shards[0], "RELEASE") > n_releases);
    }
    drop(paused);
    let mut replies: Vec<_> = others.iter_mut().chain([&mut first]).map(Client::reply).collect();
    replies.sort();
    assert_eq!(replies, ["1", "2", "3", "4", "5"]);
    assert!(count(&world.shards[2], "COMMIT") < 5);
}

#[test]
fn a_connection_that_ends_at_any_step_leaves_the_transaction_applied_once() {
    let world = start_unfinalized();
    let mut client = world.client();
    let mut n = 0;
    for (shard, step) in [(1, "LOCK"), (1, "PREPARE"), (0, "COMMIT"), (1, "FINISH")] {
        for cut in [Cut::Executed, Cut::Unexecuted, Cut::Bye] {
            let handshakes = world.shards[shard].state().handshakes;
            world.shards[shard].cut_at(&format!("RINGKV.TXN {step}"), cut);
            n += 1;
            for command in [increment(0, 1), read(0, 1)] {
                assert_eq!(client.call(&command), format!("[{n} {n}]"), "{step} {cut:?}");
            }
            until("it has reconnected", || world.shards[shard].state().handshakes > handshakes);
        }
    }
}

#[test]
fn a_connection_that_ends_during_the_votes_leaves_the_transaction_applied_once() {
    for step in ["VOTE", "END"] {
        for cut in [Cut::Executed, Cut::Unexecuted, Cut::Bye] {
            let world = start_voting();
            let mut client = world.client();
            assert_eq!(client.call(&read(0, 1)), "[nil nil]");
            let handshakes = world.shards[1].state().handshakes;
            world.shards[1].cut_at(&format!("RINGKV.TXN {step}"), cut);
            for command in [increment(0, 1), read(0, 1)] {
                assert_eq!(client.call(&command), "[1 1]", "{step} {cut:?}");
            }
            until("it has reconnected", || world.shards[1].state().handshakes > handshakes);
        }
    }
}

#[test]
fn a_commit_without_a_decision_or_a_receipt_fails_only_the_writes_of_its_batch() {
    let world = World::start_without_receipts(3, |config| {
        per_key(config);
        config.threads = 1;
    });
    let mut client = world.client();
    world.shards[0].cut_at("RINGKV.TXN COMMIT", Cut::Executed);
    let write = format!("EVAL return(redis.call('INCR',KEYS[1])) 2 {} {}", key(0), key(1));
    client.send_all([&write, &read(0, 1)]);
    let reply = client.reply();
    assert!(reply.contains("outcome unknown: connection to kv-0"), "{reply}");
    client.expect(["[1 nil]"]);
}

#[test]
fn a_transaction_follows_a_handoff_before_and_after_its_commit() {
    let world = start_unfinalized();
    let mut client = world.client();
    let slot = ring::Point::of(key(1).as_bytes()).slot();
    for (step, from, to, n) in [("PREPARE", 1, 2, 1), ("FINISH", 2, 1, 2)] {
        let paused = pause(&mut client, &increment(0, 1), &world.shards[from], step);
        world.hand_off(from, to, slot, 1 + n);
        drop(paused);
        assert_eq!(client.reply(), format!("[{n} {n}]"));
        assert_eq!(client.call(&read(0, 1)), format!("[{n} {n}]"));
    }
}

#[test]
fn a_transaction_follows_a_handoff_before_its_votes() {
    let world = start_voting();
    let mut client = world.client();
    let paused = pause(&mut client, &increment(0, 1), &world.shards[1], "VOTE");
    world.hand_off(1, 2, ring::Point::of(key(1).as_bytes()).slot(), 2);
    drop(paused);
    client.expect(["[1 1]"]);
    assert_eq!(client.call(&read(0, 1)), "[1 1]");
}

#[test]
fn a_read_starts_over_if_a_key_changes_before_it_is_confirmed() {
    let world = start(|_| {});
    let mut reader = world.client();
    let paused = pause(&mut reader, &read(0, 1), &world.shards[0], "PREPARE");
    assert_eq!(world.client().call(&format!("SET {} new", key(0))), "OK");
    drop(paused);
    reader.expect(["[new nil]"]);
}

#[test]
fn a_request_that_waits_for_a_silent_shard_frees_its_other_keys() {
    let world = start(|_| {});
    let mut waiting = world.client();
    let paused = pause(&mut waiting, &increment(0, 2), &world.shards[2], "LOCK");
    assert_eq!(world.client().call(&increment(0, 1)), "[1 1]");
    drop(paused);
    waiting.expect(["[2 1]"]);
}

#[test]
fn only_the_requests_that_need_an_unavailable_shard_fail_and_they_name_the_cause() {
    let world = start(|config| {
        per_key(config);
        config.retry_timeout = Duration::from_secs(1);
    });
    world.shards[2].change(|state| state.is_loading = true);
    let mut client = world.client();
    // On a busy machine, a request for the healthy shards may time out too.
    until("only the request for the unavailable shard fails", || {
        client.send_all([&increment(0, 1), &increment(0, 2), &increment(0, 1)]);
        let [first, refusal, last] = [(); 3].map(|()| client.reply());
        assert!(refusal.starts_with("-TRYAGAIN"), "{refusal}");
        let count =
            first.strip_prefix('[').and_then(|it| it.split(' ').next()?.parse::<u32>().ok());
        count.is_some_and(|n| first == format!("[{n} {n}]") && last == format!("[{0} {0}]", n + 1))
            && refusal.starts_with("-TRYAGAIN the key's shard is not serving yet")
    });
}

#[test]
fn another_router_completes_or_discards_what_a_silent_router_has_left() {
    for (shard, step, expected) in [(0, "COMMIT", "[nil nil]"), (1, "FINISH", "[1 1]")] {
        let world = start(|_| {});
        let mut silenced = world.client();
        let _paused = pause(&mut silenced, &increment(0, 1), &world.shards[shard], step);
        let (_router, mut client) = client_of_another_router(&world);
        assert_eq!(client.call(&read(0, 1)), expected);
    }
}

#[test]
fn a_ticket_is_renewed_while_another_shard_prepares() {
    let world = start(|_| {});
    let mut client = world.client();
    let paused = pause(&mut client, &increment(0, 1), &world.shards[1], "PREPARE");
    let n_locks = count(&world.shards[0], "LOCK");
    until("the ticket is renewed", || count(&world.shards[0], "LOCK") > n_locks);
    drop(paused);
    client.expect(["[1 1]"]);
}

#[test]
fn an_endless_script_is_stopped_and_frees_its_keys() {
    let world = start(|config| config.script_time_max = Duration::from_millis(300));
    let endless = format!("EVAL repeat(type)(1)until(false) 2 {} {}", key(0), key(1));
    let mut client = submit(&world, &endless);
    assert_eq!(world.client().call(&format!("INCR {}", key(2))), "1");
    let reply = client.reply();
    assert!(reply.starts_with("-ERR the script ran for too long"), "{reply}");
    assert_eq!(client.call(&increment(0, 1)), "[1 1]");
}

#[test]
fn a_router_stops_only_after_its_transactions_are_cleaned_up() {
    let world = start(|_| {});
    let mut client = world.client();
    let paused = pause(&mut client, &increment(0, 1), &world.shards[1], "FINISH");
    client.expect(["[1 1]"]);
    let stopping = thread::spawn(move || world.router.stop());
    client.expect_closed();
    drop(client);
    drop(paused);
    stopping.join().unwrap().unwrap();
    assert!(count(&world.shards[0], "FORGET") > 0);
}

#[test]
fn transactions_that_exceed_the_memory_budget_together_take_turns() {
    let world = start(|config| config.clients_bytes_max = 1 << 20);
    let pairs: Vec<_> = keys_in(part(0, 3)).zip(keys_in(part(1, 3))).take(12).collect();
    let mut client = world.client();
    for (from, _) in &pairs {
        store_long(&mut client, from, 200_000);
    }
    let copy = |(from, to): &(String, String)| submit(&world, &format!("COPY {from} {to}"));
    let copying: Vec<_> = pairs.iter().map(copy).collect();
    for (mut client, (_, to)) in copying.into_iter().zip(&pairs) {
        client.expect(["1"]);
        assert_eq!(client.call(&format!("STRLEN {to}")), "200000");
    }
    let keys: Vec<_> = (0..513).map(|n| n.to_string()).collect();
    let reply = client.call(&format!("SUNION {}", keys.join(" ")));
    assert_eq!(
        reply,
        "-ERR transaction is over the limit of 512 keys; split it, or give the router more memory \
         (--max-clients-bytes) (refused by ringkv)"
    );
}

#[test]
fn a_read_whose_keys_separate_while_it_waits_for_memory_blocks_no_other() {
    let world = start(|config| {
        config.clients_bytes_max = 1 << 20;
        config.slow_client_grace = TIMEOUT;
    });
    let long = key(2);
    let moving = keys_in(part(2, 3)).nth(1).unwrap();
    let [mut client, mut copying, mut queuing] = [(); 3].map(|()| world.client());
    assert_eq!(client.call(&format!("SETRANGE {long} 399999 x")), "400000");
    store_long(&mut client, &key(0), 200_000);
    // These two clients leave no room for the long value.
    assert_eq!(queuing.call("MULTI"), "OK");
    assert_eq!(queuing.call_with(&["SET", "k", &"x".repeat(300_000)]), "QUEUED");
    let copy = format!("COPY {} {}", key(0), key(1));
    let paused = pause(&mut copying, &copy, &world.shards[1], "COMMIT");
    let n_runs = |read: &str| world.shards[2].executed().iter().filter(|it| *it == read).count();
    let get = format!("GET {long}");
    let mut readers = [&format!("MGET {long} {moving}"), &get].map(|read| {
        let reader = submit(&world, read);
        until("the read has run", || n_runs(read) > 0);
        // This reply arrives once the long one has been dropped.
        assert_eq!(client.call(&format!("GET {moving}")), "nil");
        reader
    });
    world.hand_off(2, 0, ring::Point::of(moving.as_bytes()).slot(), 2);
    assert_eq!(client.call(&format!("GET {moving}")), "nil");
    assert_eq!(queuing.call("DISCARD"), "OK");
    drop(paused);
    assert!(readers[0].reply().ends_with("x nil]"));
    assert!(readers[1].reply().ends_with('x'));
}

#[test]
fn a_key_that_a_writing_script_only_reads_stays_open_to_readers() {
    let world = start(|_| {});
    let text =
        "redis.call('INCR',KEYS[2]);redis.call('INCR',KEYS[3]);return(redis.call('GET',KEYS[1]))";
    let mut scripts = keys_in(part(1, 3))
        .zip(keys_in(part(2, 3)))
        .map(|(one, other)| format!("EVAL {text} 3 {} {one} {other}", key(0)));
    let (_router, mut other) = client_of_another_router(&world);
    let mut first = world.client();
    assert_eq!(first.call(&format!("SET {} old", key(0))), "OK");
    for script in scripts.by_ref().take(10) {
        assert_eq!([first.call(&script), other.call(&script)], ["old", "old"]);
    }
    let paused = pause(&mut first, &scripts.next().unwrap(), &world.shards[0], "PREPARE");
    assert_eq!(other.call(&scripts.next().unwrap()), "old");
    assert_eq!(other.call(&format!("GET {}", key(0))), "old");
    assert_eq!(other.call(&read(0, 1)), "[old 2]");
    other.send_all([format!("SET {} new", key(0))]);
    drop(paused);
    first.expect(["old"]);
    other.expect(["OK"]);
    world.until_metrics("transaction_retries_total 0");
}

#[test]
fn a_listing_that_waits_for_one_shard_stops_locking_the_others() {
    let world = start(|_| {});
    let (_router, mut holder) = client_of_another_router(&world);
    let write = format!("EVAL redis.call('SET',KEYS[1],1) 2 {} {}", key(0), key(1));
    let paused = pause(&mut holder, &write, &world.shards[0], "COMMIT");
    let mut lister = submit(&world, "DBSIZE");
    until("its later attempts have left the free shard alone", || {
        count(&world.shards[0], "RELEASE") >= count(&world.shards[2], "RELEASE") + 2
    });
    drop(paused);
    holder.expect(["nil"]);
    lister.expect(["1"]);
}
