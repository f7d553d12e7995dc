use std::io::IoSlice;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use socket2::SockRef;
use tokio::io::AsyncWrite as _;

use super::*;
use crate::link::{Link, LinkError, set_frame_len};

fn pattern(n_bytes: usize) -> Vec<u8> {
    (0..n_bytes).map(|at| (at % 251) as u8).collect()
}

/// A TLS connection whose dialing end has a send buffer that fills at once.
async fn narrow() -> (Stream, Stream) {
    let (tls, (client, server)) = (Tls::new(Ca::new().internal(Mode::Require)), sockets().await);
    SockRef::from(&client).set_send_buffer_size(4 << 10).unwrap();
    let (client, server) = tokio::join!(tls.handshake(client), tls.accept(server));
    (client.unwrap(), server.unwrap())
}

#[tokio::test]
async fn a_full_socket_leaves_bytes_for_the_flush() {
    let ((mut client, mut server), sent) = (narrow().await, pattern(1 << 20));
    let written = Pin::new(&mut client).poll_write(&mut Context::from_waker(Waker::noop()), &sent);
    let Poll::Ready(Ok(n_bytes)) = written else { panic!("{written:?}") };
    assert!(client.needs_flush());
    let mut received = vec![0; n_bytes];
    tokio::try_join!(client.flush(), server.read_exact(&mut received)).unwrap();
    assert!(!client.needs_flush() && received == sent[..n_bytes]);
}

#[tokio::test]
async fn a_slow_reader_gets_the_end_of_a_frame() {
    let ((client, mut server), mut frame) = (narrow().await, pattern(256 << 10));
    set_frame_len(&mut frame);
    let link = Link::from_stream(client);
    link.send(Bytes::from(frame.clone()));
    for expected in frame.chunks(1_000) {
        let mut received = vec![0; expected.len()];
        server.read_exact(&mut received).await.unwrap();
        assert!(received == expected);
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn connections_of_one_thread_do_not_mix_their_input() {
    let tls = Tls::new(Ca::new().internal(Mode::Require));
    let (mut pairs, sent) = ([secured(&tls).await, secured(&tls).await], pattern(30_000));
    for (client, _) in &mut pairs {
        for record in sent.chunks(1_000) {
            client.write_all(record).await.unwrap();
        }
    }
    for expected in sent.chunks(700) {
        for (_, server) in &mut pairs {
            let mut received = vec![0; expected.len()];
            server.read_exact(&mut received).await.unwrap();
            assert!(received == expected);
        }
    }
}

#[tokio::test]
async fn a_vectored_write_becomes_one_record() {
    /// The header, the content type and the authentication tag of a TLS 1.3 record.
    const OVERHEAD: usize = 5 + 1 + 16;
    let (tls, (client, server)) = (Tls::new(Ca::new().internal(Mode::Require)), sockets().await);
    let Stream::Tcp(socket) = &server else { panic!("{server:?}") };
    let wire = TcpStream::from_std(SockRef::from(socket).try_clone().unwrap().into()).unwrap();
    let (client, _server) = tokio::join!(tls.handshake(client), tls.accept(server));
    let mut client = client.unwrap();
    assert_eq!(client.write_vectored(&[IoSlice::new(b"+OK\r\n"); 100]).await.unwrap(), 500);
    assert_eq!(wire.peek(&mut [0; 4_096]).await.unwrap(), 500 + OVERHEAD);
}

#[tokio::test]
async fn a_close_without_close_notify_is_an_ordinary_close() {
    let (mut client, server) = secured(&Tls::new(Ca::new().internal(Mode::Require))).await;
    client.write_all(b"\0\0\0\x02hi").await.unwrap();
    drop(client);
    let mut link = Link::from_stream(server);
    assert_eq!(link.next().await.unwrap(), "hi");
    assert!(matches!(link.next().await, Err(LinkError::Closed)));
}
