use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::{Sharing, listen};

/// Larger than a socket's buffers.
const MUCH: usize = 4 << 20;

fn listener() -> StreamListener {
    let listening = listen(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)), Sharing::Alone).unwrap();
    StreamListener::from_std(listening).unwrap()
}

/// Listeners that are reached over TCP, over a Unix socket and in memory, respectively.
fn listeners() -> [StreamListener; 3] {
    let (far, apart, near) = (StreamListener { unix: None, ..listener() }, listener(), listener());
    lock(&LISTENERS).retain(|address, _| ![far.address, apart.address].contains(address));
    [far, apart, near]
}

async fn both_ends(listener: &StreamListener) -> (Stream, Stream, SocketAddr) {
    let address = listener.address.to_string();
    let (connected, accepted) = tokio::join!(connect_near(&address), listener.accept());
    let (accepted, from) = accepted.unwrap();
    (connected.unwrap(), accepted, from)
}

#[tokio::test]
async fn a_connection_uses_the_cheapest_transport() {
    let [far, apart, near] = listeners();
    let is_unix = matches!(both_ends(&apart).await, (Stream::Unix(..), Stream::Unix(..), _));
    assert_eq!(is_unix, cfg!(target_os = "linux"));
    let (client, server, from) = both_ends(&far).await;
    assert!(matches!((&client, &server), (Stream::Tcp(_), Stream::Tcp(_))));
    assert_ne!(from.port(), 0);
    let (client, server, from) = both_ends(&near).await;
    assert!(matches!((&client, &server), (Stream::Memory(..), Stream::Memory(..))));
    assert_eq!(from, SocketAddr::from((Ipv4Addr::LOCALHOST, 0)));
    assert_eq!(server.local_addr().unwrap(), near.address);
}

#[tokio::test]
async fn connecting_to_a_dropped_listener_fails() {
    let listener = listener();
    let address = listener.address.to_string();
    drop(listener);
    assert!(connect_near(&address).await.is_err());
}

#[tokio::test]
async fn a_large_write_waits_for_the_reader() {
    for listener in listeners() {
        let (mut client, mut server, _) = both_ends(&listener).await;
        let sent: Vec<u8> = (0..MUCH).map(|at| (at / 1_000) as u8).collect();
        let writing = async {
            client.write_all(&sent).await.unwrap();
            client.shutdown().await.unwrap();
        };
        let mut received = Vec::new();
        let (_, n_bytes) = tokio::join!(writing, server.read_to_end(&mut received));
        assert_eq!(n_bytes.unwrap(), MUCH);
        assert!(received == sent, "{client:?}");
    }
}
