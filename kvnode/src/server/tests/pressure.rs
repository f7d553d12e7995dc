//! Backpressure and limits for clients that send too much or read too little.

use std::time::Duration;

use resp::Command;
use tokio::io::AsyncWriteExt as _;

use super::{Client, Harness, config, with_server};
use crate::config::Config;

/// With these sizes, both the commands and the replies overflow the socket buffers.
const N_COMMANDS: usize = 20_000;
const LONG: usize = 1_000;

/// Returns a client, the expected reply to each command, and a long encoded pipeline.
async fn setup(server: &Harness) -> (Client, String, Vec<u8>) {
    let (mut client, key) = (server.connect().await, "x".repeat(LONG));
    client.check(&[(&format!("SET {key} {key}"), "+OK")]).await;
    let get = Command::new(&["GET", &key]);
    (client, format!("${key}"), get.raw().repeat(N_COMMANDS))
}

#[test]
fn a_client_may_send_everything_before_it_reads() {
    with_server(config(), async |server| {
        let (mut client, reply, commands) = setup(server).await;
        client.write(&commands).await;
        client.stream.shutdown().await.expect("the write half is closed");
        client.expect_replies(&vec![reply; N_COMMANDS]).await;
        client.expect_replies(&["closed"]).await;
    });
}

#[test]
fn a_client_that_keeps_sending_without_reading_is_disconnected() {
    let unread_wait = Duration::from_millis(100);
    let config = Config { ahead_bytes_max: 100_000, unread_wait, ..config() };
    with_server(config, async |server| {
        let (mut client, _, commands) = setup(server).await;
        while client.stream.write_all(&commands).await.is_ok() {}
        assert_eq!(server.metrics.disconnected.get(), 1);
        server.connect().await.check(&[("PING", "+PONG")]).await;
    });
}

#[test]
fn a_slow_reader_does_not_block_other_clients() {
    with_server(config(), async |server| {
        let (mut lazy, mut other) = (server.connect().await, server.connect().await);
        let value = "x".repeat(1 << 20);
        other.check(&[(&format!("SET k {value}"), "+OK")]).await;
        lazy.send(&["GET k"; 64]).await;
        other.check(&[("STRLEN k", ":1048576")]).await;
        lazy.expect_replies(&vec![format!("${value}"); 64]).await;
    });
}

#[test]
fn excess_connections_and_invalid_input_are_rejected() {
    with_server(Config { clients_max: 2, ..config() }, async |server| {
        let (mut client, mut other) = (server.connect().await, server.connect().await);
        client.check(&[("PING", "+PONG")]).await;
        other.check(&[("PING", "+PONG")]).await;
        server.connect().await.expect_replies(&["-max number of clients reached", "closed"]).await;
        other.write(b"*1\r\n!4\r\nPING\r\n").await;
        other.expect_replies(&["-Protocol error", "closed"]).await;
        let long = format!("SET k {}", "x".repeat((1 << 20) + 1));
        client.check(&[(&long, "-over the limit"), ("GET k", "$nil")]).await;
    });
}
