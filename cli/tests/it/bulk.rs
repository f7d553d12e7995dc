//! The `bulk` client against a real cluster.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use axum::http::Method;
use bulk::{Digest, Error, Marker, MarkerState, Operation, Progress, Write, Written};
use net::http::HttpClient;
use rdb::{Entry, Value};
use shard_api::Secret;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::free_port;
use crate::local::Cluster;

const MAX_PAUSE: Duration = Duration::from_secs(2);

fn client_without_password(port: u16) -> bulk::Cluster {
    bulk::Cluster::new(format!("http://127.0.0.1:{port}"), HttpClient::new(testkit::TIMEOUT))
}

pub(crate) fn http_client(cluster: &Cluster) -> HttpClient {
    let password = Secret::read(&cluster.dir.path().join("password")).expect("a password");
    HttpClient::new(testkit::TIMEOUT).with_authorization(password.bearer())
}

pub(crate) fn client(cluster: &Cluster) -> bulk::Cluster {
    bulk::Cluster::new(format!("http://127.0.0.1:{}", cluster.local.http), http_client(cluster))
}

/// The digest of all keys of a snapshot.
pub(crate) async fn digest(
    snapshot: &bulk::Snapshot,
    start_ms: u64,
    progress: &Progress,
) -> Digest {
    let (all, mut sum) = (bulk::KeyPatterns::default(), Digest::new(start_ms));
    let digests = snapshot.digests(ring::DatabaseSet::ALL, &all, start_ms, progress).await;
    digests.expect("digests").values().for_each(|digest| sum.merge(digest));
    sum
}

pub(crate) fn string(database: u32, key: &str, value: &str, expiry_ms: Option<u64>) -> Entry {
    let value = Value::String(value.to_owned().into());
    Entry { database, key: key.to_owned().into(), expiry_ms, value }
}

fn counts(written: Written) -> [u64; 3] {
    [written.written, written.skipped_existing, written.expired]
}

#[tokio::test]
async fn writes_are_repeatable_and_match_a_snapshot() {
    let cluster = Cluster::start("--shards 2 --virtual-nodes 4");
    let client = client(&cluster);
    assert!(client.is_empty().await.unwrap());
    let now_ms = client.now_ms().await.unwrap();
    let later = Some(now_ms + 3_600_000);
    let hash = Value::Hash(vec![("b".into(), "1".into()), ("a".into(), "2".into())]);
    let mut entries: Vec<Entry> = (0..300)
        .map(|n| string(1 + n / 200, &format!("k{n}"), "v", later.filter(|_| n % 2 == 0)))
        .collect();
    entries.push(Entry { value: hash.clone(), ..string(15, "hash", "", later) });
    let mut writes: Vec<Write> = entries.iter().cloned().map(Write::Insert).collect();
    writes
        .extend([Write::Insert(string(0, "old", "v", Some(1))), Write::Script("return 7".into())]);
    assert_eq!(counts(client.write(&writes).await.unwrap()), [301, 0, 1]);
    assert_eq!(counts(client.write(&writes).await.unwrap()), [0, 301, 1]);
    assert!(!client.is_empty().await.unwrap());
    let sha = resp::redis::script_sha(b"return 7");
    assert_eq!(cluster.send_commands(&format!("EVALSHA {sha} 0")), ":7\r\n");

    entries[0] = Entry { value: hash, ..string(1, "k0", "", None) };
    entries[300] = string(15, "hash", "now a string", None);
    let changes = [
        Write::Replace(entries[0].clone()),
        Write::Replace(entries[300].clone()),
        Write::Replace(Entry { expiry_ms: Some(1), ..entries.remove(1) }),
        Write::Delete { database: 1, key: entries.remove(1).key },
    ];
    assert_eq!(counts(client.write(&changes).await.unwrap()), [3, 0, 1]);
    let mut expected = Digest::new(now_ms);
    entries.iter().for_each(|entry| expected.add(entry));
    let (snapshot, progress) = (client.snapshot(MAX_PAUSE).await.unwrap(), Progress::new());
    let found = digest(&snapshot, now_ms, &progress).await;
    assert_eq!(found.checksum(now_ms), expected.checksum(now_ms));
    let reading = progress.reading();
    assert_eq!((Some(reading.done), reading.keys), (reading.total, 299));
    snapshot.close().await;

    let too_long = [("short", "v"), ("lo\nng", &"v".repeat(101))];
    let too_long = too_long.map(|(key, value)| Write::Insert(string(3, key, value, None)));
    let error = client.write(&too_long).await.unwrap_err().to_string();
    assert!(error.starts_with("cannot write key \"lo\\nng\" in database 3: "), "{error}");
    assert!(error.contains("100 bytes"), "{error}");

    let error = client_without_password(cluster.local.http).write(&writes).await.unwrap_err();
    assert!(matches!(error, Error::Unauthorized { .. }), "{error}");
    cluster.stop();
}

