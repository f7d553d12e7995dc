//! Shell. Tests the rules that depend on the stored spec or on the cluster version, which a
//! manifest cannot set up.

use kube::core::cel::apply_defaults;
use ring::ClusterVersion;
use serde_json::{Value, json};

use super::manifests::{Manifest, schema};
use super::rules::rejections;

pub(super) const UNREADABLE: &str = "release 0.5.0 cannot read";
const OLD: ClusterVersion = ClusterVersion::V0_5;
const NEW: ClusterVersion = ClusterVersion::V0_6;

/// Checks that an update of a replicated cluster fails with exactly this error, or with none.
#[track_caller]
fn check(version: ClusterVersion, stored: &Value, next: &Value, error: Option<&str>) {
    let schema = schema();
    let status = json!({ "ring": { "format": version.number() }, "copies": "3/3" });
    let documents = [stored, next].map(|spec| {
        let cluster = json!({ "metadata": { "name": "demo" }, "spec": spec, "status": status });
        apply_defaults(&schema, &cluster)
    });
    let manifest =
        Manifest { file: String::new(), expected: String::new(), documents: documents.into() };
    let found = rejections(&schema, &manifest).pop().expect("two documents");
    let is_expected =
        error.map_or(found.is_empty(), |it| found.len() == 1 && found[0].contains(it));
    assert!(is_expected, "{stored} to {next}: {found:?}");
}

#[test]
fn new_forms_wait_for_finalization_unless_they_are_already_stored() {
    let backup = json!({ "location": "/", "volumeClaim": "a", "continuous": true });
    for spec in [
        json!({ "maxValueBytes": "32Mi" }),
        json!({ "node": { "cacheBytes": "32Mi" } }),
        json!({ "router": { "maxClientsBytes": "32Mi" } }),
        json!({ "eviction": { "maxBytes": "32Mi" } }),
        json!({ "limits": { "databases": [{ "database": 1, "maxBytes": "33554432" }] } }),
        json!({ "rebalance": { "maxBytesPerSecond": "32Mi" } }),
        json!({ "backup": backup, "restore": {} }),
    ] {
        check(OLD, &json!({}), &spec, Some(UNREADABLE));
        check(OLD, &spec, &spec, None);
        check(NEW, &json!({}), &spec, None);
    }
    check(OLD, &json!({}), &json!({ "maxValueBytes": 32 << 20 }), None);
}

#[test]
fn auth_is_not_lost_while_a_rollback_would_open_the_cluster() {
    let (unset, open) = (json!({}), json!({ "allowAnonymous": true }));
    for stored in [json!({ "auth": {} }), json!({ "auth": { "allowRemoval": true } })] {
        for next in [&unset, &json!({ "allowAnonymous": false })] {
            check(OLD, &stored, next, Some("a rollback would open"));
            check(NEW, &stored, next, None);
        }
        let refusal = stored["auth"]["allowRemoval"].is_null().then_some("or let anyone in");
        check(OLD, &stored, &open, refusal);
    }
    check(OLD, &unset, &json!({ "replicas": 4 }), None);
    check(OLD, &open, &unset, Some("removing allowAnonymous would lock out"));
}

#[test]
fn a_stored_service_without_tls_can_be_updated_but_not_exposed_further() {
    let spec = |kind: &str, replicas: i32| {
        let router = json!({ "service": { "type": kind } });
        json!({ "replicas": replicas, "router": router })
    };
    check(OLD, &spec("NodePort", 3), &spec("NodePort", 4), None);
    check(OLD, &spec("NodePort", 3), &spec("ClusterIP", 3), None);
    check(OLD, &spec("NodePort", 3), &spec("LoadBalancer", 3), Some("set tls: {}"));
    check(OLD, &spec("ClusterIP", 3), &spec("NodePort", 3), Some("set tls: {}"));
}

#[test]
fn a_cluster_without_copies_may_give_up_replication_but_not_while_its_class_changes() {
    for replicas in [2, 1] {
        check(NEW, &json!({}), &json!({ "replicas": replicas }), None);
        let moved = json!({ "replicas": replicas, "storage": { "class": "fast" } });
        check(NEW, &json!({}), &moved, Some("storage.class cannot be changed"));
    }
}

#[test]
fn a_stored_time_zone_that_is_invalid_blocks_no_update() {
    let spec = |zone: &str| {
        json!({
            "backup": { "location": "/", "volumeClaim": "a", "continuous": true, "timeZone": zone },
        })
    };
    check(OLD, &spec("berlin"), &spec("berlin"), None);
    check(OLD, &spec("Etc/UTC"), &spec("berlin"), Some("backup.timeZone must be"));
}
