//! Shell. Checks that the Rust types and the schema agree.

use kube::core::cel::{Validator, apply_defaults};
use serde_json::{Value, json};

use super::constraints;
use super::manifests::{find, manifests, schema};
use crate::{KvCluster, KvClusterSpec};

#[test]
fn valid_manifests_round_trip() {
    let schema = schema();
    for manifest in manifests("good") {
        for document in &manifest.documents {
            let cluster: KvCluster = serde_json::from_value(document.clone()).expect("readable");
            let written = serde_json::to_value(&cluster).expect("JSON");
            let violations = constraints::violations(&schema, &written);
            assert!(violations.is_empty(), "{}: {violations:?}", manifest.file);
            Validator::new().validate(&schema, &written, None).expect("accepted");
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

/// kubectl writes the annotation with Go's encoder, which escapes the characters of HTML and
/// writes whole numbers without a fraction.
#[test]
fn crd_leaves_a_tenth_of_the_last_applied_annotation_free() {
    const MAX_ANNOTATION_BYTES: usize = 256 << 10;
    let mut text = serde_json::to_string(&crate::definition()).expect("JSON");
    for (from, to) in
        [("&", r"\u0026"), ("<", r"\u003c"), (">", r"\u003e"), (".0,", ","), (".0}", "}")]
    {
        text = text.replace(from, to);
    }
    let n_bytes = "kubectl.kubernetes.io/last-applied-configuration".len() + text.len();
    assert!(n_bytes <= MAX_ANNOTATION_BYTES / 10 * 9, "{n_bytes}");
}

#[test]
fn both_versions_are_served_and_differ_only_in_descriptions() {
    fn without_descriptions(value: &Value) -> Value {
        let Some(fields) = value.as_object() else { return value.clone() };
        let kept = fields.iter().filter(|(name, it)| *name != "description" || !it.is_string());
        kept.map(|(name, it)| (name.clone(), without_descriptions(it))).collect()
    }
    let spec = json!(crate::definition().spec);
    let (stored, mut preferred) = (&spec["versions"][0], spec["versions"][1].clone());
    let roles = [stored, &preferred].map(|it| json!([it["name"], it["served"], it["storage"]]));
    assert_eq!(roles, [json!(["v1alpha1", true, true]), json!(["v1", true, false])]);
    assert!(preferred["schema"]["openAPIV3Schema"]["description"].is_string());
    (preferred["name"], preferred["storage"]) = (json!("v1alpha1"), json!(true));
    assert_eq!(without_descriptions(&preferred["schema"]), stored["schema"]);
    preferred["schema"] = stored["schema"].clone();
    assert_eq!(preferred, *stored);
}

#[test]
fn a_size_is_read_from_an_integer_or_a_quantity() {
    let read = |size: Value| {
        let spec = json!({
            "maxValueBytes": size,
            "node": { "cacheBytes": size },
            "router": { "maxClientsBytes": size },
            "eviction": { "maxBytes": size },
            "limits": { "databases": [{ "database": 1, "maxBytes": size }] },
            "rebalance": { "maxBytesPerSecond": size },
        });
        serde_json::from_value::<KvClusterSpec>(spec).ok()
    };
    let expected = read(json!(96 << 20));
    assert_eq!(expected.as_ref().and_then(|spec| spec.node.cache_bytes), Some(96 << 20));
    for same in ["96Mi", "0.09375Gi", "100663296"] {
        assert_eq!(read(json!(same)), expected, "{same}");
    }
    for wrong in [json!("96MB"), json!(""), json!("8Ei"), json!(1.5), json!(true)] {
        assert_eq!(read(wrong.clone()), None, "{wrong}");
    }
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
