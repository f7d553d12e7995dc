//! Scripts and transactions across shards do what they do on one Redis server.

use std::time::Duration;

use testkit::Client;

use crate::proxy::Cut;
use crate::world::{World, key_in, part, per_key};

fn eval(client: &mut Client, text: &str) -> String {
    client.call_with(&["EVAL", &format!("local call = redis.call {text}"), "0"])
}

#[test]
fn time_rises_from_one_request_on_a_key_to_the_next() {
    const SCRIPT: &str = "t=redis.call('TIME');\
        return(redis.call('ZADD',KEYS[1],'GT','CH',t[1]..('%06d'):format(t[2]),'time'))";
    let world = World::start(2);
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut client = world.client();
    for keys in [format!("1 {near}"), format!("2 {near} {far}"), format!("1 {near}")] {
        client.send_all(vec![format!("EVAL local--[[]]{SCRIPT} {keys}"); 100]);
        client.expect(["1"; 100]);
    }
}

#[test]
fn listings_cover_all_shards_and_the_writes_of_their_request() {
    let world = World::start(3);
    let mut client = world.client();
    client.send_all(["SET other:1 1", "SELECT 2"]);
    client.expect(["OK", "OK"]);
    // These names take several responses from each shard.
    eval(&mut client, "for i = 1, 1500 do call('SET', ('x'):rep(300) .. i, 1) end");
    client.send_all(["MULTI", "SET own:1 1", "KEYS o*", "DBSIZE", "EXEC"]);
    client.expect(["OK", "QUEUED", "QUEUED", "QUEUED", "[OK [own:1] 1501]"]);
    assert_eq!(eval(&mut client, "return #call('KEYS', '*')"), "1501");
    let delete = "local page, n = {0}, 0 repeat page = call('SCAN', page[1], 'MATCH', 'x*') \
        for _, key in ipairs(page[2]) do n = n + call('DEL', key) end until page[1] == '0' \
        return {n, call('DBSIZE'), call('RANDOMKEY')}";
    assert_eq!(eval(&mut client, delete), "[1500 1 own:1]");
}

#[test]
fn a_listing_follows_a_range_that_moves() {
    for version in [ring::ClusterVersion::V0_5, ring::ClusterVersion::NEWEST] {
        let world = World::start_in(version, 2, |_| {});
        let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
        let mut client = world.client();
        [&near, &far].iter().for_each(|key| drop(client.call(&format!("SET {key} 1"))));
        let script = format!("EVAL return(redis.call('DBSIZE')) 1 {near}");
        let paused = crate::batches::pause(&mut client, &script, &world.shards[1], "LIST");
        world.hand_off(1, 0, part(1, 2), 2);
        drop(paused);
        client.expect(["2"]);
    }
}

#[test]
fn a_script_follows_a_long_chain_of_undeclared_keys() {
    let world = World::start_with(3, |config| config.script_time_max = testkit::TIMEOUT);
    let mut client = world.client();
    eval(&mut client, "for i = 1, 1200 do call('SET', redis.sha1hex(i), i + 1) end");
    let follow = "local i = 1 while i <= 1200 do i = call('GETDEL', redis.sha1hex(i)) + 0 end \
        return {i, call('DBSIZE')}";
    assert_eq!(eval(&mut client, follow), "[1201 0]");
}

#[test]
fn a_script_that_never_stops_fetching_fails_without_effect() {
    let world = World::start_with(2, |config| config.script_time_max = Duration::from_millis(50));
    let mut client = world.client();
    let reply = eval(&mut client, "for i = 1, 1e9 do call('INCR', 'n') call('KEYS', i) end");
    assert!(reply.contains("--max-script-ms"), "{reply}");
    assert_eq!(client.call("GET n"), "nil");
}

#[test]
fn a_transaction_may_have_more_arguments_than_a_command() {
    const N_COMMANDS: usize = 53_000;
    let world = World::start_with(1, |config| config.script_time_max = testkit::TIMEOUT);
    let mut client = world.client();
    let queued = format!("SET k v{}", " NX".repeat(17));
    client.send_all([&["MULTI"], &vec![queued.as_str(); N_COMMANDS][..], &["EXEC"]].concat());
    client.expect(["OK"]);
    client.expect(vec!["QUEUED"; N_COMMANDS]);
    assert!(client.reply() == format!("[OK{}]", " nil".repeat(N_COMMANDS - 1)));
}

/// A script of 60 kB that increments its first key.
fn long_script(number: usize) -> String {
    format!("return(redis.call('INCR',KEYS[1]))--{number}{}", "x".repeat(60_000))
}

/// How many calls of the first shard have carried a script's text since this was last asked.
fn take_texts(world: &World) -> usize {
    let executed = std::mem::take(&mut world.shards[0].state().executed);
    executed.iter().filter(|it| it.contains("EVAL return")).count()
}

