//! The order of published messages and other commands in a pipeline.

use ring::ClusterVersion;
use router::PipelineOrder;
use testkit::until;

use crate::world::{World, key_in, part};

// Before cluster version 0.6, a message joins no run, so the proxies show it as a command.

/// A key on each of three shards. The first shard also executes every PUBLISH.
fn three_keys() -> [String; 3] {
    [0, 1, 2].map(|shard| key_in(part(shard, 3)))
}

#[test]
fn a_message_does_not_wait_for_a_later_write() {
    for mode in ["CLIENT REPLY ON", "CLIENT REPLY OFF"] {
        let world = World::start_in(ClusterVersion::V0_5, 3, |_| {});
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
    let world = World::start_in(ClusterVersion::V0_5, 3, |_| {});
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
        let world = World::start_in(ClusterVersion::V0_5, 3, |config| {
            config.options.pipeline_order = order;
        });
        let mut client = world.client();
        client.send_all(format!("INCR {far};PUBLISH c 1;{later}").split(';'));
        client.expect(["1", "0"]);
        assert_eq!(world.shards[0].executed()[0], "PUBLISH c 1", "{later}");
    }
}

#[test]
fn messages_share_the_commits_of_their_pipeline_at_the_shard_that_orders_them() {
    const ROUNDS: usize = 100;
    let world = World::start(3);
    let [_, one, other] = three_keys();
    let mut client = world.client();
    let round = [format!("INCR {one}"), "PUBLISH c x".to_owned(), format!("INCR {other}")];
    // A key that is locked this often without a write would usually be locked in shared mode.
    for first in (0..ROUNDS).step_by(2) {
        client.send_all(round.iter().cycle().take(6));
        let [first, second] = [first + 1, first + 2].map(|count| count.to_string());
        client.expect([&first, "0", &first, &second, "0", &second]);
    }
    let n_steps = |index: usize, step| crate::batches::count(&world.shards[index], step);
    assert_eq!([1, 2].map(|index| n_steps(index, "COMMIT")), [0, 0]);
    assert!(n_steps(0, "COMMIT") + n_steps(0, "RUN") >= ROUNDS / 2);
    world.until_metrics(&format!("transactions_total {}", ROUNDS / 2));
}

#[test]
fn a_subscriber_gets_the_messages_of_a_pipeline_in_order_and_after_its_earlier_writes() {
    const N_MESSAGES: usize = 2_000;
    let world = World::start(3);
    world.bypass_proxies();
    let keys = three_keys();
    let [mut subscriber, mut publisher, mut reader] = [(); 3].map(|()| world.client());
    subscriber.call("SUBSCRIBE c");
    let key = |number: usize| &keys[number / 300 % 3];
    let round = |number| [format!("SET {} {number}", key(number)), format!("PUBLISH c {number}")];
    publisher.send_all((0..N_MESSAGES).flat_map(round));
    for number in 0..N_MESSAGES {
        subscriber.expect([format!("[message c {number}]")]);
        if number % 100 == 0 {
            let stored = reader.call(&format!("GET {}", key(number)));
            assert!(stored.parse::<usize>().is_ok_and(|it| it >= number), "{number}: {stored}");
        }
    }
    publisher.expect(["OK", "1"].repeat(N_MESSAGES));
}

#[test]
fn a_subscriber_has_a_message_by_the_time_that_its_publisher_has_the_reply() {
    let world = World::start(3);
    world.bypass_proxies();
    let [mut subscriber, mut publisher] = [(); 2].map(|()| world.client());
    let [first, second, third] = three_keys();
    let script = "EVAL redis.call('SET',KEYS[1],1)return(redis.call('PUBLISH','c','x'))";
    let lines = [format!("{script} 1 {second}"), format!("{script} 2 {third} {first}")];
    for line in lines.iter().map(String::as_str).chain(["PUBLISH c x"]).cycle().take(300) {
        subscriber.call("SUBSCRIBE c");
        assert_eq!(publisher.call(line), "1");
        subscriber.send_all(["UNSUBSCRIBE c"]);
        subscriber.expect(["[message c x]", "[unsubscribe c 0]"]);
    }
}
