use std::time::Duration;

use kvnode::Durability;
use net::Tls;
use resp::commands::{Id, Kind};
use ring::RangeMap;
use testkit::until;

use crate::proxy::Cut;
use crate::world::{World, key_in, part, per_key};

/// A timeout that a test waits for. On a busy machine a healthy shard may exceed it too, so such a
/// test repeats the commands that should succeed.
const SHORT: Duration = Duration::from_millis(200);

#[test]
fn without_receipts_a_write_that_may_have_been_applied_is_never_sent_again() {
    for (cut, value) in [(Cut::Executed, "x1"), (Cut::Unexecuted, "x")] {
        let world = World::start_without_receipts(1, per_key);
        let mut client = world.client();
        assert_eq!(client.call("SET a x"), "OK");
        world.shards[0].cut_at("APPEND a 1", cut);
        client.send_all(["GET a", "APPEND a 1", "GET a", "GET a"]);
        let unknown = "-ERR outcome unknown: connection to kv-0 was lost after sending; the \
                       command may or may not have been applied";
        // The reads are retried.
        client.expect(["x", unknown, value, value]);
        let appended =
            world.shards[0].executed().iter().filter(|c| c.starts_with("APPEND")).count();
        assert_eq!(appended, usize::from(cut == Cut::Executed));
    }
}

#[test]
fn a_read_that_may_have_crashed_its_shard_is_repeated_only_once() {
    let world = World::start(1);
    let mut client = world.client();
    for command in ["GET a", "MGET a b"] {
        (0..2).for_each(|_| world.shards[0].cut_at(command, Cut::Unexecuted));
        let reply = client.call(command);
        assert!(reply.contains("connection to kv-0 was lost twice"), "{reply}");
    }
    for cut in [Cut::Bye, Cut::Unexecuted, Cut::Bye, Cut::Bye] {
        world.shards[0].cut_at("GET a", cut);
    }
    assert_eq!(client.call("GET a"), "nil", "planned restarts do not count");
}

#[test]
fn commands_pending_at_bye_are_resent() {
    let world = World::start(1);
    let mut client = world.client();
    assert_eq!(client.call("SET a x"), "OK");
    world.shards[0].cut_at("APPEND a 1", Cut::Bye);
    client.send_all(["GET a", "APPEND a 1", "GET a", "APPEND a 2", "GET a"]);
    client.expect(["x", "2", "x1", "3", "x12"]);
}

#[test]
fn a_read_is_not_retried_if_it_could_observe_a_later_write_of_its_client() {
    let world = World::start_without_receipts(1, per_key);
    let mut client = world.client();
    assert_eq!(client.call("SET a x"), "OK");
    world.shards[0].cut_at("GET a", Cut::Unexecuted);
    client.send_all(["GET a", "GET a", "APPEND a 1", "GET a"]);
    client.expect(["-TRYAGAIN connection to kv-0 was lost before the reply arrived; try again"; 2]);
    assert!(client.reply().starts_with("-ERR outcome unknown"));
    client.expect(["x"]);
}

#[test]
fn a_reply_does_not_wait_for_a_later_command_on_an_unresponsive_shard() {
    let world = World::start_with(2, |config| config.shard_timeout = Duration::from_secs(3_600));
    let (near, far) = (key_in(part(0, 2)), key_in(part(1, 2)));
    let mut client = world.client();
    client.send_all([format!("SET {near} x"), format!("SET {far} y")]);
    client.expect(["OK", "OK"]);
    world.shards[1].hold(true);
    client.send_all([format!("GET {near}"), format!("GET {far}")]);
    client.expect(["x"]);
    world.shards[1].hold(false);
    client.expect(["y"]);
}

#[test]
fn an_unresponsive_shard_times_out() {
    let world = World::start_with(2, |config| {
        per_key(config);
        config.shard_timeout = SHORT;
        config.retry_timeout = 5 * SHORT;
    });
    let (near, far) = (key_in(part(0, 2)), key_in(part(1, 2)));
    let mut client = world.client();
    until("the shard is connected", || client.call(&format!("SET {far} 0")) == "OK");
    world.shards[1].hold(true);
    client.send_all([format!("SET {far} 1"), format!("SET {near} 1")]);
    let reply = client.reply();
    assert!(reply.starts_with("-ERR outcome unknown: connection to kv-1 was lost"), "{reply}");
    let reply = client.reply();
    assert!(reply == "OK" || reply.contains("kv-0"), "only its own shard may fail it: {reply}");
    // Now the handshake times out too.
    let unreachable = format!(
        "-TRYAGAIN shard kv-1 ({}) is unreachable; the command was not applied; try again",
        world.shards[1].address
    );
    assert_eq!(client.call(&format!("SET {far} 2")), unreachable);
    until("the other shard serves", || client.call(&format!("SET {near} 1")) == "OK");
    world.shards[1].hold(false);
    until("the shard is back", || client.call(&format!("SET {far} 3")) == "OK");
    assert!(!world.shards[1].executed().contains(&format!("SET {far} 2")));
}

