//! Pure. Tests for object names and the KvCluster accessors.

use serde_json::{Value, json};

use crate::names::{Component, Names};
use crate::{AcceptedLoss, ConditionType, KvCluster, KvClusterSpec, KvClusterStatus};

#[test]
fn selectors_and_pvc_names_derive_from_the_cluster_name() {
    let selector = "app.kubernetes.io/component=node,ringkv.dev/cluster=demo";
    assert_eq!(Names("demo").selector_text(Component::Storage), selector);
    assert_eq!(Names("demo").shard_of_pvc("data-demo-2"), Some("demo-2"));
    for other in ["data-demo", "data-demo-x", "data-demo-02", "data-other-1", "cache-demo-1"] {
        assert_eq!(Names("demo").shard_of_pvc(other), None, "{other}");
    }
}

#[test]
fn unreported_condition_is_none() {
    assert!(KvClusterStatus::default().condition(ConditionType::Available).is_none());
}

#[test]
fn data_loss_annotation_is_parsed() {
    let id = "0123456789abcdef0123456789abcdef";
    let parsed = |value: &str| {
        let spec: KvClusterSpec = serde_json::from_str("{}").expect("every field has a default");
        let mut cluster = KvCluster::new("demo", spec);
        let annotation = (crate::ACCEPT_DATA_LOSS.to_owned(), value.to_owned());
        cluster.metadata.annotations = Some([annotation].into());
        cluster.accepted_losses()
    };
    let loss = |shard: &str| AcceptedLoss {
        shard: shard.to_owned(),
        incarnation: id.parse().expect("an incarnation"),
    };
    assert_eq!(parsed(""), Ok(vec![]));
    let two = format!(" demo-1/{id} , demo-12/{id},");
    assert_eq!(parsed(&two), Ok(vec![loss("demo-1"), loss("demo-12")]));
    for wrong in ["demo-1", &format!("/{id}"), &format!("other-1/{id}"), "demo-1/abc"] {
        let error = parsed(&format!("demo-0/{id},{wrong}")).expect_err("refused");
        assert_eq!(error.part, wrong);
        assert!(error.to_string().contains("<pod>/<incarnation>"), "{error}");
    }
}

#[test]
fn only_a_restore_without_a_location_inherits_the_storage_of_the_backup() {
    let storage = json!({
        "location": "/demo",
        "credentialsSecret": "s3",
        "serviceAccountName": "backups",
        "encryptionKeySecret": "key",
        "caSecret": "ca",
        "volumeClaim": "volume",
        "labels": { "identity": "yes", "job": "backup" },
        "annotations": { "role": "backups" },
    });
    let mut backup = storage.clone();
    backup["deadlineSeconds"] = json!(60);
    let spec = |restore: &Value| -> KvClusterSpec {
        serde_json::from_value(json!({ "backup": backup, "restore": restore })).expect("a spec")
    };
    let inherited = |restore: &Value| {
        let mut spec = spec(restore);
        spec.inherit_restore_storage();
        spec
    };
    let mut expected = storage;
    expected["labels"]["job"] = json!("restore");
    assert_eq!(inherited(&json!({ "labels": { "job": "restore" } })), spec(&expected));
    let elsewhere = json!({ "location": "s3://other", "credentialsSecret": "other" });
    assert_eq!(inherited(&elsewhere), spec(&elsewhere));
}
