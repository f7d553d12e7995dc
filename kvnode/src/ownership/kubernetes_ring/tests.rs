use std::net::{Ipv4Addr, SocketAddr};

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::*;

const PATH: &str = "/apis/ringkv.dev/v1alpha1/namespaces/apps/kvclusters/demo";

/// Reads the ring from a fake API server that sends this response.
async fn read(status: u16, body: Value) -> Result<RingDocument, String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = listener.local_addr().unwrap();
    let status = StatusCode::from_u16(status).unwrap();
    let routes = Router::new().route(PATH, get(async move || (status, axum::Json(body))));
    let serving = tokio::spawn(async { axum::serve(listener, routes).await });
    let result = super::read(&cluster(), &client(address)).await;
    serving.abort();
    result
}

fn cluster() -> ClusterName {
    "apps/demo".parse().unwrap()
}

fn client(address: SocketAddr) -> LazyClient {
    LazyClient::at(format!("http://{address}").parse().unwrap())
}

fn object(status: &Value) -> Value {
    json!({
        "apiVersion": "ringkv.dev/v1alpha1",
        "kind": "KvCluster",
        "metadata": { "name": "demo", "namespace": "apps" },
        "status": status,
    })
}

fn refusal(code: u16, message: &str) -> Value {
    let kind = json!({ "apiVersion": "v1", "kind": "Status", "status": "Failure" });
    let Value::Object(mut fields) = kind else { unreachable!() };
    fields.extend([("code".to_owned(), code.into()), ("message".to_owned(), message.into())]);
    fields.into()
}

#[tokio::test]
async fn reads_the_ring_from_the_status() {
    let members = [("demo-0", "0123456789abcdef0123456789abcdef")];
    let cluster = "f".repeat(32);
    let document = RingDocument::bootstrap(&cluster, ring::Placement::Classic, 4, members).unwrap();
    let ring: Value = serde_json::from_str(&document.to_json()).unwrap();
    assert_eq!(read(200, object(&json!({ "ring": ring }))).await, Ok(document));
    let error = read(200, object(&json!({}))).await.unwrap_err();
    assert!(error.contains("no ring document yet; the operator writes it"), "{error}");
}

#[tokio::test]
async fn api_errors_name_what_is_missing() {
    let error = read(403, refusal(403, "forbidden")).await.unwrap_err();
    assert!(error.contains("Role demo-nodes in namespace apps"), "{error}");
    let mut missing = refusal(404, "kvclusters.ringkv.dev \"demo\" not found");
    missing["reason"] = "NotFound".into();
    let error = read(404, missing).await.unwrap_err();
    assert!(error.contains("there is no KvCluster apps/demo"), "{error}");
}

#[tokio::test]
async fn unreachable_api_server_is_reported() {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let client = client(listener.local_addr().unwrap());
    drop(listener);
    let error = super::read(&cluster(), &client).await.unwrap_err();
    assert!(error.contains("the API server is unreachable: "), "{error}");
}
