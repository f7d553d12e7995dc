use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::Method;
use handoff::ClusterId;
use net::{TcpListener, TcpStream};
use rebalance::{Coordinator, CoordinatorConfig, FileRingStore};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::routes;
use crate::cluster_client::{ClusterClient, block_on};
use crate::commands::local::certificates::Certificates;
use crate::commands::local::cluster_file::ClusterFile;
use crate::commands::local::controller::Controller;
use crate::commands::local::data_dir::DataDir;
use crate::commands::local::fleet::{Connectivity, Fleet};
use crate::commands::local::secrets::Secrets;
use crate::commands::local::supervised::ProcessMode;
use crate::output::terminal::Terminal;

const TIMEOUT: Duration = Duration::from_secs(30);

const CROSS_ORIGIN_REQUEST: &[u8] =
    b"POST /add-shard HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
    origin: http://example.org\r\ncontent-length: 0\r\n\r\n";

/// Sends the requests in order to a coordinator whose two shards are not running, and checks the
/// status and a fragment of each response. Returns the desired shards afterwards.
fn check(requests: &[(&str, &str, &str, u16, &str)]) -> Vec<String> {
    let directory = tempfile::tempdir().expect("a directory");
    let data = DataDir::open(directory.path()).expect("free");
    let cluster = ClusterFile { hosts: Vec::new(), ..ClusterFile::example() };
    block_on(async {
        let store = FileRingStore::new(data.ring_document());
        let config = CoordinatorConfig::new(ClusterId(7), cluster.desired.clone());
        let advertised_ip = Ipv4Addr::LOCALHOST.into();
        let connectivity = Connectivity {
            advertised_ip,
            coordinator_url: String::new(),
            secrets: Secrets::default(),
            certificates: Certificates::default(),
        };
        let fleet = Arc::new(Fleet::new(
            data,
            cluster,
            Terminal::new(),
            connectivity,
            ProcessMode::ChildProcesses { program: None },
        ));
        let (addresses, directory) = tokio::sync::watch::channel([].into());
        let coordinator =
            Coordinator::start(config, store, directory).await.expect("a coordinator");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let api = Arc::new(Controller::new(Arc::clone(&fleet), coordinator, addresses, TIMEOUT));
        tokio::spawn(async move { axum::serve(listener, routes(api, None)).await });
        let client = ClusterClient::new(&format!("http://{address}"))?;
        for (method, path, body, status, expected) in requests {
            let method: Method = method.parse().expect("a method");
            let body = Bytes::copy_from_slice(body.as_bytes());
            let response = client.send(method.clone(), path, body, TIMEOUT).await?;
            let text = String::from_utf8_lossy(response.body());
            assert_eq!(response.status().as_u16(), *status, "{method} {path}: {text}");
            assert!(
                text.contains(expected),
                "{method} {path} does not contain {expected:?}: {text}"
            );
        }
        // Cross-origin requests from a browser are always rejected.
        let mut browser = TcpStream::connect(address).await.expect("a connection");
        browser.write_all(CROSS_ORIGIN_REQUEST).await.expect("sent");
        let mut response = Vec::new();
        browser.read_to_end(&mut response).await.expect("a response");
        assert!(response.starts_with(b"HTTP/1.1 403 "), "{}", response.escape_ascii());
        Ok(fleet.cluster().desired)
    })
    .expect("responses")
}

