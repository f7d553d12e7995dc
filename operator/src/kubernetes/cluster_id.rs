//! Shell. Assigns the cluster ID of a KvCluster: a new one, or the ID of the volumes that were
//! retained or restored from an earlier KvCluster of the same name.

use std::collections::BTreeSet;

use crd::KvCluster;
use crd::names::{CLUSTER_ID_LABEL, CLUSTER_LABEL};
use handoff::ClusterId;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, Resource as _, ResourceExt};
use serde_json::json;

use crate::error::ReconcileError;
use crate::observed::ObservedPvc;

/// Returns the ID that identifies the cluster's volumes. It is persisted in the status once, before
/// any object is created.
pub(crate) async fn assign(
    client: &Client,
    cluster: &KvCluster,
) -> Result<ClusterId, ReconcileError> {
    if let Some(id) = stored_id(cluster) {
        return parse(id);
    }
    let failed = || ReconcileError::context("assign the cluster ID");
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let clusters: Api<KvCluster> = Api::namespaced(client.clone(), &namespace);
    // The cache may not show the operator's own write yet.
    let live = clusters.get(&name).await.map_err(failed())?;
    if let Some(id) = stored_id(&live) {
        return parse(id);
    }
    let pvcs: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let selector = ListParams::default().labels(&format!("{CLUSTER_LABEL}={name}"));
    let pvcs = pvcs.list(&selector).await.map_err(failed())?;
    let uid = live.uid().unwrap_or_default();
    if pvcs.iter().any(|pvc| is_being_deleted(pvc, &uid)) {
        return Err(ReconcileError::Waiting(format!(
            "waiting for the PVCs of an earlier KvCluster named {name} to be deleted"
        )));
    }
    let retained = retained_ids(&pvcs.items);
    let ids: Vec<&str> = retained.iter().map(String::as_str).collect();
    let id = match *ids {
        [] => parse(&uid.replace('-', ""))?,
        [id] => parse(id)?,
        _ => {
            return Err(ReconcileError::Failed(format!(
                "the PVCs labeled {CLUSTER_LABEL}={name} belong to {} different clusters ({}); \
                 correct their label {CLUSTER_ID_LABEL}, or delete those whose data you no longer \
                 need",
                ids.len(),
                ids.join(", ")
            )));
        }
    };
    let patch = Patch::Merge(json!({
        "metadata": { "resourceVersion": live.resource_version(), "uid": live.uid() },
        "status": { "clusterId": id.to_string() },
    }));
    clusters.patch_status(&name, &PatchParams::default(), &patch).await.map_err(failed())?;
    Ok(id)
}

/// Returns the IDs on the PVCs that may hold data or, failing that, on the others. Any PVC may yet
/// be bound to a restored volume, and keeps its label if it gets an empty one.
fn retained_ids(pvcs: &[PersistentVolumeClaim]) -> BTreeSet<String> {
    let labeled = || pvcs.iter().map(ObservedPvc::of).filter(|pvc| pvc.cluster_id.is_some());
    let has_data = labeled().any(|pvc| pvc.may_hold_data());
    let deciding = labeled().filter(|pvc| pvc.may_hold_data() || !has_data);
    deciding.filter_map(|pvc| pvc.cluster_id).collect()
}

/// Whether a PVC is terminating, or will be garbage-collected with an earlier KvCluster.
fn is_being_deleted(pvc: &PersistentVolumeClaim, uid: &str) -> bool {
    let mut owners = pvc.owner_references().iter();
    pvc.metadata.deletion_timestamp.is_some()
        || owners.any(|owner| owner.kind == KvCluster::kind(&()) && owner.uid != uid)
}

fn stored_id(cluster: &KvCluster) -> Option<&str> {
    cluster.status.as_ref()?.cluster_id.as_deref()
}

fn parse(id: &str) -> Result<ClusterId, ReconcileError> {
    let invalid = || format!("`{id}` is not a valid cluster ID: expected 32 hexadecimal digits");
    id.parse().map_err(|_| ReconcileError::Failed(invalid()))
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn pvcs_pass_on_their_id_before_they_are_bound() {
        let pvc = |id: &str, spec: Value| -> PersistentVolumeClaim {
            let pvc = json!({ "metadata": { "labels": { CLUSTER_ID_LABEL: id } }, "spec": spec });
            serde_json::from_value(pvc).unwrap()
        };
        let pvcs = [
            pvc("pending", json!({})),
            pvc("snapshot", json!({ "dataSource": { "kind": "VolumeSnapshot", "name": "s" } })),
            pvc("bound", json!({ "volumeName": "v" })),
        ];
        let of_first = |n: usize| Vec::from_iter(retained_ids(&pvcs[..n])).join(" ");
        assert_eq!([0, 1, 2, 3].map(of_first), ["", "pending", "snapshot", "bound snapshot"]);
    }
}
