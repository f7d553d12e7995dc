//! Shell. Runs the CEL rules and the schema constraints against the test manifests.

use kube::core::cel::{Validator, apply_defaults};
use ring::{ClusterVersion, Mode};
use serde_json::{Value, json};

use super::constraints;
use super::manifests::{Manifest, find, manifests, schema};

/// Returns the validation errors of each document. Like the API server, it skips the CEL rules if
/// the document already violates the schema.
fn rejections(schema: &Value, manifest: &Manifest) -> Vec<Vec<String>> {
    let mut previous = None;
    let rejections = manifest.documents.iter().map(|document| {
        let mut rejections = constraints::violations(schema, document);
        if rejections.is_empty()
            && let Err(errors) = Validator::new().validate(schema, document, previous)
        {
            rejections.extend(errors.into_iter().map(|error| error.message));
        }
        previous = Some(document);
        rejections
    });
    rejections.collect()
}

#[test]
fn good_manifests_are_accepted() {
    let schema = schema();
    for manifest in manifests("good") {
        let rejections = rejections(&schema, &manifest).concat();
        assert!(rejections.is_empty(), "{}: {rejections:?}", manifest.file);
    }
}

#[test]
fn bad_manifests_fail_with_exactly_the_expected_error() {
    let schema = schema();
    for manifest in manifests("bad") {
        let mut rejections = rejections(&schema, &manifest);
        let last = rejections.pop().expect("a document");
        assert!(rejections.concat().is_empty(), "{}: {rejections:?}", manifest.file);
        let is_expected = last.len() == 1 && last[0].contains(&manifest.expected);
        assert!(is_expected, "{}, {}: {last:?}", manifest.file, manifest.expected);
    }
}

#[test]
fn every_rule_has_a_bad_manifest() {
    let bad = manifests("bad");
    let mut rules = Vec::new();
    find(&schema(), "x-kubernetes-validations", "", &mut rules);
    let rules: Vec<&Value> = rules.iter().filter_map(|(_, all)| all.as_array()).flatten().collect();
    assert!(rules.len() > 30, "{}", rules.len());
    for rule in rules {
        let message = rule["message"].as_str().expect("a message");
        assert!(bad.iter().any(|manifest| message.contains(&manifest.expected)), "{message}");
        assert!(!message.contains('\n'), "the API server rejects line breaks: {message}");
    }
}

/// These cases cannot be manifests, because `kubectl apply` does not write a status.
#[test]
fn restrictions_wait_for_finalization_even_before_the_first_reconcile() {
    let schema = schema();
    let status = |mode: Mode, version| json!({ "ring": { "format": mode.format(version) } });
    let unpinned = json!({ "networkPolicy": { "clients": [] } });
    let finalizing = json!({ "networkPolicy": { "clients": [] }, "clusterVersion": "0.4" });
    for (status, spec, is_accepted) in [
        (status(Mode::Serving, ClusterVersion::V0_3), &unpinned, false),
        (status(Mode::Restoring, ClusterVersion::V0_3), &unpinned, false),
        (status(Mode::Serving, ClusterVersion::V0_3), &finalizing, true),
        (status(Mode::Serving, ClusterVersion::V0_4), &unpinned, true),
        (json!({ "observedGeneration": -1 }), &unpinned, true),
    ] {
        let documents = [&json!({}), spec].map(|spec| {
            let cluster = json!({ "metadata": { "name": "demo" }, "spec": spec, "status": status });
            apply_defaults(&schema, &cluster)
        });
        let manifest =
            Manifest { file: String::new(), expected: String::new(), documents: documents.into() };
        let expected = (!is_accepted).then_some(crate::rules::RESTRICTIONS_NEED_FINALIZATION.1);
        assert_eq!(rejections(&schema, &manifest).concat(), expected.as_slice(), "{status}");
    }
}
