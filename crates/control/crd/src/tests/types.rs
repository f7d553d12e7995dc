//! Shell. Checks that the Rust types and the schema agree.

use kube::core::cel::{apply_defaults, validate_cel};
use serde_json::{Value, json};

use super::constraints;
use super::manifests::{find, manifests, schema};
use crate::KvCluster;

#[test]
fn valid_manifests_round_trip() {
    let schema = schema();
    for manifest in manifests("good") {
        for document in &manifest.documents {
            let cluster: KvCluster = serde_json::from_value(document.clone()).expect("readable");
            let written = serde_json::to_value(&cluster).expect("JSON");
            let violations = constraints::violations(&schema, &written);
            assert!(violations.is_empty(), "{}: {violations:?}", manifest.file);
            validate_cel(&cluster).expect("accepted");
            let again: KvCluster =
                serde_json::from_value(apply_defaults(&schema, &written)).expect("readable");
            assert_eq!(again, cluster, "{}", manifest.file);
        }
    }
}

#[test]
fn defaults_of_the_schema_are_those_of_the_types() {
    let bare = json!({
        "apiVersion": "ringkv.dev/v1alpha1",
        "kind": "KvCluster",
        "metadata": { "name": "demo" },
        "spec": {},
    });
    let defaulted = apply_defaults(&schema(), &bare);
    let read = |value: &Value| serde_json::from_value::<KvCluster>(value.clone()).expect("read");
    assert_eq!(read(&bare).spec, read(&defaulted).spec);
    insta::assert_snapshot!(serde_json::to_string_pretty(&defaulted["spec"]).expect("JSON"));
}

#[test]
fn only_the_ring_preserves_unknown_fields() {
    let mut open = Vec::new();
    find(&schema(), "x-kubernetes-preserve-unknown-fields", "", &mut open);
    let paths: Vec<&str> = open.iter().map(|(path, _)| &**path).collect();
    assert_eq!(paths, ["/properties/status/properties/ring"]);
}

#[test]
fn crd_fits_in_the_last_applied_annotation() {
    let bytes = serde_json::to_vec(&crate::definition()).expect("JSON").len();
    assert!(bytes < 256 << 10, "{bytes}");
}

#[test]
fn schema_limits_match_the_ring_limits() {
    let spec = &schema()["properties"]["spec"]["properties"];
    assert_eq!(spec["replicas"]["maximum"].as_f64(), Some(ring::MAX_MEMBERS as f64));
    assert_eq!(spec["virtualNodes"]["maximum"].as_f64(), Some(ring::MAX_VIRTUAL_NODES.into()));
}

#[test]
fn new_resource_does_not_appear_reconciled() {
    let defaulted = apply_defaults(&schema(), &json!({ "spec": {} }));
    assert_eq!(defaulted["status"]["observedGeneration"], -1);
    assert_eq!(defaulted["spec"].get("copies"), None, "omitting copies must not reset it");
}
