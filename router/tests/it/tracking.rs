//! The limits of client tracking.

use testkit::{Client, Command, Value};

use crate::world::World;

#[test]
fn a_client_that_reads_more_keys_than_fit_is_told_to_drop_its_cache() {
    let world = World::start_with(1, |config| config.clients_bytes_max = 8 << 20);
    world.bypass_proxies();
    let mut client = world.client();
    client.call("HELLO 3");
    assert_eq!(client.call("CLIENT TRACKING ON"), "OK");
    // Each of the two workers has room for 8,192 keys.
    let keys = Vec::from_iter((0..9_000).map(|number| number.to_string()));
    client.send_all(keys.chunks(1_000).map(|keys| format!("EXISTS {}", keys.join(" "))));
    let message = std::iter::repeat_with(|| client.value()).find(|it| *it != Value::Integer(0));
    assert_eq!(message, Some(flush()));
}

#[test]
fn prefixes_count_toward_the_memory_budget() {
    let world = World::start_with(1, |config| {
        config.threads = 1;
        config.clients_bytes_max = 4 << 20;
    });
    world.bypass_proxies();
    // The worker has room for about 1,000 prefixes.
    let prefixes = Vec::from_iter((0..600).map(|number| format!("PREFIX {number}:")));
    let command = format!("CLIENT TRACKING ON BCAST {}", prefixes.join(" "));
    let [mut first, mut second] = [(); 2].map(|()| world.client());
    assert_eq!(first.call(&command), "OK");
    let refusal = second.call(&command);
    assert!(refusal.starts_with("-TRYAGAIN no memory is free for prefixes"), "{refusal}");
    assert_eq!(first.call("CLIENT TRACKING OFF"), "OK");
    assert_eq!(second.call(&command), "OK");
}

#[test]
fn the_undeclared_keys_of_a_cached_script_are_tracked() {
    let world = World::start(2);
    world.bypass_proxies();
    let [mut reader, mut writer] = [(); 2].map(|()| world.client());
    reader.call("HELLO 3");
    assert_eq!(reader.call("CLIENT TRACKING ON"), "OK");
    for (name, declared, key) in
        [("EVAL_RO", "1 {t}", "{t}near"), ("EVAL_RO", "1 {t}", "far"), ("EVAL", "0", "other")]
    {
        let script = format!("{name} return(redis.call('EXISTS',ARGV[1])) {declared} {key}");
        assert_eq!(reader.call(&script), "0");
        writer.call(&format!("SET {key} 1"));
        let keys = Value::Array(Some(vec![Value::Bulk(Some(key.into()))]));
        assert_eq!(reader.value(), Value::Push(vec![Value::Bulk(Some("invalidate".into())), keys]));
    }
}

/// A tracking client, and the client that receives its invalidations.
fn redirected_clients(world: &World) -> [Client; 2] {
    world.bypass_proxies();
    let [mut reader, mut listener] = [(); 2].map(|()| world.client());
    listener.call("HELLO 3");
    let id = listener.call("CLIENT ID");
    assert_eq!(reader.call(&format!("CLIENT TRACKING ON REDIRECT {id}")), "OK");
    [reader, listener]
}

fn flush() -> Value {
    Value::Push(vec![Value::Bulk(Some("invalidate".into())), Value::Null])
}

#[test]
fn a_redirected_flush_follows_the_reply_of_a_script_that_cannot_be_tracked() {
    let world = World::start(1);
    let [mut reader, mut listener] = redirected_clients(&world);
    // The script is slow, and its argument is too long for a transaction.
    let script = "for _ = 1, 3e7 do end return redis.call('GET', KEYS[1])";
    reader.send_raw(Command::new(&["EVAL_RO", script, "1", "key", &"x".repeat(600_000)]).raw());
    assert_eq!(listener.value(), flush());
    reader.stream().set_nonblocking(true).unwrap();
    assert!(reader.try_value().is_ok(), "the flush has overtaken the reply");
}

#[test]
fn a_redirected_flush_is_repeated_after_the_replies_that_it_has_overtaken() {
    let world = World::start(1);
    let [mut reader, mut listener] = redirected_clients(&world);
    reader.send_all([&format!("EVAL_RO return(1) 1 key {}", "x".repeat(600_000)), "BLPOP list 0"]);
    assert_eq!(listener.value(), flush());
    world.client().call("LPUSH list element");
    reader.expect(["1", "[list element]"]);
    assert_eq!(listener.value(), flush());
}

#[test]
fn a_client_has_an_invalidation_by_the_time_that_the_writer_has_the_reply() {
    let world = World::start(2);
    let [mut reader, mut listener] = redirected_clients(&world);
    let mut writer = world.client();
    let invalidation = |keys| Value::Push(vec![Value::Bulk(Some("invalidate".into())), keys]);
    for _ in 0..300 {
        reader.call("GET key");
        writer.call("INCR key");
        listener.send_all(["PING"]);
        let keys = Value::Array(Some(vec![Value::Bulk(Some("key".into()))]));
        assert_eq!(listener.value(), invalidation(keys));
        listener.expect(["PONG"]);
    }
    reader.call("GET key");
    writer.call("FLUSHDB");
    listener.send_all(["PING"]);
    assert_eq!(listener.value(), flush());
}
