use ring::{Point, RingRange};
use testkit::until;

use crate::world::{World, key_in, part, per_key};

#[test]
fn a_single_key_transaction_is_sent_as_one_command() {
    let world = World::start(2);
    let mut client = world.client();
    client.send_all(["MULTI", "SET a 1", "PING", "APPEND a 2", "EXEC", "GET a"]);
    client.expect(["OK", "QUEUED", "QUEUED", "QUEUED", "[OK PONG 2]", "12"]);
    let executed: Vec<String> = world.shards.iter().flat_map(|shard| shard.executed()).collect();
    assert_eq!(executed, ["RINGKV.EXEC 0 3 SET a 1 1 PING 3 APPEND a 2", "GET a"]);
}

#[test]
fn a_watched_key_is_still_checked_after_a_handoff() {
    let world = World::start(2);
    let range = part(0, 2);
    let key = key_in(range);
    let mut client = world.client();
    let set = format!("SET {key} 1");
    client.send_all([&format!("WATCH {key}"), "MULTI", &set, "EXEC"]);
    client.expect(["OK", "OK", "QUEUED", "[OK]"]);
    assert_eq!(client.call(&format!("WATCH {key} {key}")), "OK");
    world.hand_off(0, 1, range, 2);
    assert_eq!(world.client().call(&format!("SET {key} other")), "OK");
    client.send_all(["MULTI", &set, "EXEC", &format!("GET {key}")]);
    client.expect(["OK", "QUEUED", "nil", "other"]);
}

#[test]
fn a_transaction_does_not_overtake_an_earlier_multi_key_command() {
    let world = World::start_with(1, per_key);
    let frozen = RingRange::new(Point::of(b"b"), Point::of(b"b")).expect("a point");
    let shard = world.shards[0].clone();
    world.shards[0].hook("MSET", move || shard.freeze(frozen, true));
    let mut client = world.client();
    client.send_all(["MSET {a}y 1 b 2", "MULTI", "SET {a}x 3", "SET {a}y 3", "EXEC"]);
    until("the MSET is refused", || world.shards[0].state().refusals > 0);
    world.shards[0].freeze(frozen, false);
    client.expect(["OK", "OK", "QUEUED", "QUEUED", "[OK OK]"]);
    assert_eq!(client.call("GET {a}y"), "3");
}
