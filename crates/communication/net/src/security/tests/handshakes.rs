use std::pin::{Pin, pin};
use std::task::{Context, Waker};

use bytes::Bytes;
use hyper::Method;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet, LocalSet};

use super::*;
use crate::http::{HttpClient, HttpError, url_of};
use crate::{ClientRejector, HANDSHAKE_TIMEOUT};

type Accepting = JoinHandle<Result<Stream, Refused>>;

fn is_pending(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

fn with_slots(mode: Mode, limit: usize, stall_time: Duration) -> Tls {
    let tls = Tls::new(Ca::new().internal(mode));
    tls.0.slots.get_or_init(|| Slots::new(limit, stall_time));
    tls
}

fn n_free(tls: &Tls) -> usize {
    tls.slots().n_free()
}

/// Opens a connection that sends these bytes and then nothing more.
async fn send(tls: &Tls, bytes: &[u8]) -> (TcpStream, Accepting) {
    let (tls, (mut client, server)) = (tls.clone(), sockets().await);
    client.write_all(bytes).await.unwrap();
    (client, tokio::spawn(async move { tls.accept(server).await }))
}

/// Opens a connection whose handshake takes a slot and stalls.
async fn stall(tls: &Tls) -> (TcpStream, Accepting) {
    let n_before = n_free(tls);
    let stalled = send(tls, b"\x16\x03").await;
    until(|| n_free(tls) < n_before).await;
    stalled
}

#[tokio::test]
async fn with_tls_off_nothing_is_awaited() {
    let (_client, server) = sockets().await;
    assert!(!is_pending(pin!(Tls::default().accept(server))));
}

#[tokio::test]
async fn plaintext_is_judged_by_the_mode_when_it_arrives() {
    let (ca, tls) = (Ca::new(), with_slots(Mode::Use, 1, NEVER));
    let (mut client, accepting) = send(&tls, b"").await;
    let mut ends = pin!(tls.plaintext_ends());
    tls.replace(ca.internal(Mode::Accept));
    assert!(is_pending(ends.as_mut()));
    tls.replace(ca.internal(Mode::Require));
    ends.await;
    until(|| n_free(&tls) == 0).await;
    client.write_all(b"*").await.unwrap();
    let Err(Refused::Plaintext(mut stream)) = accepting.await.unwrap() else { panic!("accepted") };
    assert_eq!(stream.read_u8().await.unwrap(), b'*');
}

#[tokio::test]
async fn a_tcp_probe_is_no_failure() {
    let tls = with_slots(Mode::Require, 1, NEVER);
    let (client, accepting) = send(&tls, b"").await;
    drop(client);
    assert!(matches!(accepting.await.unwrap(), Err(Refused::Failed)));
    assert_eq!((n_failures(&tls), n_free(&tls)), (0, 1));
}

/// One test for all timeouts, because it has to wait for them.
#[tokio::test]
async fn handshakes_time_out_but_idle_plaintext_clients_do_not() {
    let [lenient, strict] = [Mode::Use, Mode::Require].map(|mode| with_slots(mode, 1, NEVER));
    let (mut idle, accepting_idle) = send(&lenient, b"").await;
    let (_stalled, accepting_stalled) = stall(&lenient).await;
    let (_silent, accepting_silent) = send(&strict, b"").await;

    let (_hung, address) = listener().await;
    let client = HttpClient::new(NEVER).with_internal_tls(strict.clone());
    let response = client.send(Method::GET, &url_of(address), Bytes::new(), NEVER).await;
    assert_eq!(response.unwrap_err(), HttpError::Timeout(HANDSHAKE_TIMEOUT));

    for (accepting, tls) in [(accepting_stalled, &lenient), (accepting_silent, &strict)] {
        assert!(matches!(accepting.await.unwrap(), Err(Refused::Failed)));
        assert_eq!((n_failures(tls), n_free(tls)), (1, 1));
    }
    idle.write_all(b"*").await.unwrap();
    assert!(accepting_idle.await.unwrap().unwrap().is_plaintext_tcp());
}

#[tokio::test]
async fn the_oldest_stalled_handshake_gives_way() {
    let tls = with_slots(Mode::Require, 2, Duration::ZERO);
    let (_oldest, accepting_oldest) = stall(&tls).await;
    let (_younger, accepting_younger) = stall(&tls).await;
    assert!(secured(&tls).await.1.is_tls());
    assert!(matches!(accepting_oldest.await.unwrap(), Err(Refused::Failed)));
    assert!(!accepting_younger.is_finished());
    assert_eq!(n_failures(&tls), 1);
}

#[tokio::test]
async fn a_burst_beyond_the_limit_waits_its_turn() {
    let (tls, mut clients) = (with_slots(Mode::Require, 2, NEVER), JoinSet::new());
    for _ in 0..20 {
        let tls = tls.clone();
        clients.spawn(async move { secured(&tls).await });
    }
    assert!(clients.join_all().await.iter().all(|(_, server)| server.is_tls()));
    assert_eq!((n_failures(&tls), n_free(&tls)), (0, 2));
}

#[tokio::test]
async fn plaintext_does_not_wait_for_a_slot() {
    let tls = with_slots(Mode::Require, 1, NEVER);
    let (_stalled, accepting_stalled) = stall(&tls).await;
    let (_probe, accepting) = send(&tls, b"GET /healthz").await;
    assert!(matches!(accepting.await.unwrap(), Err(Refused::Plaintext(_))));
    assert!(!accepting_stalled.is_finished());
}

#[tokio::test]
async fn a_handshake_does_not_count_against_its_listener() {
    let (tls, permits) = (with_slots(Mode::Require, 1, NEVER), Arc::new(Semaphore::new(1)));
    let mut permit = Arc::clone(&permits).try_acquire_owned().unwrap();
    let (client, server) = sockets().await;
    let dial = async {
        until(|| permits.available_permits() == 1).await;
        tls.handshake(client).await
    };
    let (client, server) = tokio::join!(dial, tls.accept_bounded(server, &mut permit));
    assert!(client.is_ok() && server.is_ok());
    assert_eq!((permit.num_permits(), permits.available_permits()), (1, 0));
}

#[tokio::test]
async fn a_rejected_client_can_read_the_reason() {
    let tls = Tls::new(Ca::new().internal(Mode::Require));
    let mut rejector = ClientRejector::new(tls.clone());
    let clients = async {
        for uses_tls in [true, false] {
            let (client, server) = sockets().await;
            rejector.reject(server, 1, b"-ERR full\r\n");
            let mut client =
                if uses_tls { tls.handshake(client).await.unwrap() } else { client.into() };
            let mut reply = String::new();
            client.read_to_string(&mut reply).await.unwrap();
            assert_eq!(reply, "-ERR full\r\n");
        }
    };
    LocalSet::new().run_until(clients).await;
}