#[tokio::test]
async fn the_marker_is_hidden_survives_a_rebalance_and_ends_with_flushall() {
    let cluster = Cluster::start("--shards 1 --virtual-nodes 4");
    let client = client(&cluster);
    let marker = |source: &str, state| Marker {
        operation: Operation::Restore,
        source: source.to_owned(),
        state,
    };
    let (running, finished) =
        (marker("a", MarkerState::Running), marker("a", MarkerState::Finished));
    assert!(!client.set_marker(Some(&running), &finished).await.unwrap());
    assert!(client.set_marker(None, &running).await.unwrap());
    assert!(client.set_marker(None, &running).await.unwrap(), "a repetition succeeds");
    assert!(!client.set_marker(None, &marker("b", MarkerState::Running)).await.unwrap());
    let error = client.snapshot(MAX_PAUSE).await.unwrap_err();
    assert!(matches!(error, Error::RestoreUnfinished { .. }), "{error}");

    assert!(client.is_empty().await.unwrap());
    assert_eq!(cluster.send_commands("DBSIZE\r\nKEYS *\r\nFLUSHDB"), ":0\r\n*0\r\n+OK\r\n");
    assert_eq!(cluster.converged()[0]["keys"], 0);
    let snapshot = client.snapshot_for_restore(MAX_PAUSE).await.unwrap();
    assert_eq!(digest(&snapshot, 0, &Progress::new()).await.checksum(0).keys, 0);
    drop(snapshot);
    bulk::wait_for_snapshots_to_end().await;

    // Every range moves to the new shard.
    cluster.run("scale 2 --no-wait");
    cluster.converged();
    let url = format!("{}/remove-server", client.url());
    let http = http_client(&cluster);
    let removal = http.send(Method::POST, &url, r#"{"name": "kv-0"}"#.into(), testkit::TIMEOUT);
    assert!(removal.await.unwrap().status().is_success());
    assert_eq!(cluster.converged().len(), 1);
    assert!(client.set_marker(Some(&running), &finished).await.unwrap());
    client.snapshot(MAX_PAUSE).await.unwrap().close().await;
    assert_eq!(cluster.send_commands("FLUSHALL"), "+OK\r\n");
    assert_eq!(client.marker().await.unwrap(), None);
    cluster.stop();
}

#[tokio::test]
async fn a_ring_that_waits_for_its_restore_can_be_restored_but_not_backed_up() {
    let mut cluster = Cluster::start("--shards 1 --virtual-nodes 4");
    cluster.run("backup saved");
    cluster.restart_with_ring(|document| document.restoring = true);
    assert!(cluster.send_commands("GET a").starts_with("-LOADING"));
    let client = client(&cluster);
    assert_eq!(client.marker().await.unwrap(), None);
    let error = client.snapshot(MAX_PAUSE).await.unwrap_err();
    assert!(matches!(error, Error::Restoring), "{error}");

    assert!(cluster.run("restore saved").starts_with("restored backup"));
    cluster.restart_with_ring(|document| document.restoring = false);
    client.snapshot(MAX_PAUSE).await.unwrap().close().await;
    cluster.stop();
}

/// Forwards a connection to a loopback port, and closes it in place of a response with this end.
async fn forward_until(mut client: TcpStream, port: u16, end: &[u8]) {
    let mut router = TcpStream::connect(("127.0.0.1", port)).await.expect("a connection");
    let (mut requests, mut to_client) = client.split();
    let (mut responses, mut to_router) = router.split();
    let respond = async {
        let mut buffer = [0; 1_024];
        while let Ok(n @ 1..) = responses.read(&mut buffer).await
            && !buffer[..n].ends_with(end)
            && to_client.write_all(&buffer[..n]).await.is_ok()
        {}
    };
    tokio::select! {
        _ = tokio::io::copy(&mut requests, &mut to_router) => {}
        () = respond => {}
    }
}

#[tokio::test]
async fn a_write_whose_response_is_lost_is_repeated() {
    let cluster = Cluster::start("--shards 1");
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let client = bulk::Cluster::new(url, http_client(&cluster));
    let router_port = cluster.local.http;
    tokio::spawn(async move {
        while let Ok((connection, _)) = proxy.accept().await {
            tokio::spawn(forward_until(connection, router_port, b":2\r\n"));
        }
    });
    let writes = ["a", "b"].map(|key| Write::Insert(string(0, key, "v", None)));
    let written = client.write(&writes).await.unwrap();
    assert_eq!(counts(written), [0, 2, 0]);
    assert_eq!(cluster.send_commands("EXISTS a b"), ":2\r\n");
    cluster.stop();
}

#[tokio::test]
async fn a_wrong_url_is_not_retried() {
    let error = client_without_password(free_port()).is_empty().await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
}

#[tokio::test]
async fn a_command_that_keeps_retrying_says_why() {
    let cluster = Cluster::start("--shards 1");
    let client = client(&cluster);
    let others = [client.snapshot(MAX_PAUSE).await, client.snapshot(MAX_PAUSE).await];
    let [first, second] = others.map(|snapshot| snapshot.expect("a snapshot"));
    let mut backup = cluster.command("backup backups --max-pause-ms 2000");
    let mut backup = backup.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("starts");
    let mut lines = BufReader::new(backup.stderr.take().expect("a pipe")).lines();
    // This thread must keep the snapshots alive meanwhile.
    let reading = tokio::task::spawn_blocking(move || {
        lines.find_map(|line| line.ok().filter(|it| it.starts_with("warning: ")))
    });
    let warning = reading.await.expect("no panic");
    first.close().await;
    let status = backup.wait().expect("exits");
    let warning = warning.expect("a warning");
    assert!(warning.contains("still retrying after") && warning.contains("2 other backups"));
    assert!(status.success());
    second.close().await;
    cluster.stop();
}
