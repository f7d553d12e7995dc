//! Units: their replies, their fallback, failures at each step, and recovery.

use router::Config;
use testkit::{Client, until};

use crate::batches::{client_of_another_router, count, key, pause, pause_next};
use crate::proxy::Cut;
use crate::world::{World, membership};

/// Starts three shards and a router with one worker, which is ready for units.
fn start() -> (World, Client) {
    let world = World::start_with(3, |config: &mut Config| config.threads = 1);
    let mut client = world.client();
    warm_up(&mut client);
    (world, client)
}

/// A worker's first units open its connections, and measure the shards' clocks.
fn warm_up(client: &mut Client) {
    let before = counter(client, "units");
    until("a unit has committed", || {
        client.call(&format!("DEL {} {} {}", key(0), key(1), key(2)));
        counter(client, "units") > before
    });
}

fn counter(client: &mut Client, name: &str) -> u64 {
    let info = client.call("INFO stats");
    let value = info.lines().find_map(|line| line.strip_prefix(&format!("ringkv_{name}:")));
    value.expect("the field").parse().expect("a number")
}

/// A pipeline that increments a key on each of the first two shards.
fn increments() -> [String; 2] {
    [0, 1].map(|shard| format!("INCR {}", key(shard)))
}

fn values(client: &mut Client) -> String {
    client.call(&format!("MGET {} {}", key(0), key(1)))
}

#[test]
fn the_writes_of_a_pipeline_that_needs_no_order_form_no_unit() {
    let (world, mut client) = start();
    world.bypass_proxies();
    warm_up(&mut client);
    let body = increments().map(|line| line + "\r\n").concat();
    let forms_unit = |client: &mut Client, headers: &[(&str, &str)]| {
        let before = ["units", "transactions"].map(|name| counter(client, name));
        assert!(world.http("POST", "/pipeline", headers, body.as_bytes()).body.starts_with(':'));
        ["units", "transactions"].map(|name| counter(client, name)) != before
    };
    assert!(forms_unit(&mut client, &[]));
    assert!(!forms_unit(&mut client, &[("prefer", shard_api::ORDER_PER_KEY)]));
}

#[test]
fn a_pipeline_across_shards_is_one_unit() {
    let (_world, mut client) = start();
    let [a, b, c] = [0, 1, 2].map(key);
    until("the pipeline is one unit", || {
        let before = ["units", "transactions"].map(|name| counter(&mut client, name) + 1);
        client.send_all([
            &format!("MSET {a} 1 {b} 2 {c} 3 {a} 4"),
            &format!("MGET {c} {a} missing {b} {a}"),
            &format!("LPOP {b}"),
            "MULTI",
            &format!("INCR {c}"),
            &format!("EXISTS {a} {b} {a} missing"),
            "EXEC",
            &format!("DEL {a} {b} {c} {a}"),
        ]);
        client.expect(["OK", "[3 4 nil 2 4]"]);
        assert!(client.reply().starts_with("-WRONGTYPE"));
        client.expect(["OK", "QUEUED", "QUEUED", "[4 3]", "3"]);
        ["units", "transactions"].map(|name| counter(&mut client, name)) == before
    });
    client.call("HELLO 3");
    client.send_all([format!("SET {a} 1"), format!("MGET {a} {b}")]);
    client.expect(["OK"]);
    assert_eq!(client.try_frame().unwrap().unwrap(), "*2\r\n$1\r\n1\r\n_\r\n");
}

#[test]
fn a_declined_unit_runs_once_as_a_transaction() {
    let (_world, mut client) = start();
    assert_eq!(client.call(&format!("SETRANGE {} 199999 x", key(1))), "200000");
    let mut n = 0;
    until("a unit has fallen back", || {
        let before = counter(&mut client, "unit_fallbacks");
        client.send_all([format!("INCR {}", key(0)), format!("GET {}", key(1))]);
        n += 1;
        assert_eq!((client.reply(), client.reply().len()), (n.to_string(), 200_000));
        counter(&mut client, "unit_fallbacks") > before
    });
}

#[test]
fn a_quick_script_joins_units_unless_it_uses_an_undeclared_key() {
    let (_world, mut client) = start();
    for (own_key, counter_name) in [("KEYS[1]", "units"), ("'{'..KEYS[1]..'}x'", "unit_fallbacks")]
    {
        let script = |shard| format!("EVAL return(redis.call('INCR',{own_key})) 1 {}", key(shard));
        let before = counter(&mut client, counter_name);
        let mut n = 0;
        until(counter_name, || {
            client.send_all([script(0), script(1)]);
            n += 1;
            client.expect([n.to_string(), n.to_string()]);
            counter(&mut client, counter_name) > before
        });
    }
}

