use std::future::poll_fn;
use std::task::Poll;

use net::{TcpListener, Tls};
use tls::Mode;
use tokio::io::AsyncReadExt as _;

use super::super::output::Output;
use super::super::socket::write;
use super::shutdown::{BYE, LEAVING};
use super::{config, with_server};
use crate::config::Config;
use crate::tests::certificates::Certificates;

const REFUSAL: &str = "-requires TLS";

fn config_with(tls: &Tls) -> Config {
    let mut config = config();
    config.access.tls = tls.clone();
    config
}

#[test]
fn plaintext_and_another_clusters_certificate_are_refused() {
    let tls = Certificates::new().tls(Mode::Require);
    with_server(config_with(&tls), async |server| {
        let mut plain = server.connect().await;
        plain.check(&[("SET k v", REFUSAL)]).await;
        plain.expect_replies(&["closed"]).await;
        let foreign = Certificates::new().tls(Mode::Require);
        foreign.connect(&server.address).await.expect_err("an unknown CA");
        server.connect_with(&tls).await.check(&[("GET k", "$nil")]).await;
    });
}

#[test]
fn a_slow_reader_gets_large_replies_whole() {
    const N_REPLIES: usize = 8;
    let tls = Certificates::new().tls(Mode::Require);
    with_server(config_with(&tls), async |server| {
        let mut client = server.connect_with(&tls).await;
        client.read_bytes = 1 << 10;
        let value = "x".repeat(1 << 20);
        client.check(&[(&format!("SET k {value}"), "+OK")]).await;
        for last in [&[][..], &["QUIT"]] {
            client.send(&[&["GET k"; N_REPLIES], last].concat()).await;
            client.expect_replies(&vec![format!("${value}"); N_REPLIES]).await;
        }
        client.expect_replies(&["+OK", "closed"]).await;
    });
}

#[tokio::test]
async fn the_reply_that_fills_the_socket_counts_as_unsent_until_it_is_flushed() {
    let tls = Certificates::new().tls(Mode::Require);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let accept = async { tls.accept(listener.accept().await.unwrap().0.into()).await.unwrap() };
    let (client, mut server) = tokio::join!(tls.connect(&address), accept);
    let (mut output, mut sent) = (Output::default(), Vec::new());
    while !server.needs_flush() {
        let reply = [sent.len().to_le_bytes(); 1 << 10].concat();
        output.push(0, 0, |out| out.extend_from_slice(&reply));
        sent.extend(reply);
        let _ = poll_fn(|cx| Poll::Ready(write(&mut server, &mut output, 0, cx))).await;
    }
    assert!(!output.is_empty());
    let finish = async move {
        while !output.is_empty() {
            poll_fn(|cx| write(&mut server, &mut output, 0, cx)).await.unwrap();
        }
    };
    let (mut client, mut received) = (client.unwrap(), Vec::new());
    tokio::join!(finish, client.read_to_end(&mut received)).1.unwrap();
    assert!(received == sent, "{} of {} bytes", received.len(), sent.len());
}

#[test]
fn requiring_tls_drains_only_the_plaintext_connections() {
    let certificates = Certificates::new();
    let (tls, dialer) = (certificates.tls(Mode::Off), certificates.tls(Mode::Use));
    with_server(config_with(&tls), async |server| {
        // The second round shows that TLS can be switched off and on again.
        for _ in 0..2 {
            tls.replace(certificates.settings(Mode::Off));
            let (mut router, mut client) = (server.connect().await, server.connect().await);
            router.check(&[(&server.hello, super::WELCOME)]).await;
            client.check(&[("SET k u", "+OK")]).await;
            tls.replace(certificates.settings(Mode::Accept));
            let mut secure = server.connect_with(&dialer).await;
            secure.check(&[(&server.hello, super::WELCOME)]).await;
            tls.replace(certificates.settings(Mode::Use));
            server.engine.hold();
            let n_commands = server.metrics.total_commands();
            router.send(&["SET k v"]).await;
            server.wait_for_commands(n_commands + 1).await;

            tls.replace(certificates.settings(Mode::Require));
            client.expect_replies(&["closed"]).await;
            server.engine.resume();
            router.expect_replies(&["+OK", LEAVING]).await;
            router.check(&[("APPEND k w", ":2")]).await;
            secure.check(&[("GET k", "$vw")]).await;
        }
    });
}

#[test]
fn held_plaintext_commands_are_not_executed_once_tls_is_required() {
    let certificates = Certificates::new();
    let tls = certificates.tls(Mode::Use);
    with_server(Config { pending_bytes_max: 1, ..config_with(&tls) }, async |server| {
        let (mut router, mut client) = (server.connect().await, server.connect().await);
        router.check(&[(&server.hello, super::WELCOME), ("SET k u", "+OK")]).await;
        server.engine.hold();
        router.send(&["SET k v", "SET k w"]).await;
        server.wait_for_held(1).await;
        client.send(&["SET k x"]).await;
        server.wait_for_held(2).await;
        tls.replace(certificates.settings(Mode::Require));
        client.expect_replies(&[REFUSAL, "closed"]).await;
        server.engine.resume();
        router.expect_replies(&["+OK", LEAVING, BYE, "closed"]).await;
        server.connect_with(&tls).await.check(&[("GET k", "$v")]).await;
    });
}
