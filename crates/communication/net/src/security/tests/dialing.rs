use std::io::ErrorKind;

use super::*;
use crate::link::Link;

/// The error that a client sees when it connects, sends a request and waits for the reply.
async fn failure(client: &ClientTls, server: &Tls) -> String {
    let ((socket, accepted), n_before) = (sockets().await, n_failures(server));
    let request = async {
        let mut stream = client.handshake(socket, "127.0.0.1:1").await?;
        stream.write_all(b"PING\r\n").await?;
        stream.read_u8().await
    };
    let (reply, accepted) = tokio::join!(request, server.accept(accepted));
    assert!(matches!(accepted, Err(Refused::Failed)), "{accepted:?}");
    assert_eq!(n_failures(server), n_before + 1);
    let error = reply.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidData, "{error}");
    error.to_string()
}

#[tokio::test]
async fn a_bad_server_certificate_is_explained() {
    let (ca, other) = (Ca::new(), Ca::new());
    for (files, cause) in [
        (other.files(Mode::Require, "127.0.0.1", days(-1, 1)), "unknown CA"),
        (ca.files(Mode::Require, "elsewhere", days(-1, 1)), "is for another name"),
        (ca.files(Mode::Require, "127.0.0.1", days(-2, -1)), "has expired"),
        (ca.files(Mode::Require, "127.0.0.1", days(1, 2)), "is not valid yet"),
    ] {
        let server = Tls::new(Settings::new(&files, Scope::Clients).unwrap());
        let message = failure(&ca.client(None, None), &server).await;
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn a_server_certificate_that_lists_no_name_is_explained() {
    let expected = "localhost".try_into().unwrap();
    let error = rustls::CertificateError::NotValidForNameContext { expected, presented: vec![] };
    let message = crate::connect_error::explain(io::Error::other(rustls::Error::from(error)));
    assert!(message.to_string().contains("has no subject alternative name"), "{message}");
}

#[tokio::test]
async fn a_refused_client_learns_why() {
    let (ca, other) = (Ca::new(), Ca::new());
    let server = Tls::new(ca.internal(Mode::Require));
    let neighbor = "other.test.ringkv.internal";
    for (identity, cause) in [
        (None, "requires a client certificate"),
        (Some(other.files(Mode::Use, CLUSTER, days(-1, 1))), "does not trust"),
        (Some(ca.files(Mode::Use, CLUSTER, days(-2, -1))), "has expired"),
        (Some(ca.files(Mode::Use, neighbor, days(-1, 1))), "check its names"),
    ] {
        let message = failure(&ca.client(Some(CLUSTER), identity.as_ref()), &server).await;
        assert!(message.contains(cause), "{message}");
    }
}

#[tokio::test]
async fn a_link_without_tls_fails_a_handshake_at_once() {
    let (tls, (client, server)) = (Tls::new(Ca::new().internal(Mode::Use)), sockets().await);
    let serve = async { Link::from_stream(server).next().await.unwrap_err() };
    let error = tokio::join!(tls.handshake(client), serve).0.unwrap_err();
    assert!(error.to_string().contains("closed the connection during the TLS"), "{error}");
}

#[tokio::test]
async fn an_ipv6_host_is_verified_without_its_brackets() {
    let (ca, (client, server)) = (Ca::new(), sockets().await);
    let files = ca.files(Mode::Require, "::1", days(-1, 1));
    let (tls, dialer) =
        (Tls::new(Settings::new(&files, Scope::Clients).unwrap()), ca.client(None, None));
    let (client, server) = tokio::join!(dialer.handshake(client, "[::1]:1"), tls.accept(server));
    assert!(client.unwrap().is_tls() && server.unwrap().is_tls());
}

#[tokio::test]
async fn the_mode_decides_how_to_dial() {
    let (ca, (listener, address)) = (Ca::new(), listener().await);
    let server = Tls::new(ca.internal(Mode::Accept));
    for mode in [Mode::Off, Mode::Accept, Mode::Use, Mode::Require] {
        let dial = async {
            let mut stream = Tls::new(ca.internal(mode)).connect_stream(&address).await.unwrap();
            stream.write_all(b"*").await.unwrap();
            stream
        };
        let accept = async { server.accept(listener.accept().await.unwrap().0.into()).await };
        let (dialed, Ok(mut accepted)) = tokio::join!(dial, accept) else { panic!("{mode}") };
        assert_eq!([dialed.is_tls(), accepted.is_tls()], [mode >= Mode::Use; 2]);
        assert_eq!(accepted.peer_addr().unwrap(), dialed.local_addr().unwrap());
        assert_eq!(accepted.read_u8().await.unwrap(), b'*');
    }
}

#[tokio::test]
async fn only_in_memory_pipes_are_exempt_from_tls() {
    let tls = Tls::new(Ca::new().internal(Mode::Require));
    let listening = crate::listen(([127, 0, 0, 1], 0).into(), crate::Sharing::Exclusive).unwrap();
    let address = listening.local_addr().unwrap().to_string();
    let listener = crate::StreamListener::from_std(listening).unwrap();
    let client = tls.connect_stream(&address).await.unwrap();
    let server = tls.accept(listener.accept().await.unwrap().0).await.unwrap();
    assert!(matches!((client, server), (Stream::Memory(..), Stream::Memory(..))));

    if let Some(_socket) = crate::unix::connect(address.parse().unwrap()).await {
        let refused = tls.accept(listener.accept().await.unwrap().0).await;
        assert!(matches!(refused, Err(Refused::Plaintext(Stream::Unix(..)))), "{refused:?}");
    }
}