#[test]
fn a_unit_that_publishes_is_answered_only_after_its_messages_but_frees_its_keys() {
    let (world, mut client) = start();
    until("the unit has finished", || count(&world.shards[0], "DROP") > 0);
    let commands = format!("INCR {}\nPUBLISH news x", key(1));
    let paused = pause(&mut client, &commands, &world.shards[0], "END");
    let mut other = world.client();
    other.send_all([format!("INCR {}", key(1)), format!("INCR {}", key(2))]);
    other.expect(["2", "1"]);
    client.stream().set_nonblocking(true).unwrap();
    assert!(client.stream().peek(&mut [0]).is_err(), "it has a reply");
    client.stream().set_nonblocking(false).unwrap();
    drop(paused);
    client.expect(["1", "0"]);
}

#[test]
fn a_connection_that_ends_at_any_step_leaves_the_unit_applied_once() {
    let (world, mut client) = start();
    for step in ["RUN", "END"] {
        for cut in [Cut::Executed, Cut::Unexecuted, Cut::Bye] {
            warm_up(&mut client);
            let handshakes = world.shards[1].state().handshakes;
            world.shards[1].cut_at(&format!("RINGKV.TXN {step}"), cut);
            client.send_all(increments());
            client.expect(["1", "1"]);
            assert_eq!(values(&mut client), "[1 1]", "{step} {cut:?}");
            until("it has reconnected", || world.shards[1].state().handshakes > handshakes);
        }
    }
}

#[test]
fn a_unit_that_waits_for_a_silent_shard_retracts_its_other_votes() {
    let (world, mut client) = start();
    let paused = pause(&mut client, &increments().join("\r\n"), &world.shards[0], "RUN");
    until("the vote is retracted", || count(&world.shards[1], "RETRACT") > 0);
    assert_eq!(world.client().call(&format!("INCRBY {} 10", key(1))), "10");
    drop(paused);
    client.expect(["1", "11"]);
}

#[test]
fn a_router_gets_the_true_replies_of_a_unit_that_another_has_recovered() {
    // On a busy machine, a part can miss its deadline, and the unit is then aborted and repeated.
    until("another router has recovered a unit that committed", || {
        let (world, mut client) = start();
        world.shards[1].cut_at("RINGKV.TXN RUN", Cut::Executed);
        // The receipt of the lost part stays out of reach, so that the router retracts the unit.
        world.shards[1].hold_only(|spec| spec.id == resp::commands::Id::RingkvSettle);
        let paused = [pause_next(&world.shards[0], "RETRACT")];
        client.send_all(increments());
        paused.iter().for_each(|(wait, _)| wait());
        let (_router, mut other) = client_of_another_router(&world);
        let recovered = values(&mut other);
        drop(paused);
        world.shards[1].hold(false);
        client.expect(["1", "1"]);
        assert_eq!(values(&mut client), "[1 1]");
        assert!(["[1 1]", "[nil nil]"].contains(&recovered.as_str()), "{recovered}");
        recovered == "[1 1]"
    });
}

#[test]
fn a_part_that_arrives_after_recovery_does_not_vote() {
    let (world, mut client) = start();
    let (wait, retraction) = pause_next(&world.shards[0], "RETRACT");
    let part = pause(&mut client, &increments().join("\r\n"), &world.shards[1], "RUN");
    wait();
    let (_router, mut other) = client_of_another_router(&world);
    assert_eq!(values(&mut other), "[nil nil]");
    drop((part, retraction));
    client.expect(["1", "1"]);
}

#[test]
fn recovery_counts_a_lost_shard_as_voted_and_a_retired_one_as_missing() {
    for (is_lost, expected) in [(true, "1"), (false, "nil")] {
        let (world, mut client) = start();
        let (wait, _retraction) = pause_next(&world.shards[0], "RETRACT");
        let _part = pause(&mut client, &increments().join("\r\n"), &world.shards[1], "RUN");
        wait();
        world.memberships.send_modify(|known| {
            let gone = known.document.members[1].clone();
            let generation = known.generation + 1;
            *known = shard_api::RingMembership { generation, ..membership(&world.shards[..1]) };
            let dead =
                ring::DeadShard { name: gone.name, incarnation: gone.incarnation, settled: true };
            known.document.dead.extend(is_lost.then_some(dead));
        });
        let (_router, mut other) = client_of_another_router(&world);
        assert_eq!(other.call(&format!("GET {}", key(0))), expected);
    }
}