#[test]
fn a_connection_carries_the_text_of_a_script_once() {
    let world = World::start(1);
    let mut client = world.client();
    let text = long_script(0);
    let sha = client.call_with(&["SCRIPT", "LOAD", &text]);
    let by_digest = format!("EVALSHA {sha} 1 n");
    let by_text = format!("EVAL {text} 2 n other");
    client.send_all([&by_digest, &by_text, "SELECT 1", "MULTI", &by_digest, &by_digest, "EXEC"]);
    client.expect(["1", "2", "OK", "OK", "QUEUED", "QUEUED", "[1 2]"]);
    assert_eq!(take_texts(&world), 1);

    // The shard restarts while digests are on their way.
    world.shards[0].cut_at("RINGKV.SCRIPTS", Cut::Bye);
    for expected in ["3", "4", "5"] {
        assert_eq!(client.call(&by_digest), expected);
    }
    // A request that is queued before the new connection's handshake carries the text too.
    assert!((1..=2).contains(&take_texts(&world)));
}

#[test]
fn a_script_that_its_shard_has_evicted_runs_once_and_in_order() {
    let world = World::start_with(1, per_key);
    let mut client = world.client();
    let sha = client.call_with(&["SCRIPT", "LOAD", &long_script(0)]);
    let call = format!("EVALSHA {sha} 1 n");
    let spanning = format!("EVALSHA {sha} 2 n other");
    let mut others = (1..).map(long_script);
    for (request, replies, last) in [
        (vec![&*call], vec!["2"], &*call),
        (vec!["MULTI", "GET n", &call, "EXEC"], vec!["OK", "QUEUED", "QUEUED", "[1 2]"], &call),
        // Another script would join it in a transaction.
        (vec![&*spanning], vec!["2"], "INCR n"),
    ] {
        client.send_all(["SET n 0", &call]);
        client.expect(["OK", "1"]);
        for text in others.by_ref().take(72) {
            client.call_with(&["EVAL", &text, "1", "other"]);
        }
        world.shards[0].state().refusals = 0;
        client.send_all(request.into_iter().chain(["INCR n", last]));
        client.expect(replies.into_iter().chain(["3", "4"]));
        assert!(world.shards[0].state().refusals > 0, "the script was still cached");
        assert_eq!(client.call(&call), "5");
        take_texts(&world);
        assert_eq!(client.call(&call), "6");
        assert_eq!(take_texts(&world), 0);
    }
}

#[test]
fn a_long_script_that_is_called_by_digest_may_leave_its_shard() {
    let world = World::start(2);
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut client = world.client();
    let sha = client.call_with(&["SCRIPT", "LOAD", &long_script(0).replace("KEYS", "ARGV")]);
    assert_eq!(client.call("SELECT 1"), "OK");
    for (key, expected) in [(&near, "1"), (&near, "2"), (&far, "1"), (&far, "2")] {
        assert_eq!(client.call(&format!("EVALSHA {sha} 1 {near} {key}")), expected);
    }
}

#[test]
fn a_transaction_calls_a_script_many_times_in_one_slot_or_across_shards() {
    const N_CALLS: usize = 600;
    let world = World::start_with(2, |config| config.script_time_max = testkit::TIMEOUT);
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut client = world.client();
    let sha = client.call_with(&["SCRIPT", "LOAD", &long_script(0)]);
    for keys in [format!("1 {near}"), format!("2 {near} {far}")] {
        let call = format!("EVALSHA {sha} {keys}");
        client.send_all([&["MULTI"], &vec![call.as_str(); N_CALLS][..], &["EXEC"]].concat());
        client.expect(["OK"]);
        client.expect(vec!["QUEUED"; N_CALLS]);
        client.reply();
        assert_eq!(client.call(&format!("GETDEL {near}")), N_CALLS.to_string());
    }
}

#[test]
fn a_script_over_64_kib_is_stored() {
    let text = long_script(0) + &"x".repeat(60_000);
    let world = World::start(2);
    let mut client = world.client();
    let sha = client.call_with(&["SCRIPT", "LOAD", &text]);
    assert_eq!(client.call(&format!("EVALSHA {sha} 1 n")), "1");
    assert!(client.call(&format!("SCRIPT SHOW {sha}")) == text);
    let reply = client.call_with(&["SCRIPT", "LOAD", &format!("+{text}")]);
    assert!(reply.contains("Error compiling script"), "{reply}");
}

#[test]
fn a_transaction_may_contain_harmless_commands_without_keys() {
    let world = World::start(2);
    let [near, far] = [0, 1].map(|shard| key_in(part(shard, 2)));
    let mut client = world.client();
    let id = client.call("CLIENT ID");
    let sha = resp::redis::script_sha(b"return(7)");
    for write in [format!("MSET {near} 1"), format!("MSET {near} 1 {far} 1")] {
        let call = format!("EVALSHA {sha} 0");
        let exists = format!("SCRIPT EXISTS {sha} 0");
        client.send_all(["MULTI", "SCRIPT LOAD return(7)", &exists, &call, "SELECT 0", &write]);
        client.send_all(["CLIENT ID", "EXEC"]);
        client.expect(["OK"]);
        client.expect(["QUEUED"; 6]);
        assert_eq!(client.reply(), format!("[{sha} [1 0] 7 OK OK {id}]"));
    }
    for line in ["SCRIPT FLUSH", "CONFIG RESETSTAT"] {
        assert_eq!(client.call("MULTI"), "OK");
        assert!(client.call(line).contains("transaction"), "{line}");
        assert!(client.call("EXEC").contains("EXECABORT"), "{line}");
    }
}