#[test]
fn rejected_requests_explain_why_and_change_nothing() {
    let desired = check(&[
        ("POST", "/remove-shard", r#"{"name": "kv-77"}"#, 404, "kv-0, kv-1"),
        ("POST", "/remove-shard", r#"{"count": 2}"#, 409, "last shard"),
        // Clients may match the titles, so these keep the wording that was released.
        ("POST", "/remove-shard", r#"{"name": "kv-77"}"#, 404, "unknown server"),
        ("POST", "/remove-shard", r#"{"count": 2}"#, 409, "the last server stays"),
        ("POST", "/add-shard", r#"{"name": "no good"}"#, 400, "impossible ring"),
        ("POST", "/add-shard", r#"{"name": "ring.json"}"#, 400, "impossible name"),
        ("POST", "/scale", r#"{"shards": 0}"#, 400, "impossible number of servers"),
        ("POST", "/scale", r#"{"shards": 65}"#, 400, "too many servers for one machine"),
        ("POST", "/remove-shard", "{", 400, "not a JSON object"),
        ("POST", "/remove-shard", "[1, 2]", 400, "not a JSON object"),
        ("POST", "/remove-shard", r#"{"name": 5}"#, 400, r#"expected a \"name\" (string)"#),
        ("POST", "/remove-shard", r#"{"nmae": "kv-1"}"#, 400, "unknown field `nmae`"),
        ("POST", "/remove-shard", r#"{"count": -1}"#, 400, "expected u16"),
        ("POST", "/remove-shard", r#"{"name": "kv-1", "count": 1}"#, 400, "not both"),
        ("POST", "/add-shard", r#"{"name": "kv-1"}"#, 409, "already"),
        ("POST", "/add-shard", r#"{"name": "no good"}"#, 400, "no good"),
        ("POST", "/add-shard", r#"{"name": "ring.json"}"#, 400, "a file of the cluster"),
        ("POST", "/add-shard", r#"{"count": 5000}"#, 400, "at most 64"),
        ("POST", "/scale", r#"{"shards": 65}"#, 400, "at most 64"),
        ("GET", "/plan?shards=65", "", 400, "at most 64"),
        ("GET", "/plan?replicas=3", "", 400, "/plan?shards=5"),
        ("POST", "/scale", "{}", 400, "shards"),
        ("POST", "/scale", r#"{"shards": 0}"#, 400, "1 to"),
        ("GET", "/plan?shards=many", "", 400, "shards"),
        ("GET", "/plan?shards=3&estimate=1", "", 400, "estimate=true"),
        ("GET", "/plan?shards=0", "", 400, "1 to"),
        ("POST", "/accept-data-loss", "{}", 400, "incarnation"),
        ("POST", "/hosts", r#"{"kv-0": "nowhere"}"#, 400, "address"),
        ("POST", "/replica-ports", r#"{"host": "kv-7", "shard": "kv-0"}"#, 409, "no such host"),
        ("GET", "/membership", "", 503, "starting"),
        ("GET", "/no/such/path", "", 404, "/status"),
        ("DELETE", "/status", "", 405, "GET"),
    ]);
    assert_eq!(desired, ["kv-0", "kv-1"]);
}

#[test]
fn each_accepted_change_builds_on_the_previous_one() {
    let desired = check(&[
        ("POST", "/add-shard", " \n", 202, r#""joining":["kv-2"]"#),
        ("POST", "/add-shard", r#"{"count": 2}"#, 202, r#""joining":["kv-3","kv-4"]"#),
        ("POST", "/remove-shard", r#"{"name": "kv-1"}"#, 202, r#""leaving":["kv-1"]"#),
        ("POST", "/remove-shard", "\u{feff}{}\r\n", 202, r#""leaving":["kv-4"]"#),
        ("POST", "/scale", r#"{"shards": 2}"#, 202, r#""leaving":["kv-3"]"#),
        ("POST", "/scale", r#"{"shards": 2}"#, 202, r#""leaving":[]"#),
    ]);
    assert_eq!(desired, ["kv-0", "kv-2"]);
}

#[test]
fn replication_needs_three_shards() {
    let desired = check(&[
        ("POST", "/replication-factor", r#"{"replication_factor": 2}"#, 400, "must be 1 or 3"),
        ("POST", "/replication-factor", r#"{"replication_factor": 3}"#, 409, "`ringkv scale 3`"),
        ("POST", "/add-shard", "", 202, "kv-2"),
        ("POST", "/replication-factor", r#"{"replication_factor": 3}"#, 202, "{}"),
        ("POST", "/remove-shard", "", 409, "at least 3 shards, not 2"),
        ("POST", "/remove-shard", r#"{"name": "kv-0"}"#, 409, "`ringkv replication-factor 1`"),
        ("POST", "/remove-shard", r#"{"count": 2}"#, 409, "not 1"),
        ("POST", "/scale", r#"{"shards": 2}"#, 409, "`ringkv replication-factor 1`"),
        (
            "POST",
            "/accept-lost-replicas",
            r#"{"name": "kv-0", "host": "kv-1"}"#,
            409,
            "no surviving",
        ),
    ]);
    assert_eq!(desired, ["kv-0", "kv-1", "kv-2"]);
}

#[test]
fn a_shard_may_be_called_a_server_only_in_the_routes_that_add_and_remove_one() {
    let desired = check(&[
        ("POST", "/add-server", "", 202, r#""joining":["kv-2"]"#),
        ("POST", "/add-server", "", 202, r#""joining":["kv-3"]"#),
        ("POST", "/remove-server", "", 202, r#""leaving":["kv-3"]"#),
        ("POST", "/scale", r#"{"servers": 4}"#, 400, "`shards`"),
    ]);
    assert_eq!(desired, ["kv-0", "kv-1", "kv-2"]);
}
