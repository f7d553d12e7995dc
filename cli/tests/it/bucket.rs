//! Backups in a bucket with Object Lock and an archive tier, which Garage does not have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::Mutex;

use crate::local::Cluster;

/// The contents of each object, or `None` once it has been archived.
type Objects = BTreeMap<String, Option<Bytes>>;

async fn serve(
    State(objects): State<Arc<Mutex<Objects>>>,
    Query(query): Query<BTreeMap<String, String>>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let mut objects = objects.lock().await;
    let name = uri.path().trim_start_matches("/bucket/");
    let refuse = |status: StatusCode, code, message| {
        (status, format!("<Code>{code}</Code><Message>{message}</Message>")).into_response()
    };
    if let Some(prefix) = query.get("prefix") {
        return listing(&objects, prefix).into_response();
    }
    if method == Method::PUT {
        if !headers.contains_key("x-amz-checksum-sha256") {
            return refuse(StatusCode::BAD_REQUEST, "InvalidRequest", "Content-MD5 is required");
        }
        objects.insert(name.to_owned(), Some(body));
    }
    match objects.get(name) {
        Some(Some(body)) => ([("etag", "1")], body.clone()).into_response(),
        Some(None) => refuse(StatusCode::FORBIDDEN, "InvalidObjectState", ""),
        None => refuse(StatusCode::NOT_FOUND, "NoSuchKey", ""),
    }
}

fn listing(objects: &Objects, prefix: &str) -> String {
    let rows = objects.iter().filter_map(|(name, body)| {
        Some(match name.strip_prefix(prefix)?.split_once('/') {
            Some((directory, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{name}</Key><Size>{}</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                body.as_ref().map_or(0, Bytes::len)
            ),
        })
    });
    let rows = String::from_iter(rows.collect::<BTreeSet<_>>());
    format!("<ListBucketResult>{rows}</ListBucketResult>")
}

#[tokio::test]
async fn neither_object_lock_nor_an_archived_backup_prevents_backups_and_restores() {
    let objects = Arc::new(Mutex::new(Objects::new()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let routes = axum::Router::new().fallback(serve).with_state(Arc::clone(&objects));
    let plaintext = net::Tls::default().into();
    tokio::spawn(net::http::serve(listener, routes, plaintext, std::future::pending()));
    let cluster = Cluster::start("--shards 1");
    let run = async |action: &str| {
        let mut command = cluster.command(&format!("{action} s3://bucket/demo --json"));
        command.env_clear().envs([
            ("AWS_ENDPOINT_URL", endpoint.as_str()),
            ("AWS_ALLOW_HTTP", "true"),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ]);
        let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };
    run("backup").await;
    objects.lock().await.values_mut().for_each(|body| *body = None);
    let created = run("backup --keep-last 1").await;
    assert_eq!(created["pruned"], serde_json::json!([]));
    assert_eq!(run("restore").await["id"], created["id"]);
    cluster.stop();
}
