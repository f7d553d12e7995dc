//! Tests of the limits on the sizes of databases.

use testkit::until;

use crate::world::{World, key_in, keys_in, part};

const FULL: &str = "-ERR database full: database 0 has reached its limit of 102400 bytes";

#[test]
fn one_shard_can_fill_a_database_for_all_until_it_is_flushed() {
    let world = World::start_with(2, |config| {
        config.options.max_database_bytes = "0=100KiB".parse().expect("limits");
    });
    // The proxies answer the long polls themselves.
    world.bypass_proxies();
    let mut client = world.client();
    let value = "v".repeat(10_000);
    let mut keys = keys_in(part(0, 2));
    until("the first shard refuses", || {
        client.call_with(&["SET", &keys.next().expect("a key"), &value]).starts_with(FULL)
    });
    let first = key_in(part(0, 2));
    let second = key_in(part(1, 2));
    let writes = [format!("SET {second} 1"), format!("MSET {first} {value} {second} 1")];
    for write in &writes {
        until("the write is refused", || client.call(write).starts_with(FULL));
    }
    assert_eq!(client.call(&format!("STRLEN {first}")), "10000");
    until("it is a problem", || world.get("/health").body.contains("Database 0 has reached"));

    // As on Redis, a script can catch the refusal, on one shard or across several.
    let caught = "return(redis.pcall('SET',KEYS[1],1).err:sub(1,17)..redis.call('EXISTS',KEYS[1]))";
    let missing = keys.next().expect("a key");
    for keys in [format!("1 {missing}"), format!("2 {missing} {second}")] {
        assert_eq!(client.call(&format!("EVAL {caught} {keys}")), "ERR database full0");
    }

    let mut other = world.client();
    assert_eq!(other.call("SELECT 1"), "OK");
    assert_eq!(other.call("MSET a 1 b 2 c 3 d 4"), "OK");

    let switching = "redis.call('SET',KEYS[1],0)redis.call('SELECT',0)redis.call('SET',KEYS[1],0)";
    assert_eq!(other.call(&format!("EVAL {switching} 1 a")), "nil", "a script may finish its work");
    let switching = "redis.call('SELECT',0)redis.call('SET',KEYS[1],0)";
    assert!(other.call(&format!("EVAL {switching} 1 {first}")).starts_with(FULL));
    other.send_all(["MULTI", "SET b 0", "SELECT 0", "SET b 0", "EXEC"]);
    other.expect(["OK", "QUEUED", "QUEUED", "QUEUED"]);
    assert!(other.reply().contains("database full"));
    assert_eq!(other.call("GET b"), "2");

    assert_eq!(client.call("FLUSHDB"), "OK");
    for write in &writes {
        until("there is room again", || client.call(write) == "OK");
    }
}

#[test]
fn a_full_database_is_handed_off_whole() {
    let world = World::start_with(2, |config| {
        config.options.max_database_bytes = "0=100KiB".parse().expect("limits");
    });
    world.bypass_proxies();
    let mut client = world.client();
    let value = "v".repeat(10_000);
    let mut keys = keys_in(part(0, 2));
    let mut written = Vec::new();
    until("the database is full", || {
        let key = keys.next().expect("a key");
        let reply = client.call_with(&["SET", &key, &value]);
        written.extend((reply == "OK").then_some(key));
        reply.starts_with(FULL)
    });

    world.hand_off(0, 1, part(0, 2), 2);
    assert_eq!(world.shards[1].shard.count(part(0, 2)), written.len() as u64);
    for key in &written {
        assert_eq!(client.call(&format!("GET {key}")), value, "{key}");
    }
    let overwrite = format!("SET {} {value}", key_in(part(0, 2)));
    until("the new owner refuses", || client.call(&overwrite).starts_with(FULL));
}
