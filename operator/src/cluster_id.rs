//! Shell. Assigns the cluster ID of a KvCluster: a new one, or the ID of the volumes that were
//! retained when an earlier KvCluster of the same name was deleted.

use std::collections::BTreeSet;

use crd::KvCluster;
use crd::names::CLUSTER_LABEL;
use handoff::ClusterId;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::api::{Api, ListParams, Patch, PatchParams};
use kube::{Client, Resource as _, ResourceExt};
use serde_json::json;

use crate::facts::ClaimFacts;
use crate::obstacle::Obstacle;

/// Returns the ID that identifies the cluster's volumes. It is persisted in the status once, before
/// any object is created.
pub(crate) async fn settle(client: &Client, cluster: &KvCluster) -> Result<ClusterId, Obstacle> {
    if let Some(id) = noted(cluster) {
        return parse(id);
    }
    let failed = || Obstacle::to("assign the cluster ID");
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let clusters: Api<KvCluster> = Api::namespaced(client.clone(), &namespace);
    // The cache may not show the operator's own write yet.
    let live = clusters.get(&name).await.map_err(failed())?;
    if let Some(id) = noted(&live) {
        return parse(id);
    }
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    let selector = ListParams::default().labels(&format!("{CLUSTER_LABEL}={name}"));
    let claims = claims.list(&selector).await.map_err(failed())?;
    let uid = live.uid().unwrap_or_default();
    if claims.iter().any(|claim| is_ending(claim, &uid)) {
        return Err(Obstacle::Waiting(format!(
            "waiting for the PVCs of an earlier KvCluster named {name} to be deleted"
        )));
    }
    let kept = claims.iter().map(ClaimFacts::of).filter(|claim| claim.is_bound);
    let kept: BTreeSet<String> = kept.filter_map(|claim| claim.cluster_id).collect();
    let ids: Vec<&str> = kept.iter().map(String::as_str).collect();
    let id = match *ids {
        [] => parse(&uid.replace('-', ""))?,
        [id] => parse(id)?,
        _ => {
            return Err(Obstacle::Failed(format!(
                "the PVCs labeled {CLUSTER_LABEL}={name} belong to {} different clusters ({}); \
                 delete the PVCs that you no longer need",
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

/// Whether a PVC is terminating, or will be garbage-collected with an earlier KvCluster.
fn is_ending(claim: &PersistentVolumeClaim, uid: &str) -> bool {
    let mut owners = claim.owner_references().iter();
    claim.metadata.deletion_timestamp.is_some()
        || owners.any(|owner| owner.kind == KvCluster::kind(&()) && owner.uid != uid)
}

fn noted(cluster: &KvCluster) -> Option<&str> {
    cluster.status.as_ref()?.cluster_id.as_deref()
}

fn parse(id: &str) -> Result<ClusterId, Obstacle> {
    let wrong = || format!("`{id}` is not a valid cluster ID: expected 32 hexadecimal digits");
    id.parse().map_err(|_| Obstacle::Failed(wrong()))
}
