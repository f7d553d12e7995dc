//! Hot keys and large keys, from a client's commands to `ringkv status`.

use serde_json::Value;
use testkit::until;

use crate::http;
use crate::local::Cluster;

/// Key names in the syntax of inline commands, which is also how `ringkv status` shows them.
const HOT: &str = r#""secret-hot\n\x1b[2J""#;
const LARGE: &str = r#""secret-large\xff\\""#;

#[test]
fn hot_and_large_keys_are_named_in_the_status_but_not_in_metrics() {
    let cluster = Cluster::start("--shards 1 --max-value-bytes 100000");
    let fill = format!("SETRANGE {LARGE} 69999 x\r\nBITOP NOT {LARGE} {LARGE}\r\nAPPEND {LARGE} x");
    assert_eq!(cluster.send_commands(&fill), ":70000\r\n:70000\r\n:70001\r\n");
    let reads = vec![format!("GET {HOT}"); 200].join("\r\n");
    let until_with_load = |what, condition: &dyn Fn() -> bool| {
        until(what, || {
            cluster.send_commands(&reads);
            condition()
        });
    };
    until_with_load("both keys are listed", &|| {
        let text = cluster.run("status");
        text.contains(HOT) && text.contains(LARGE)
    });
    until_with_load("the JSON has the figures", &|| {
        let status: Value = serde_json::from_str(&cluster.run("status --json")).expect("JSON");
        status["hot_keys"][0]["key"] == HOT.trim_matches('"')
            && status["large_keys"][0]["bytes"].as_u64() >= Some(70_000)
            && status["servers"][0]["commands_per_second"].as_u64() > Some(0)
    });
    until_with_load("the metrics show a hot key", &|| {
        let ports = [cluster.local.http, cluster.shard_port("http")];
        let metrics = ports.map(|port| http(port, "GET", "/metrics").expect("metrics")).concat();
        assert!(metrics.contains("ringkv_router_") && !metrics.contains("secret-"), "{metrics}");
        assert!(!metrics.contains("\nringkv_keyspace_misses_total 0\n"), "{metrics}");
        metrics.contains("\nringkv_hottest_key_share 1.0\n")
    });
    cluster.stop();
}
