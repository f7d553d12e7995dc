//! Pure. The StatefulSet of the storage pods. The operator decides how many pods there are and
//! replaces them one at a time; the StatefulSet controller creates each pod and its PVC.

use crd::names::{
    CLUSTER_ID_LABEL, CLUSTER_LABEL, Component, DATA_VOLUME, STORAGE_HTTP_PORT,
    STORAGE_METRICS_PORT, STORAGE_PEER_PORT, STORAGE_RESP_PORT,
};
use crd::{Durability, Eviction};
use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Value, json};

use super::pod::{self, HTTP, METRICS, PEER, RESP, port, probe, wildcard_address};
use super::{Manifest, manifest, metadata, selector};
use crate::observed::{ObservedState, RESTARTED_AT, RING_FORMAT};
use crate::pvc_metadata::PvcMetadata;
use crate::quantity::from_bytes;
use crate::validate::ValidCluster;

const DATA_DIRECTORY: &str = "/data";
/// Allows 30 minutes, at one probe every two seconds, to recover the data on a volume.
const STARTUP_FAILURE_THRESHOLD: u32 = 900;

pub(super) fn build(cluster: &ValidCluster, observed: &ObservedState, pods: i32) -> Manifest {
    let found = observed.stateful_set.as_ref();
    let mut metadata = metadata(cluster, Component::Storage, cluster.name.clone());
    // The desired pod count is derived from the observed one. Applying it to a newer StatefulSet
    // could bring back pods that were removed.
    metadata.resource_version = found.and_then(|set| set.resource_version.clone());
    let format = cluster.supported_version.map(|version| version.number().to_string());
    metadata.annotations = format.map(|format| [(RING_FORMAT.to_owned(), format)].into());
    let node = &cluster.spec.node;
    let mut template = pod::template(cluster, Component::Storage, &node.pod, container(cluster));
    // Without this annotation, the pods that a recreated StatefulSet adopts would be outdated.
    let restarted_at = match found {
        Some(set) => set.restarted_at.as_ref(),
        None => observed.pods.values().filter_map(|pod| pod.restarted_at.as_ref()).max(),
    };
    if let Some(time) = restarted_at.filter(|_| !node.pod.annotations.contains_key(RESTARTED_AT)) {
        template["metadata"]["annotations"][RESTARTED_AT] = json!(time);
    }
    let spec = json!({
        "replicas": pods,
        "serviceName": cluster.names().storage(),
        "podManagementPolicy": "Parallel",
        "updateStrategy": { "type": "OnDelete" },
        "minReadySeconds": 0,
        "revisionHistoryLimit": 3,
        "selector": selector(cluster, Component::Storage),
        "template": template,
        // Neither scaling down nor deleting the StatefulSet may delete a PVC. The operator applies
        // the retention policy itself: it deletes a PVC by UID once its shard has handed off all
        // data, and makes the KvCluster the owner of PVCs that should go with it.
        "persistentVolumeClaimRetentionPolicy": { "whenScaled": "Retain", "whenDeleted": "Retain" },
        "volumeClaimTemplates": [pvc_template(cluster, observed)],
    });
    manifest::<StatefulSet>(metadata, json!({ "spec": spec }))
}

fn container(cluster: &ValidCluster) -> Value {
    let durability = match cluster.spec.durability {
        Durability::Always => "always",
        Durability::EverySec => "everysec",
    };
    let options = [
        ("--name", "$(POD_NAME)".to_owned()),
        ("--cluster", cluster.id.to_string()),
        ("--data", DATA_DIRECTORY.to_owned()),
        ("--resp", wildcard_address(STORAGE_RESP_PORT)),
        ("--http", wildcard_address(STORAGE_HTTP_PORT)),
        ("--peer", wildcard_address(STORAGE_PEER_PORT)),
        ("--kubernetes", format!("{}/{}", cluster.namespace, cluster.name)),
        ("--durability", durability.to_owned()),
    ];
    let node = &cluster.spec.node;
    let limits = [
        ("--cache-bytes", node.cache_bytes),
        ("--max-clients", node.max_clients),
        ("--lease-ms", node.lease_milliseconds),
        ("--max-script-ms", node.max_script_milliseconds),
    ];
    let mut arguments = pod::arguments(cluster, "node", options, limits);
    arguments.extend(cluster.spec.eviction.iter().flat_map(eviction_arguments));
    arguments.extend((node.leases == Some(false)).then(|| "--no-leases".to_owned()));
    json!({
        "name": "node",
        "args": arguments,
        "env": variables(cluster),
        "ports": [
            port(RESP, STORAGE_RESP_PORT),
            port(HTTP, STORAGE_HTTP_PORT),
            port(PEER, STORAGE_PEER_PORT),
            port(METRICS, STORAGE_METRICS_PORT),
        ],
        "startupProbe": probe("/healthz", 2, STARTUP_FAILURE_THRESHOLD),
        "readinessProbe": probe("/readyz", 2, 2),
        // Tolerates a minute of failures: a restart does not help a pod that is slow under load.
        "livenessProbe": probe("/healthz", 10, 6),
        "volumeMounts": [{ "name": DATA_VOLUME, "mountPath": DATA_DIRECTORY }],
    })
}

fn variables(cluster: &ValidCluster) -> Vec<Value> {
    let name = json!({ "fieldRef": { "fieldPath": "metadata.name" } });
    let options = [
        ("RINGKV_METRICS_ADDRESS", json!(wildcard_address(STORAGE_METRICS_PORT))),
        ("RINGKV_MAX_VALUE_BYTES", json!(cluster.spec.max_value_bytes)),
    ];
    let mut variables = vec![json!({ "name": "POD_NAME", "valueFrom": name })];
    variables.extend(pod::variables(&cluster.spec.node.pod, &options));
    variables
}

fn eviction_arguments(eviction: &Eviction) -> impl Iterator<Item = String> {
    let policies = eviction.databases.iter().map(|it| {
        // The field and the flag both take the policy's name in Redis.
        format!("--eviction={}={}", it.database, json!(it.policy).as_str().unwrap_or_default())
    });
    policies.chain(eviction.max_bytes.map(|n_bytes| format!("--eviction-bytes={n_bytes}")))
}

/// Builds the PVC template. It is immutable, so it keeps the metadata, class and size with which
/// the StatefulSet was created; PVCs are updated individually. Not every storage class supports
/// ReadWriteOncePod, so a lock on the volume keeps two processes from using it.
fn pvc_template(cluster: &ValidCluster, observed: &ObservedState) -> Value {
    let found = observed.stateful_set.as_ref();
    let class = found.map_or(&cluster.spec.storage.class, |set| &set.pvc_class);
    let size = found.and_then(|set| set.pvc_size.clone()).unwrap_or_else(|| {
        from_bytes(cluster.storage_bytes.max(observed.largest_volume(&cluster.shards())))
    });
    let desired = PvcMetadata::desired(&cluster.spec.storage);
    let mut metadata = found.map_or(&desired, |set| &set.pvc_metadata).to_json();
    metadata["name"] = json!(DATA_VOLUME);
    metadata["labels"][CLUSTER_LABEL] = json!(cluster.name);
    metadata["labels"][CLUSTER_ID_LABEL] = json!(cluster.id.to_string());
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": metadata,
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": class,
            "resources": { "requests": { "storage": size } },
        },
    })
}
