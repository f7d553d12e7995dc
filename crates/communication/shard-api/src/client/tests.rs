use std::future::{pending, ready};

use axum::Router;
use axum::body::HttpBody as _;
use axum::extract::Query;
use handoff::{ClusterId, Incarnation};
use net::http::Security;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::*;
use crate::DeltaQuery;
use crate::types::Change;

/// Only a test that has failed waits this long.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The last bytes of the request that [`exchange`] sends. Its server reads up to them.
const BODY_END: &[u8] = br#"9","change":"term"}"#;

/// Sends `POST /change` to a server that returns the given response. Returns the result, with the
/// address in any error replaced by `ADDRESS`, and the request that was sent.
async fn exchange(client: ShardClient, response: &str) -> (Result<(), String>, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let request = Request { term: 7, incarnation: Incarnation(9), change: Change::Term };
    let server = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut sent = Vec::new();
        while !sent.ends_with(BODY_END) {
            assert!(connection.read_buf(&mut sent).await.unwrap() > 0);
        }
        connection.write_all(response.as_bytes()).await.unwrap();
        (String::from_utf8(sent).unwrap(), connection)
    };
    let (result, (sent, _connection)) = tokio::join!(client.change(&address, &request), server);
    (result.map_err(|error| error.to_string().replace(&address, "ADDRESS")), sent)
}

#[tokio::test]
async fn the_token_is_sent_with_every_request() {
    let token = Token::from(crate::Secret::new(b"t0ken").unwrap());
    let client = ShardClient::new(TIMEOUT).with_token(None).with_token(Some(&token));
    assert!(!format!("{client:?}").contains("t0ken"));
    let (result, sent) = exchange(client, "HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await;
    result.unwrap();
    assert!(sent.starts_with("POST /admin/v1/change HTTP/1.1\r\n"), "{sent}");
    assert!(sent.contains("host: 127.0.0.1:"), "{sent}");
    assert!(sent.contains("authorization: Bearer t0ken\r\n"), "{sent}");
}

#[tokio::test]
async fn errors_name_the_address_and_the_cause() {
    let problem = r#"{"status":409,"title":"old term","detail":"a higher one has been seen"}"#;
    let invalid_response = "ADDRESS sent an invalid response: ";
    for (status, body, expected) in [
        ("409 Conflict", problem, "old term: a higher one has been seen"),
        ("200 OK", "hello", invalid_response),
        ("503 Service Unavailable", "", "ADDRESS is not serving"),
        ("404 Not Found", "hello", invalid_response),
    ] {
        let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let (result, _) = exchange(ShardClient::new(TIMEOUT), &response).await;
        let error = result.unwrap_err();
        assert!(error.starts_with(expected), "{error}");
    }
    let (result, _) = exchange(ShardClient::new(TIMEOUT), "+PONG\r\n").await;
    let expected = "ADDRESS is not reachable: the server does not speak HTTP";
    assert!(result.as_ref().is_err_and(|error| error.starts_with(expected)), "{result:?}");

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let impatient = ShardClient { timeout: Duration::from_millis(10), ..ShardClient::new(TIMEOUT) };
    let error = impatient.state(&address).await.unwrap_err();
    assert_eq!(error.to_string(), format!("{address} is not reachable: no response within 10 ms"));
    drop(listener);
    let error = ShardClient::new(TIMEOUT).state(&address).await.unwrap_err();
    assert!(error.to_string().contains("refused"), "{error}");
}

#[tokio::test]
async fn a_count_that_makes_no_progress_fails() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let counted = CountResponse { rest: RangeSet::full(), ..CountResponse::default() };
    let body = serde_json::to_string(&counted).unwrap();
    let server = async {
        let (mut connection, _) = listener.accept().await.unwrap();
        let mut sent = Vec::new();
        while !sent.ends_with(br#""records_max":50000}"#) {
            assert!(connection.read_buf(&mut sent).await.unwrap() > 0);
        }
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", body.len());
        connection.write_all((head + &body).as_bytes()).await.unwrap();
        connection
    };
    let client = ShardClient::new(TIMEOUT);
    let (result, _connection) = tokio::join!(client.count(&address, RangeSet::full()), server);
    let error = result.unwrap_err().to_string();
    assert!(error.ends_with("is not making progress"), "{error}");
}

#[tokio::test]
async fn only_the_tls_reports_are_open_to_a_plaintext_client() {
    let validity = tls::Validity { not_before: 0, not_after: u32::MAX.into() };
    let ca = tls::Authority::generate("test", validity).unwrap();
    let own = ca.issue(&[tls::internal_name("kv", "test")], validity).unwrap();
    let (certificate, key, ca) =
        (own.certificate.into(), own.key.into(), ca.certificate_pem().into());
    let files =
        tls::Files { mode: tls::Mode::Require, certificate, key, ca, client_ca: Vec::new() };
    let tls = Tls::new(tls::Settings::new(&files, tls::Scope::Internal).unwrap());
    let listener = net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let routes = axum::Router::new().fallback(async || Problem::new(404, "reached", ""));
    let (_drain, token) = shell::drain::channel();
    tokio::spawn(crate::serve(listener, routes, tls.clone().into(), token));

    let plaintext = ShardClient::new(TIMEOUT);
    assert_eq!(plaintext.tls_reports(&address).await.unwrap().internal, tls.report());
    for (client, title) in
        [(plaintext.clone(), "TLS required"), (plaintext.with_tls(tls), "reached")]
    {
        let error = client.state(&address).await.unwrap_err();
        assert!(matches!(&error, ClientError::Refused(it) if it.title == title), "{error}");
    }
}

#[tokio::test]
async fn a_repeated_poll_transfers_nothing_but_returns_everything() {
    let state = HostState {
        generation: 1,
        cluster: ClusterId(1),
        name: "kv-0".into(),
        replicas: BTreeMap::new(),
        volume: None,
    };
    let (sizes, last_size) = watch::channel(0);
    let served = state.clone();
    let routes = Router::new().fallback(move |Query(query): Query<DeltaQuery>| {
        let response = query.respond(&served);
        sizes.send_replace(response.body().size_hint().lower());
        ready(response)
    });
    let listener = net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(net::http::serve(listener, routes, Security::default(), pending()));
    let client = ShardClient::new(TIMEOUT);
    let is_sent = async |generation| {
        assert_eq!(client.host(&address, generation, true).await.unwrap(), state);
        *last_size.borrow() > 2
    };
    assert!(is_sent(None).await);
    assert!(!is_sent(None).await);
    assert!(!is_sent(Some(1)).await);
    for other in 0..MAX_POLLED_ADDRESSES {
        client.remember(&other.to_string(), Revision::default()).await;
    }
    assert!(is_sent(Some(1)).await);
}
