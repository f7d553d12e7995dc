//! Pure. Tests of invalid specs that an older CRD may have accepted.

use serde_json::{Value, json};

use super::*;

pub(crate) fn cluster(name: &str, spec: &Value) -> KvCluster {
    let resource = json!({
        "apiVersion": "ringkv.dev/v1alpha1",
        "kind": "KvCluster",
        "metadata": {
            "name": name, "namespace": "shop", "uid": "1b4e28ba-2fa1", "generation": 7,
        },
        "spec": spec,
    });
    serde_json::from_value(resource).expect("a resource")
}

pub(crate) fn valid(spec: &Value) -> ValidCluster {
    validate(&cluster("demo", spec), ClusterId(7), "ringkv:own").expect("valid")
}

fn rejection(name: &str, spec: &Value) -> String {
    validate(&cluster(name, spec), ClusterId(7), "ringkv:own").expect_err("invalid")
}

#[test]
fn everything_has_a_default() {
    let valid = valid(&json!({}));
    assert_eq!(valid.spec.image.as_deref(), Some("ringkv:own"));
    assert_eq!((&*valid.spec.storage.size, valid.storage_bytes), ("10Gi", 10 << 30));
    assert_eq!(valid.spec.auth, None);
    assert_eq!(valid.spec.router.replicas, 2);
}

#[test]
fn duplicate_pull_secrets_are_removed() {
    let secrets = json!([{ "name": "b" }, { "name": "a" }, { "name": "b" }, { "name": "" }]);
    let secrets = valid(&json!({ "imagePullSecrets": secrets })).spec.image_pull_secrets;
    assert_eq!(secrets.iter().map(|one| &*one.name).collect::<Vec<_>>(), ["b", "a"]);
}

#[test]
fn names_that_are_invalid_for_services_are_rejected() {
    for name in ["1demo", "demo.eu", "demo-", "Demo", "demo-nodes", "demo-router", &"a".repeat(41)]
    {
        assert!(rejection(name, &json!({})).contains("create a KvCluster whose"), "{name}");
    }
    let longest = "a".repeat(40);
    assert!(validate(&cluster(&longest, &json!({})), ClusterId(7), "own").is_ok());
}

#[test]
fn each_error_says_what_to_change() {
    for (spec, expected) in [
        (json!({ "replicas": 0 }), "replicas is 0; set it between 1 and 256"),
        (json!({ "replicas": 257 }), "set it between 1 and 256"),
        (json!({ "virtualNodes": 1001 }), "virtualNodes is 1001; set it between 1 and 1000"),
        (json!({ "router": { "replicas": 0 } }), "router.replicas is 0"),
        (json!({ "rebalance": { "parallelHandoffs": 65 } }), "set it between 1 and 64"),
        (json!({ "rebalance": { "maxBytesPerSecond": 1023 } }), "maxBytesPerSecond is 1023"),
        (json!({ "storage": { "size": "big" } }), "such as 10Gi"),
        (json!({ "storage": { "size": "67108863" } }), "at least 64Mi"),
        (json!({ "image": "" }), "omit it to use the operator's image"),
        (json!({ "image": "ringkv: 1" }), "omit it to use the operator's image"),
        (json!({ "auth": { "existingSecret": "" } }), "name a Secret of your own"),
        (json!({ "auth": { "existingSecret": "demo-internal" } }), "name a Secret of your own"),
    ] {
        let rejection = rejection("demo", &spec);
        assert!(rejection.contains(expected), "{spec}: {rejection}");
    }
}

#[test]
fn an_unset_replication_factor_is_as_high_as_the_size_allows() {
    let small = json!({ "storage": { "size": "1023Mi" } });
    for (spec, is_replicated, is_earlier, expected) in [
        (json!({ "replicas": 3, "storage": { "size": "1Gi" } }), false, false, 3),
        (json!({ "replicas": 2 }), true, false, 1),
        (json!({ "copies": 1 }), true, false, 1),
        (json!({ "copies": 3 }), false, true, 3),
        (small.clone(), false, false, 1),
        (small, true, false, 3),
        (json!({}), false, true, 1),
        (json!({}), true, true, 3),
    ] {
        let mut cluster = valid(&spec);
        cluster.supported_version.take_if(|_| is_earlier);
        cluster.resolve_replication_factor(is_replicated);
        assert_eq!(cluster.replication_factor, expected, "{spec} {is_replicated} {is_earlier}");
    }
}

#[test]
fn an_invalid_backup_section_does_not_invalidate_the_cluster() {
    for (field, value, expected) in [
        ("keepLast", json!(1), ""),
        ("keepLast", json!(0), "spec.backup.keepLast is 0"),
        ("keepDays", json!(-1), "spec.backup.keepDays is -1"),
        ("location", json!("--help"), "spec.backup.location must start with"),
        ("location", json!("/demo"), "spec.backup.volumeClaim must be set"),
        ("volumeClaim", json!("saved"), "spec.backup.volumeClaim must be set"),
        ("credentialsSecret", Value::Null, "spec.backup.credentialsSecret or"),
        ("deadlineSeconds", json!(0), "spec.backup.deadlineSeconds must be"),
    ] {
        let mut backup =
            json!({ "location": "s3://backups", "credentialsSecret": "s3", "schedule": "@daily" });
        backup[field] = value;
        let backup = valid(&json!({ "backup": backup })).spec.backup.expect("a section");
        let error = check_backup(&backup).err().unwrap_or_default();
        assert!(error.starts_with(expected) && error.is_empty() == expected.is_empty(), "{error}");
    }
}
