//! Shell. Runs the CEL rules and the schema constraints against the test manifests.

use kube::core::cel::{Validator, apply_defaults};
use serde_json::{Value, json};

use super::constraints;
use super::manifests::{Manifest, find, manifests, schema};

/// Returns the validation errors of each document. Like the API server, it skips the CEL rules if
/// the document already violates the schema.
pub(super) fn rejections(schema: &Value, manifest: &Manifest) -> Vec<Vec<String>> {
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
    let expected = bad.iter().map(|manifest| manifest.expected.as_str());
    let expected = Vec::from_iter(expected.chain([super::updates::UNREADABLE]));
    let mut rules = Vec::new();
    find(&schema(), "x-kubernetes-validations", "", &mut rules);
    let rules: Vec<&Value> = rules.iter().filter_map(|(_, all)| all.as_array()).flatten().collect();
    assert!(rules.len() > 30, "{}", rules.len());
    for rule in rules {
        let message = rule["message"].as_str().expect("a message");
        assert!(expected.iter().any(|part| message.contains(part)), "{message}");
        assert!(!message.contains('\n'), "the API server rejects line breaks: {message}");
    }
}

/// The errors for an update from an empty spec to this one.
fn update_rejections(schema: &Value, spec: &Value, status: &Value) -> Vec<String> {
    let documents = [&json!({}), spec].map(|spec| {
        let cluster = json!({ "metadata": { "name": "demo" }, "spec": spec, "status": status });
        apply_defaults(schema, &cluster)
    });
    let manifest =
        Manifest { file: String::new(), expected: String::new(), documents: documents.into() };
    rejections(schema, &manifest).concat()
}

#[test]
fn a_schedule_is_refused_only_for_a_value_that_cron_does_not_have() {
    let schema = schema();
    let is_accepted = |schedule: &str| {
        let backup = json!({ "location": "/", "volumeClaim": "a", "schedule": schedule });
        update_rejections(&schema, &json!({ "backup": backup }), &json!({})).is_empty()
    };
    for good in ["59 23 31 12 6", "0 0 1 1 0", "*/90 */48 10,20-30 OCT mon-fri", "05 003 01 10 06"]
    {
        assert!(is_accepted(good), "{good}");
    }
    for bad in
        ["60 * * * *", "0 1,24 * * *", "0 0 0 * *", "0 0 1-32 * *", "0 0 1 13 *", "0 0 * * 7"]
    {
        assert!(!is_accepted(bad), "{bad}");
    }
}

#[test]
fn every_rule_for_the_whole_resource_names_a_declared_field() {
    let schema = schema();
    for rule in schema["x-kubernetes-validations"].as_array().expect("rules") {
        let path = rule["fieldPath"].as_str().expect("a field path");
        assert!(schema.pointer(&path.replace('.', "/properties/")).is_some(), "{path}");
    }
}
