use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::{Sharing, listen};

/// Larger than a socket's buffers.
const LARGE_WRITE_BYTES: usize = 4 << 20;

fn listener() -> StreamListener {
    let listening = listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), Sharing::Exclusive).unwrap();
    StreamListener::from_std(listening).unwrap()
}

/// Listeners that are reached over TCP, over a Unix socket and in memory, respectively.
fn listeners() -> [StreamListener; 3] {
    let (over_tcp, over_unix, in_memory) =
        (StreamListener { unix: None, ..listener() }, listener(), listener());
    lock(&LISTENERS).retain(|address, _| ![over_tcp.address, over_unix.address].contains(address));
    [over_tcp, over_unix, in_memory]
}

async fn both_ends(listener: &StreamListener) -> (Stream, Stream, SocketAddr) {
    let address = listener.address.to_string();
    let (connected, accepted) = tokio::join!(connect_stream(&address), listener.accept());
    let (accepted, from) = accepted.unwrap();
    (connected.unwrap(), accepted, from)
}

#[tokio::test]
async fn a_connection_uses_the_cheapest_transport() {
    let [over_tcp, over_unix, in_memory] = listeners();
    let is_unix = matches!(both_ends(&over_unix).await, (Stream::Unix(..), Stream::Unix(..), _));
    assert_eq!(is_unix, cfg!(target_os = "linux"));
    let (client, server, from) = both_ends(&over_tcp).await;
    assert!(matches!((&client, &server), (Stream::Tcp(_), Stream::Tcp(_))));
    assert_ne!(from.port(), 0);
    let (client, server, from) = both_ends(&in_memory).await;
    assert!(matches!((&client, &server), (Stream::Memory(..), Stream::Memory(..))));
    assert_eq!(from, SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    assert_eq!(server.local_addr().unwrap(), in_memory.address);
}

#[tokio::test]
async fn connecting_to_a_dropped_listener_fails() {
    let listener = listener();
    let address = listener.address.to_string();
    drop(listener);
    assert!(connect_stream(&address).await.is_err());
}

#[tokio::test]
async fn a_large_write_waits_for_the_reader() {
    for listener in listeners() {
        let (mut client, mut server, _) = both_ends(&listener).await;
        let sent: Vec<u8> = (0..LARGE_WRITE_BYTES).map(|at| (at / 1_000) as u8).collect();
        let writing = async {
            client.write_all(&sent).await.unwrap();
            client.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (_, n_bytes) = tokio::join!(writing, server.read_to_end(&mut received));
        assert_eq!(n_bytes.unwrap(), LARGE_WRITE_BYTES);
        assert!(received == sent, "{client:?}");
    }
}

#[tokio::test]
async fn the_backlog_holds_the_connections_of_every_transport() {
    for listener in listeners() {
        let mut client = connect_stream(&listener.address.to_string()).await.unwrap();
        client.write_u8(7).await.unwrap();
        let mut backlog = Vec::from_iter(crate::Acceptor::new(listener).into_backlog());
        assert_eq!(backlog.len(), 1);
        assert_eq!(backlog[0].0.read_u8().await.unwrap(), 7);
    }
}
