//! Shell. What administrators do with a cluster's manifests: copy them into another namespace, and
//! hand `replicas` over to an autoscaler.

use anyhow::ensure;
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::{secrets, wait};

/// In the order in which Velero restores them. Services are left out for their addresses.
const COPIED_KINDS: [&str; 10] = [
    "persistentvolumeclaims",
    "secrets",
    "serviceaccounts",
    "roles",
    "rolebindings",
    "pods",
    "statefulsets",
    "deployments",
    "poddisruptionbudgets",
    "networkpolicies",
];

#[test]
fn a_copy_in_another_namespace_starts_and_names_only_itself() -> anyhow::Result<()> {
    scenario("original", |namespace| {
        let mut spec = small(1);
        spec["auth"] = json!({});
        let original = Cluster::start(namespace, "demo", &spec)?;
        require_host(namespace, "demo")?;
        let pod = original.pod("demo-0")?["metadata"]["uid"].clone();

        let staging = Namespace::create(namespace.settings, "copy")?;
        create_all(&staging, &back_up_objects(&original)?)?;
        let copy = Cluster::apply(&staging, "demo", &spec)?;
        copy.kubectl.run(&Vec::from_iter(copy.wait_data_lost()?.split(' ')))?;
        copy.wait_settled(1)?;
        copy.wait_condition("Ready", "True", SETTLE_TIMEOUT)?;
        require_host(&staging, "demo")?;
        require_host(namespace, "demo")?;
        ensure!(original.pod("demo-0")?["metadata"]["uid"] == pod, "the original was restarted");
        Ok(())
    })
}

/// Returns a cluster's objects as Velero would restore them.
pub(super) fn back_up_objects(cluster: &Cluster) -> anyhow::Result<Vec<Value>> {
    let mut objects = Vec::new();
    for kind in COPIED_KINDS {
        objects.extend(match kind {
            // Other pods would lack their ReplicaSets.
            "pods" => cluster.pods("node")?.into_values().collect(),
            _ => cluster.kubectl.list(&[kind, &cluster.selector()])?,
        });
    }
    Ok(objects.into_iter().map(restored).collect())
}

pub(super) fn create_all(namespace: &Namespace, objects: &[Value]) -> anyhow::Result<()> {
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": objects });
    namespace.kubectl.feed(&["create", "--filename=-"], Some(&list.to_string())).map(drop)
}

/// An object without its status, its owners, and its ties to a node or a volume.
fn restored(mut object: Value) -> Value {
    let metadata = object["metadata"].take();
    let annotations = (object["kind"] != "PersistentVolumeClaim").then(|| &metadata["annotations"]);
    object["metadata"] = json!({
        "name": metadata["name"],
        "labels": metadata["labels"],
        "annotations": annotations,
    });
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| !["nodeName", "volumeName"].contains(&field.as_str()));
    }
    object
}

/// Waits until the default user's Secret names the Service in its own namespace.
pub(super) fn require_host(namespace: &Namespace, name: &str) -> anyhow::Result<()> {
    wait::until("the Secret names its own cluster", SETTLE_TIMEOUT, || {
        let host = secrets::text(&namespace.kubectl, &format!("{name}-user-default"), "host")?;
        ensure!(host == format!("{name}.{}.svc", namespace.name), "the host is {host}");
        Ok(())
    })
}

#[test]
fn the_documented_steps_remove_replicas_from_a_manifest_without_scaling() -> anyhow::Result<()> {
    scenario("replicas", |namespace| {
        let client_side: &[&str] = &["apply"];
        let server_side: &[&str] = &["apply", "--server-side"];
        let forget: &[&str] = &["apply", "set-last-applied"];
        let share: &[&str] = &["apply", "--server-side", "--field-manager=size"];
        let five = json!({ "paused": true, "replicas": 5 });
        let unset = json!({ "paused": true });
        let only_five = json!({ "replicas": 5 });
        let cases = [
            ("client", client_side, None, 3),
            ("client-safe", client_side, Some((forget, &unset)), 5),
            ("server", server_side, None, 3),
            ("server-safe", server_side, Some((share, &only_five)), 5),
        ];
        for (name, apply, precaution, expected) in cases {
            for (command, spec) in
                [Some((apply, &five)), precaution, Some((apply, &unset))].into_iter().flatten()
            {
                let manifest = json!({
                    "apiVersion": "ringkv.dev/v1alpha1",
                    "kind": "KvCluster",
                    "metadata": { "name": name },
                    "spec": spec,
                });
                let arguments = [command, &["--filename=-"]].concat();
                namespace.kubectl.feed(&arguments, Some(&manifest.to_string()))?;
            }
            let replicas = Cluster::existing(namespace, name).get()?["spec"]["replicas"].clone();
            ensure!(replicas == expected, "{name} has {replicas} replicas");
        }
        Ok(())
    })
}
