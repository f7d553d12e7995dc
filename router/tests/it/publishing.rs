//! The order of published messages and other commands in a pipeline.

use router::PipelineOrder;
use testkit::until;

use crate::world::{World, key_in, part};

/// A key on each of three shards. The first shard also executes every PUBLISH.
fn three_keys() -> [String; 3] {
    [0, 1, 2].map(|shard| key_in(part(shard, 3)))
}

#[test]
fn a_message_does_not_wait_for_a_later_write() {
    for mode in ["CLIENT REPLY ON", "CLIENT REPLY OFF"] {
        let world = World::start(3);
        let [_, fast, slow] = three_keys().map(|key| format!("INCR {key}"));
        let mut client = world.client();
        world.shards[2].hold(true);
        client.send_all([mode, &fast, "PUBLISH c 1", &fast, "PUBLISH c 2", &slow, "PUBLISH c 3"]);
        until("two are published", || world.shards[0].executed() == ["PUBLISH c 1", "PUBLISH c 2"]);
        world.shards[2].hold(false);
        until("the third is published", || world.shards[0].executed().len() == 3);
    }
}

#[test]
fn a_message_waits_for_a_write_that_follows_a_handoff() {
    let world = World::start(3);
    let [_, moving, other] = three_keys().map(|key| format!("INCR {key}"));
    let mut client = world.client();
    let source = world.shards[1].clone();
    world.shards[1].hook("INCR", move || source.freeze(part(1, 3), true));
    client.send_all([&moving, "PUBLISH c 1", &other, "PUBLISH c 2"]);
    until("the write is refused", || world.shards[1].state().refusals > 0);
    world.hand_off(1, 0, part(1, 3), 2);
    client.expect(["1", "0", "1", "0"]);
    assert_eq!(world.shards[0].executed(), [&moving, "PUBLISH c 1", "PUBLISH c 2"]);
}

#[test]
fn no_command_passes_a_message() {
    let [near, far, _] = three_keys();
    for (order, later) in [
        (PipelineOrder::PerKey, format!("INCR {near}")),
        (PipelineOrder::PerKey, format!("MULTI;INCR {near};PUBLISH c 2;EXEC")),
        (PipelineOrder::Strict, format!("INCR {near}")),
    ] {
        let world = World::start_with(3, |config| config.options.pipeline_order = order);
        let mut client = world.client();
        client.send_all(format!("INCR {far};PUBLISH c 1;{later}").split(';'));
        client.expect(["1", "0"]);
        assert_eq!(world.shards[0].executed()[0], "PUBLISH c 1", "{later}");
    }
}
