//! Pipelines whose commands take effect in the order sent.

use testkit::until;

use crate::proxy::Proxy;
use crate::world::{World, key_in, part};

fn two_keys() -> [String; 2] {
    [0, 1].map(|shard| key_in(part(shard, 2)))
}

fn n_steps(world: &World) -> usize {
    world.shards.iter().flat_map(Proxy::executed).filter(|it| it.starts_with("RINGKV.TXN")).count()
}

#[test]
fn a_command_waits_for_an_earlier_one_on_another_shard() {
    let [near, far] = two_keys();
    let world = World::start(2);
    let mut client = world.client();
    world.shards[0].hold(true);
    client.send_all([format!("SET {near} 1"), format!("INCR {far}")]);
    until("the first command is delayed", || world.shards[0].state().held > 0);
    assert_eq!(world.client().call(&format!("INCR {far}")), "1");
    world.shards[0].hold(false);
    client.expect(["OK", "2"]);
}

#[test]
fn commands_share_commits_and_fail_individually() {
    const ROUNDS: usize = 100;
    let world = World::start(2);
    let [near, far] = two_keys();
    let mut client = world.client();
    let round = [format!("INCR {near}"), format!("LPOP {near}"), format!("DECR {far}")];
    client.send_all(round.iter().cycle().take(3 * ROUNDS));
    for count in 1..=ROUNDS {
        assert_eq!(client.reply(), count.to_string());
        assert!(client.reply().starts_with("-WRONGTYPE"));
        assert_eq!(client.reply(), format!("-{count}"));
    }
    assert!((1..ROUNDS).contains(&n_steps(&world)));
}

#[test]
fn a_pipeline_within_one_hash_tag_needs_no_transaction() {
    let world = World::start(2);
    let mut client = world.client();
    client.send_all(["SET {t}a 1", "PING", "INCR {t}b", "GET {t}a"]);
    client.expect(["OK", "PONG", "1", "1"]);
    assert_eq!(n_steps(&world), 0);
}

#[test]
fn a_script_may_use_an_undeclared_key_of_a_later_command() {
    let world = World::start(2);
    let [near, far] = two_keys();
    let mut client = world.client();
    let script = format!("EVAL return(redis.call('INCR',ARGV[1])) 1 {near}");
    assert_eq!(client.call(&format!("{script} {near}")), "1");
    client.send_all([format!("{script} {far}"), format!("INCR {far}")]);
    client.expect(["1", "2"]);
}

#[test]
fn a_client_that_reads_late_gets_more_replies_than_fit_into_memory() {
    let world = World::start_with(1, |config| config.clients_bytes_max = 8 << 20);
    let [mut late, mut other] = [(); 2].map(|()| world.client());
    late.call("SETRANGE {t}large 199999 x");
    late.send_all(["GET {t}large", "STRLEN {t}large"].repeat(150));
    until("the shard has replied", || {
        assert_eq!(other.call("EXISTS {t}large"), "1");
        world.shards[0].executed().iter().filter(|it| it.starts_with("GET")).count() >= 20
    });
    for _ in 0..150 {
        assert_eq!(late.value().as_bytes().map(|value| value.len()), Some(200_000));
        late.expect(["200000"]);
    }
}

#[test]
fn time_is_read_after_the_earlier_commands() {
    let world = World::start(1);
    let mut client = world.client();
    client.send_all(["EVAL return(redis.call('TIME')) 1 key", "TIME"]);
    let [earlier, later] = [(); 2].map(|()| {
        let reply = client.reply();
        Vec::from_iter(reply.split(['[', ' ', ']']).filter_map(|it| it.parse::<u64>().ok()))
    });
    assert!(earlier.len() == 2 && earlier < later, "{earlier:?}, {later:?}");
}

#[test]
fn the_input_that_arrives_during_a_run_forms_the_next_one() {
    const N_COMMANDS: usize = 40;
    let world = World::start(2);
    let keys = two_keys();
    let mut client = world.client();
    world.shards[0].hold(true);
    client.send_all(keys.iter().map(|key| format!("SET {key} 1")));
    until("the first run is delayed", || world.shards[0].state().held > 0);
    let value = "x".repeat(20_000);
    client.send_all(keys.iter().cycle().take(N_COMMANDS).map(|key| format!("SET {key} {value}")));
    let mut observer = world.client();
    until("the router has read the input", || {
        let info = observer.call("INFO stats");
        let total = info.lines().find_map(|line| line.strip_prefix("total_net_input_bytes:"));
        total.is_some_and(|it| it.trim().parse::<usize>().unwrap() > N_COMMANDS * value.len())
    });
    world.shards[0].hold(false);
    client.expect(["OK"; 2 + N_COMMANDS]);
    assert!(n_steps(&world) < N_COMMANDS, "{}", n_steps(&world));
}
