//! Pure. Whatever is named `hush` here must not survive.

use rebalance::{Excess, ListedKey, OversizedSlot, Status};
use serde_json::json;
use shard_api::{HotKey, KeyName, LargeKey};
use store::RecordKey;

use super::*;

fn redacted(mut value: Value) -> Value {
    document(&mut value);
    assert!(!value.to_string().contains("hush"), "{value:#}");
    value
}

#[test]
fn objects_lose_their_literal_values_but_keep_their_references() {
    let reference = json!({ "name": "B", "valueFrom": { "secretKeyRef": { "key": "password" } } });
    let pod = redacted(json!({
        "metadata": {
            "annotations": {
                "kubectl.kubernetes.io/last-applied-configuration": "hush",
                "kubernetes.io/change-cause": "kubectl set env A=hush",
                "example.org/manifest": "hush",
                "notkubernetes.io/a": "hush",
                "deployment.kubernetes.io/revision": "2",
                "ringkv.dev/renew-certificates": "first",
            },
            "managedFields": [{ "manager": "hush" }],
        },
        "spec": {
            "router": { "env": [{ "name": "A", "value": "hush" }, reference] },
            "containers": [
                { "name": "backup", "args": ["backup", "s3://ann:hush@bucket/a"] },
                {
                    "name": "sidecar",
                    "args": ["--token=hush"],
                    "lifecycle": { "preStop": { "exec": { "command": ["hush"] } } },
                    "livenessProbe": { "httpGet": { "httpHeaders": [{ "value": "hush" }] } },
                },
            ],
            "volumes": [{ "csi": { "volumeAttributes": { "password": "hush" } } }],
        },
    }));
    let annotations = json!({
        "example.org/manifest": REDACTED,
        "notkubernetes.io/a": REDACTED,
        "deployment.kubernetes.io/revision": "2",
        "ringkv.dev/renew-certificates": "first",
    });
    assert_eq!(pod["metadata"], json!({ "annotations": annotations }));
    assert_eq!(
        pod["spec"]["router"]["env"],
        json!([{ "name": "A", "value": REDACTED }, reference])
    );
    assert_eq!(pod["spec"]["containers"][0]["args"], json!(["backup", "s3://[redacted]@bucket/a"]));
}

#[test]
fn a_manual_restore_loses_its_arguments_and_its_result() {
    let state = json!({ "terminated": { "exitCode": 1, "message": "hush" } });
    let pod = redacted(json!({
        "spec": { "containers": [{ "name": MANUAL_CONTAINER, "args": ["--only=hush"] }] },
        "status": { "containerStatuses": [{ "name": MANUAL_CONTAINER, "state": state }] },
    }));
    assert_eq!(pod["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 1);
}

#[test]
fn a_status_keeps_the_figures_of_its_keys() {
    let (name, shard) = (KeyName::new(0, b"hush"), "demo-0".to_owned());
    let hot = HotKey { name: name.clone(), commands_per_second: 7, share: 0.5 };
    let status = Status {
        hot_keys: vec![ListedKey { key: hot, shard: shard.clone() }],
        large_keys: vec![ListedKey { key: LargeKey { name, bytes: 9, collection: None }, shard }],
        ..Status::default()
    };
    let status = redacted(serde_json::to_value(status).unwrap());
    assert_eq!(status["hot_keys"][0]["commands_per_second"], 7);
    assert_eq!(status["large_keys"][0]["bytes"], 9);
}

#[test]
fn contended_keys_keep_only_their_figures() {
    let key = router::ContendedKey { name: KeyName::new(0, b"hush"), conflicts_per_second: 8.0 };
    let activity = router::TransactionActivity { contended_keys: vec![key], ..Default::default() };
    assert_eq!(redacted(json!(activity))["contended_keys"][0]["conflicts_per_second"], 8.0);
}

#[test]
fn an_oversized_slot_loses_its_example_key() {
    let mut status = Status::default();
    status.balance.oversized_slots.push(OversizedSlot {
        slot: "00002a".to_owned(),
        shard: "demo-0".to_owned(),
        excess: Excess::Size,
        colocated_database: None,
        example: Some(KeyName::new(0, b"hush")),
    });
    assert_eq!(redacted(json!(status))["balance"]["oversized_slots"][0]["slot"], "00002a");
}

/// Uses the real formats, so that a change to one of them fails here.
#[test]
fn errors_lose_the_keys_that_they_name() {
    for key in [&b"hush"[..], b"a b\" c=d: hush", b"\nhush\xff", "\u{e9} hush".as_bytes()] {
        let (database, reason) = (0, "OOM".to_owned());
        let refused = bulk::Error::WriteRefused { database, key: key.to_vec().into(), reason };
        let corrupt = format!("found a corrupt record key={:?} error=x", RecordKey::new(key));
        for message in [refused.to_string(), corrupt] {
            let nested = json!({ "error": message }).to_string();
            let result = redacted(json!([message, nested, format!("{message}\nnext")]));
            assert!(result[0].as_str().unwrap().starts_with(&message[..16]), "{result}");
            assert!(result[2].as_str().unwrap().ends_with("[redacted]\nnext"), "{result}");
        }
    }
}

#[test]
fn urls_lose_their_credentials_and_queries() {
    for (given, expected) in [
        ("via http://a:hu/sh?@x@proxy:80/p failed", "via http://[redacted]@proxy:80/p failed"),
        ("PUT https://s3/b?sig=hush in 2 s", "PUT https://s3/b?[redacted] in 2 s"),
        ("<AWSAccessKeyId>hush</AWSAccessKeyId>", "<AWSAccessKeyId>[redacted]"),
    ] {
        assert_eq!(text(given), expected);
    }
    let harmless =
        "shard=demo-0 at http://10.0.0.1:6401/admin  has 12 keys: ok?\n\nann@example.org\n";
    assert_eq!(text(harmless), harmless);
}

#[test]
fn a_log_loses_its_debug_entries_with_all_their_lines() {
    let given = "\
hush
2030-01-01T00:00:00.1Z  INFO listening
2030-01-01T00:00:00.2Z DEBUG script called redis.log text=hush
hush INFO hush
2030-01-01T00:00:00.3Z ERROR exiting
  because of key \"hush\"
";
    let expected = "\
2030-01-01T00:00:00.1Z  INFO listening
2030-01-01T00:00:00.3Z ERROR exiting
  because of key \"[redacted]
[3 lines of debug output omitted]
";
    assert_eq!(log(given), expected);
    assert_eq!(log("backing up: 40 %\n"), "backing up: 40 %\n");
}

#[test]
fn a_json_log_loses_its_debug_entries_and_key_names() {
    let records = [
        r#"{"level":"DEBUG","text":"hush"}"#,
        r#"{"level":"INFO","message":"listening"}"#,
        r#"{"level":"ERROR","message":"Key(b\"hush\")"}"#,
    ];
    let redacted = log(&records.join("\n"));
    assert!(redacted.contains("listening") && !redacted.contains("hush"), "{redacted}");
}
