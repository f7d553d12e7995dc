use super::{config, skip_time, with_server};
use crate::config::Config;

/// So many pipelined GETs that some are still unread when the drain starts.
const WAITING: usize = 20_000;
pub(super) const LEAVING: &str = "Push([Bulk(Some(b\"LEAVING\"))])";
pub(super) const BYE: &str = "Push([Bulk(Some(b\"BYE\"))])";

#[test]
fn drain_closes_a_connection_after_its_last_reply() {
    with_server(config(), async |server| {
        let mut client = server.connect().await;
        let value = "x".repeat(1 << 10);
        client.check(&[(&format!("SET k {value}"), "+OK")]).await;
        client.send(&vec!["GET k"; WAITING]).await;
        server.wait_for_commands(2).await;
        server.start_shutdown().await;
        client.expect_replies(&vec![format!("${value}"); WAITING]).await;
        client.expect_replies(&["closed"]).await;
    });
}

#[test]
fn drain_waits_for_a_partial_command() {
    with_server(config(), async |server| {
        let (mut client, mut idle) = (server.connect().await, server.connect().await);
        client.check(&[("SET k v", "+OK")]).await;
        client.write(b"*2\r\n$3\r\nGET\r\n$1\r\n").await;
        idle.check(&[("PING", "+PONG")]).await;
        server.drain.start();
        idle.expect_replies(&["closed"]).await;
        client.write(b"k\r\n").await;
        client.expect_replies(&["$v", "closed"]).await;
    });
}

#[test]
fn a_router_is_notified_and_served_until_it_disconnects() {
    with_server(config(), async |server| {
        let (mut router, mut late) = (server.connect().await, server.connect().await);
        router.check(&[(&server.hello, super::WELCOME)]).await;
        late.check(&[("PING", "+PONG")]).await;
        server.engine.hold();
        router.send(&["SET k v"]).await;
        server.wait_for_commands(3).await;
        // A partial command keeps this connection open until it sends its handshake.
        late.write(b"*5\r\n").await;
        server.start_shutdown().await;
        server.engine.resume();
        router.expect_replies(&["+OK", LEAVING]).await;
        router.check(&[("GET k", "$v"), ("SET k w", "+OK")]).await;
        let args = server.hello.split(' ').map(|arg| format!("${}\r\n{arg}\r\n", arg.len()));
        late.write(args.collect::<String>().as_bytes()).await;
        late.expect_replies(&["-the shard is shutting down", "closed"]).await;
    });
}

#[test]
fn a_router_that_stays_connected_receives_bye() {
    with_server(config(), async |server| {
        let mut router = server.connect().await;
        router.check(&[(&server.hello, super::WELCOME), ("SET k v", "+OK")]).await;
        // A partially received command is not executed.
        router.write(b"*2\r\n$3\r\nDEL\r\n$1\r\n").await;
        server.drain.start();
        router.expect_replies(&[LEAVING]).await;
        skip_time(config().last_commands_wait()).await;
        router.expect_replies(&[BYE]).await;
        router.write(b"k\r\n").await;
        router.expect_replies(&["closed"]).await;
        assert_eq!(server.metrics.total_commands(), 2);
    });
}

#[test]
fn shutdown_finishes_accepted_commands() {
    with_server(config(), async |server| {
        let (mut client, mut held) = (server.connect().await, server.connect().await);
        server.publish(super::frozen("k")).await;
        held.send(&["SET k v"]).await;
        client.check(&[("SET l v", "+OK")]).await;
        server.engine.hold();
        client.send(&["SET l w"]).await;
        held.send(&["PING"]).await;
        client.send(&["PING"]).await;
        server.wait_for_commands(4).await;
        server.drain.start();
        server.engine.resume();
        client.expect_replies(&["+OK", "+PONG", "closed"]).await;
        held.expect_replies(&["-TRYAGAIN the shard is shutting down"]).await;
    });
}

#[test]
fn a_held_router_command_gets_bye_instead_of_an_error() {
    with_server(Config { pending_bytes_max: 1, ..config() }, async |server| {
        let mut router = server.connect().await;
        router.check(&[(&server.hello, super::WELCOME), ("SET k u", "+OK")]).await;
        server.engine.hold();
        router.send(&["SET k v", "SET k w", "SET l w"]).await;
        server.wait_for_held(1).await;
        server.start_shutdown().await;
        server.engine.resume();
        router.expect_replies(&["+OK", LEAVING, BYE, "closed"]).await;
    });
}
