//! `ringkv health`, and the problems and figures that reach `ringkv status` and the metrics.

use bulk::{Marker, MarkerState, Operation};
use testkit::until;

use crate::bulk::client;
use crate::local::Cluster;
use crate::{command, exchange, free_port, http};

/// Runs `ringkv health` without a password, and returns its exit code and what it prints.
fn health(port: u16, options: &str) -> (Option<i32>, String) {
    let mut command = command(&format!("health --url http://127.0.0.1:{port} {options}"));
    let output = command.output().expect("runs");
    (output.status.code(), String::from_utf8(output.stdout).expect("UTF-8"))
}

fn metrics(port: u16) -> String {
    http(port, "GET", "/metrics").unwrap_or_default()
}

#[test]
fn the_check_fails_without_a_cluster() {
    assert_eq!(health(free_port(), ""), (Some(1), String::new()));
}

#[tokio::test]
async fn an_unfinished_import_is_a_warning_everywhere() {
    let cluster = Cluster::start("--shards 1");
    let port = cluster.local.http;
    assert_eq!(health(port, "--wait 60").0, Some(0));
    let source = "private.example:6379".to_owned();
    let running = Marker { operation: Operation::Import, source, state: MarkerState::Running };
    assert!(client(&cluster).set_marker(None, &running).await.expect("a reply"));

    let warning = "warning: An import has not finished.";
    let sample = r#"ringkv_router_problems{kind="DataIncomplete",severity="warning"} 1"#;
    until("the metrics show it unasked", || metrics(port).contains(sample));
    assert!(cluster.run("status").contains(warning));
    let (code, text) = health(port, "--wait 60");
    assert!(code == Some(0) && text.contains(warning) && !text.contains("private"), "{text}");
    assert_eq!(health(port, "--strict").0, Some(1));

    let finished = Marker { state: MarkerState::Finished, ..running.clone() };
    assert!(client(&cluster).set_marker(Some(&running), &finished).await.expect("a reply"));
    until("the warning is gone", || !cluster.run("status").contains(warning));
    let stats = cluster.send_commands("INFO stats");
    assert!(stats.contains("keyspace_hits:0\r\nkeyspace_misses:0\r\n"), "{stats}");
    cluster.stop();
}

#[test]
fn failed_logins_are_counted_and_logged_without_what_may_be_a_password() {
    let cluster = Cluster::start("--shards 1 --apart");
    let logins = "AUTH hunter2 default\r\nHELLO 3 AUTH default hunter2\r\nQUIT\r\n";
    exchange(cluster.local.resp, logins).expect("replies");
    let request = "GET /status HTTP/1.0\r\nauthorization: Bearer hunter2\r\n\r\n";
    exchange(cluster.local.http, request).expect("a response");
    let metrics = metrics(cluster.local.http);
    assert!(metrics.contains("ringkv_router_failed_logins_total 3\n"), "{metrics}");
    let log = || cluster.read("data/logs/router.log");
    until("the client is logged", || log().contains("login failed client=\"127.0.0.1:"));
    assert!(!log().contains("hunter2"), "{}", log());
    cluster.stop();
}

#[test]
fn the_status_shows_hosts_and_the_length_of_large_collections() {
    let cluster = Cluster::start("--shards 1");
    cluster.converged();
    let add = |n| format!("RPUSH queue {n:0100}\r\nZADD board {n} {n:0100}");
    cluster.send_commands(&(0..800).map(add).collect::<Vec<_>>().join("\r\n"));
    until("both are listed", || {
        let text = cluster.run("status");
        ["list of 800", "zset of 800", "disk left"].iter().all(|part| text.contains(part))
    });
    cluster.stop();
}

#[test]
fn received_bytes_are_counted_while_a_handoff_runs() {
    // At this rate, the handoff takes longer than the test may.
    let cluster = Cluster::start("--shards 2 --max-bytes-per-second 2000 --max-value-bytes 1000");
    cluster.converged();
    let set = |n| format!("SETRANGE key:{n} 999 x");
    cluster.send_commands(&(0..2_000).map(set).collect::<Vec<_>>().join("\r\n"));
    cluster.run("scale 1 --no-wait");
    until("bytes have arrived before any handoff has ended", || {
        let metrics = metrics(cluster.shard_port("http"));
        metrics.contains("ringkv_handoff_keys_received_total 0\n")
            && !metrics.contains("ringkv_handoff_bytes_received_total 0\n")
    });
    cluster.stop();
}
