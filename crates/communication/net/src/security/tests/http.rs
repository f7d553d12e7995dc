use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use axum::Router;
use axum::routing::get;
use bytes::Bytes;
use hyper::{Method, StatusCode};

use super::*;
use crate::http::{HttpClient, HttpError, serve};

async fn start(security: Security, routes: Router) -> String {
    let (listener, address) = listener().await;
    let routes = routes
        .route("/data", get(async || "data"))
        .route("/healthz", get(async || "ok"))
        .fallback(async || StatusCode::SERVICE_UNAVAILABLE);
    tokio::spawn(serve(listener, routes, security, std::future::pending()));
    address
}

/// The status and the body of the response, or the error.
async fn fetch(client: &HttpClient, url: &str) -> String {
    match client.send(Method::GET, url, Bytes::new(), NEVER).await {
        Ok(response) => {
            format!("{} {}", response.status().as_u16(), String::from_utf8_lossy(response.body()))
        }
        Err(error @ HttpError::Unreachable(_)) => error.to_string(),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn no_request_fails_while_tls_is_switched_on_and_off() {
    let (ca, server, dialer) = (Ca::new(), Tls::default(), Tls::default());
    let url = format!("http://{}/data", start(server.clone().into(), Router::new()).await);
    let (client, n_served) =
        (HttpClient::new(NEVER).with_internal_tls(dialer.clone()), AtomicUsize::new(0));
    let load = async || {
        loop {
            assert_eq!(fetch(&client, &url).await, "200 data");
            n_served.fetch_add(1, Relaxed);
        }
    };
    let switch = async {
        use Mode::{Accept, Off, Require, Use};
        for (step, mode) in
            [Off, Accept, Use, Require, Require, Use, Accept, Off].iter().enumerate()
        {
            let order = if step % 2 == 0 { [&server, &dialer] } else { [&dialer, &server] };
            for tls in order {
                tls.replace(ca.internal(*mode));
                let n_before = n_served.load(Relaxed);
                until(|| n_served.load(Relaxed) > n_before + 5).await;
            }
        }
    };
    tokio::select! {
        () = load() => {}
        () = switch => {}
    }
    assert_eq!(n_failures(&server), 0);
}

#[tokio::test]
async fn each_plaintext_request_is_checked() {
    let (ca, client) = (Ca::new(), HttpClient::new(NEVER));
    let server = Tls::new(ca.internal(Mode::Use));
    let address = start(server.clone().into(), Router::new()).await;
    let fetch = async |path| fetch(&client, &format!("http://{address}/{path}")).await;
    assert_eq!(fetch("data").await, "200 data");
    server.replace(ca.internal(Mode::Require));
    for path in ["data", "healthz/../data", "tls/"] {
        assert!(fetch(path).await.starts_with(r#"400 {"status":400,"title":"TLS required""#));
    }
    assert_eq!(fetch("healthz").await, "200 ok");
    let reports = fetch("tls").await;
    assert!(reports.starts_with("200 ") && reports.contains(&server.report().unwrap().digest));
}

#[tokio::test]
async fn the_routes_may_report_tls_themselves() {
    let address =
        start(Security::default(), Router::new().route("/tls", get(async || "own"))).await;
    assert_eq!(fetch(&HttpClient::new(NEVER), &format!("http://{address}/tls")).await, "200 own");
}

#[tokio::test]
async fn pooled_connections_outlive_new_settings() {
    let tls = Tls::new(Ca::new().internal(Mode::Require));
    let server = Tls::new(Settings::clone(&tls.settings().unwrap()));
    let url = format!("http://{}/data", start(server.into(), Router::new()).await);
    let client = HttpClient::new(NEVER).with_internal_tls(tls.clone());
    assert_eq!(fetch(&client, &url).await, "200 data");
    tls.replace(Ca::new().internal(Mode::Require));
    assert_eq!(fetch(&client, &url).await, "200 data");
    let refusal = fetch(&HttpClient::new(NEVER).with_internal_tls(tls), &url).await;
    assert!(refusal.contains("unknown CA"), "{refusal}");
}

#[tokio::test]
async fn a_router_serves_both_scopes_on_one_port() {
    let (cluster_ca, client_ca) = (Ca::new(), Ca::new());
    let (internal, clients) = (Tls::new(cluster_ca.internal(Mode::Require)), Tls::default());
    let security = Security { internal: internal.clone(), clients: Some(clients.clone()) };
    let address = start(security, Router::new()).await;
    let (http, https) = (format!("http://{address}/data"), format!("https://{address}/data"));
    let plain = HttpClient::new(NEVER);
    let job = || plain.clone().with_internal_tls(internal.clone());
    let user = plain.clone().with_tls(client_ca.client(None, None));

    assert_eq!(fetch(&plain, &http).await, "200 data");
    assert_eq!(fetch(&job(), &http).await, "200 data");
    assert!(fetch(&user, &https).await.contains("replied in plaintext"));

    clients.replace(client_ca.clients(Mode::Require));
    assert!(fetch(&plain, &http).await.contains("use an https:// URL"));
    assert!(fetch(&plain, &https).await.contains("use an http:// URL"));
    assert_eq!(fetch(&job(), &http).await, "200 data");
    assert_eq!(fetch(&user, &https).await, "200 data");

    let anonymous = plain.clone().with_tls(cluster_ca.client(Some(CLUSTER), None));
    let refusal = fetch(&anonymous, &https).await;
    assert!(refusal.contains("requires a client certificate"), "{refusal}");
    until(|| n_failures(&internal) == 1).await;
}

#[tokio::test]
async fn https_to_a_plaintext_server_is_explained() {
    let url = format!("https://{}/", start(Security::default(), Router::new()).await);
    let refusal = fetch(&HttpClient::new(NEVER).with_tls(Ca::new().client(None, None)), &url).await;
    assert!(refusal.contains("replied in plaintext"), "{refusal}");
}

#[tokio::test]
async fn a_silent_connection_does_not_delay_the_stop() {
    let (tls, (listener, address)) = (Tls::new(Ca::new().internal(Mode::Use)), listener().await);
    let mut silent = connect(&address).await.unwrap();
    let stop = async {
        fetch(&HttpClient::new(NEVER), &format!("http://{address}/")).await;
    };
    serve(listener, Router::new(), tls.into(), stop).await;
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
}