#[test]
fn a_shard_that_is_working_on_a_long_command_does_not_time_out() {
    let shard_timeout = Duration::from_secs(5);
    let world = World::start_with(1, |config| config.shard_timeout = shard_timeout);
    let mut client = world.client();
    world.shards[0].hold(true);
    world.shards[0].change(|state| state.holds_watches = true);
    client.send_all(["SET k v"]);
    let started = std::time::Instant::now();
    until("the timeout has passed", || {
        shell::busy::report(started.elapsed());
        started.elapsed() > shard_timeout + Duration::from_millis(500)
    });
    world.shards[0].hold(false);
    assert_eq!(client.reply(), "OK");
}

#[test]
fn commands_time_out_if_a_shard_hangs_after_the_handshake() {
    let world = World::start_with(2, |config| {
        config.shard_timeout = SHORT / 2;
        config.retry_timeout = SHORT;
    });
    let (near, far) = (key_in(part(0, 2)), key_in(part(1, 2)));
    world.shards[1].hold_only(|spec| spec.id != Id::RingkvHello);
    let mut client = world.client();
    let (both, one) = (format!("MGET {near} {far}"), format!("GET {far}"));
    for command in ["DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", &both, &one] {
        let reply = client.call(command);
        assert!(reply.starts_with("-TRYAGAIN"), "{command}: {reply}");
    }
    let (one, both) = (format!("SET {far} 1"), format!("MSET {near} 1 {far} 2"));
    for command in [&*one, &both, &format!("DEL {near} {far}"), "FLUSHALL"] {
        let reply = client.call(command);
        let expected = ["may or may not have been applied", "was not applied"];
        assert!(expected.iter().any(|text| reply.contains(text)), "{command}: {reply}");
    }
    until("the other shard serves", || client.call(&format!("SET {near} 1")) == "OK");
}

#[test]
fn a_full_shard_queue_times_out_with_the_shard_name() {
    let world = World::start_without_receipts(1, |config| {
        config.upstream_queue_bytes_max = 10;
        config.retry_timeout = SHORT;
        config.threads = 1;
    });
    let (holder, mut first, mut second) = (world.shards[0].clone(), world.client(), world.client());
    world.shards[0].hook("DEL a", move || holder.hold(true));
    world.shards[0].cut_at("DEL a", Cut::Unexecuted);
    until("the connection is cut", || first.call("DEL a").starts_with("-ERR outcome unknown"));
    until("the router has reconnected", || world.shards[0].state().held > 0);
    // The read fills the queue while the new connection waits for its handshake.
    first.send_all(["PING", "GET a"]);
    first.expect(["PONG"]);
    let reply = second.call("GET b");
    assert!(reply.starts_with("-TRYAGAIN shard kv-0 is overloaded"), "{reply}");
    world.shards[0].hold(false);
    first.expect(["nil"]);
    assert_eq!(second.call("SET b 2"), "OK");
}

#[test]
fn an_unowned_range_times_out_with_its_expected_owner() {
    let world = World::start_with(2, |config| config.retry_timeout = SHORT);
    world.shards[1].edit_view(|view| view.ranges = RangeMap::default());
    let mut client = world.client();
    world.until_metrics("table_complete 0");
    assert_eq!(world.get("/readyz").status, 200, "one unowned range must not fail /readyz");
    let mut reply = String::new();
    until("the client's thread has the new table", || {
        reply = client.call(&format!("SET {} 1", key_in(part(1, 2))));
        reply != "OK"
    });
    assert!(reply.starts_with("-TRYAGAIN no shard serves the key's range"), "{reply}");
    assert!(reply.contains("it belongs to kv-"), "{reply}");
    assert_eq!(client.call(&format!("SET {} 1", key_in(part(0, 2)))), "OK");
}

#[test]
fn reads_do_not_wait_for_the_fsync_of_other_clients_writes() {
    let world = World::launch(1, &Tls::default(), Durability::Always, |config| config.threads = 1);
    let shard = &world.shards[0];
    until("there is a connection for reads", || shard.state().sessions >= 2);
    let (mut writer, mut reader) = (world.client(), world.client());
    until("the router is connected", || writer.call("SET a 1") == "OK");

    shard.hold_only(|spec| spec.kind == Kind::Write);
    writer.send_all(["SET a 2", "GET a"]);
    until("the write waits", || shard.state().held == 1);
    assert_eq!(reader.call("GET a"), "1");
    shard.hold(false);
    writer.expect(["OK", "2"]);
}

#[test]
fn mixed_reads_and_writes_stay_in_order() {
    let world = World::launch(1, &Tls::default(), Durability::Always, |_| {});
    let shard = &world.shards[0];
    // The router opens its read connections while the test runs.
    let mut client = world.client();
    let keys = ["a", "b", "c", "d"];
    keys.iter().for_each(|key| assert_eq!(client.call(&format!("SET {key} 0")), "OK"));
    for round in 0..50 {
        let (old, new) = (round.to_string(), (round + 1).to_string());
        client.send_all(keys.iter().flat_map(|key| {
            [format!("GET {key}"), format!("SET {key} {new}"), format!("GET {key}")]
        }));
        keys.iter().for_each(|_| client.expect([&*old, "OK", &new]));
    }
    until("there are connections for reads", || shard.state().sessions >= 4);
}
