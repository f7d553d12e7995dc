//! Tests of commands that the router executes itself, and of input that closes a connection.

use resp::Value;
use testkit::until;

use crate::world::World;

#[test]
fn connection_commands_are_executed_by_the_router() {
    let world = World::start(1);
    let mut client = world.client();
    for (command, reply) in [
        ("PING", "PONG"),
        ("SELECT 16", "-ERR DB index is out of range"),
        ("CLIENT SETNAME me", "OK"),
        ("CLIENT GETNAME", "me"),
        ("CONFIG GET append*", "[appendonly yes]"),
        ("RESET", "RESET"),
        ("CLIENT GETNAME", "nil"),
    ] {
        assert_eq!(client.call(command), reply, "{command}");
    }
    until("the shard is connected", || client.call("INFO").contains("ringkv_servers_connected:1"));
    let info = client.call("INFO");
    for line in ["redis_version:7.4.", "ringkv_role:router"] {
        assert!(info.contains(line), "{line}: {info}");
    }
    for unknown in ["RINGKV.WATCH 0", "NONSENSE a b"] {
        assert!(client.call(unknown).starts_with("-ERR unknown command"), "{unknown}");
    }
    assert!(world.shards[0].executed().is_empty());
}

#[test]
fn resp3_differs_in_maps_and_nulls() {
    let world = World::start(2);
    let mut client = world.client();
    client.send_all(["GET a", "HELLO 3", "GET a", "MGET a b c", "MGET a", "SET a 1", "GET a"]);
    client.expect(["nil"]);
    let Value::Map(hello) = client.value() else { panic!("HELLO 3 must return a map") };
    assert!(hello.contains(&(Value::Bulk(Some("proto".into())), Value::Integer(3))));
    client.expect(["null", "[null null null]", "[null]", "OK", "1"]);
    assert_eq!(client.call("RANDOMKEY"), "a");
    assert_eq!(client.call("HELLO 4"), "-NOPROTO unsupported protocol version");
    assert!(client.call("HELLO 2").starts_with('['));
    assert_eq!(client.call("GET b"), "nil");
}

#[test]
fn malformed_requests_get_an_error_and_close_only_their_connection() {
    let world = World::start(1);
    let mut witness = world.client();
    for (bytes, error) in [
        (&b"*1\r\n$-1\r\n"[..], "-ERR Protocol error: invalid bulk length"),
        (b"SET \"a\r\n", "-ERR Protocol error: unbalanced quotes in request"),
        (b"\x16\x03\x01\r\nSET a b\r\n", "-ERR Protocol error: this port does not speak TLS"),
    ] {
        let mut client = world.client();
        client.send_raw(bytes);
        client.expect([error]);
        client.expect_closed();
        assert_eq!(witness.call("PING"), "PONG");
    }
    let mut half = world.client();
    half.send_raw(b"*2\r\n$3\r\nGET\r\n$100\r\nab");
    half.end();
    half.expect_closed();
    assert_eq!(witness.call("GET a"), "nil");
}

/// A web page can make a browser send such requests to the RESP port.
#[test]
fn http_on_the_resp_port_is_closed_without_executing_the_body() {
    let world = World::start(1);
    for (first_line, replies) in [("POST / HTTP/1.1", 1), ("PUT / HTTP/1.1", 2)] {
        let mut browser = world.client();
        browser.send_raw(format!("{first_line}\r\nHost: x\r\n\r\nSET a b\r\n").as_bytes());
        assert_eq!(std::iter::from_fn(|| browser.try_frame().unwrap()).count(), replies);
    }
    assert_eq!(world.client().call("GET a"), "nil");
    assert_eq!(world.shards[0].executed(), ["GET a"]);
}

#[test]
fn an_oversized_command_is_skipped_and_the_next_one_is_read() {
    let world = World::start_with(1, |config| config.value_bytes_max = 1_000);
    let mut client = world.client();
    let (fits, long) = ("x".repeat(1_000), "x".repeat(1_001));
    client.send_all([format!("SET a {fits}"), format!("SET a {long}"), "STRLEN".to_owned()]);
    client.expect([
        "OK",
        "-ERR value of 1001 bytes is over the limit of 1000 bytes; split it or raise \
         --max-value-bytes (refused by ringkv)",
        "-ERR wrong number of arguments for 'strlen' command",
    ]);
    assert_eq!(world.client().call("GET a"), fits);
}

#[test]
fn clients_over_the_limit_get_an_error() {
    let world = World::start_with(1, |config| config.clients_max = 1);
    let mut first = world.client();
    assert_eq!(first.call("PING"), "PONG");
    let mut second = world.client();
    second.expect(["-ERR max number of clients reached"]);
    second.expect_closed();
    assert_eq!(first.call("QUIT"), "OK");
    first.expect_closed();
    until("there is room again", || {
        let mut third = world.client();
        third.send_raw(b"PING\r\n");
        third.reply() == "PONG"
    });
}
