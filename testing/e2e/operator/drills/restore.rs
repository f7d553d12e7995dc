//! Shell. Restores a cluster from its exported objects, in the manner of Velero.

use std::fs;

use anyhow::{Context, ensure};
use e2e::canonical::Objects;
use serde_json::{Value, json};

use super::installation::{Installation, condition, uid, until};
use super::profile::MEMORY_LIMIT;
use crate::api::text;
use crate::auditor::VolumeFault;
use crate::kubelet::{DISK_LABEL, LABEL, UNPROVISIONED};
use crate::lock;

const PVCS: &str = "persistentvolumeclaims";
const SECRETS: &str = "secrets";

/// The tool that restores an object owns its fields. Settings must be removable all the same.
pub(super) async fn objects(it: &Installation) -> anyhow::Result<()> {
    let objects = export_and_stop(it).await?;
    import(it, &objects).await?;
    it.wait_healthy().await?;

    let pod = json!({ "nodeSelector": null, "resources": null });
    it.bench.patch_spec(json!({ "node": pod, "router": pod })).await?;
    until("the settings are removed", async || {
        for kind in ["statefulsets", "deployments", "cronjobs", "pods"] {
            let specs: String =
                it.list(kind).await?.iter().map(|it| it["spec"].to_string()).collect();
            for setting in [DISK_LABEL, MEMORY_LIMIT] {
                ensure!(!specs.contains(setting), "the {kind} still have {setting}");
            }
        }
        it.require_healthy().await
    })
    .await?;
    it.wait_serving().await?;
    it.back_up().await
}

/// PVCs from snapshots are bound only after the operator has assigned the cluster ID.
pub(super) async fn unbound_pvcs(it: &Installation) -> anyhow::Result<()> {
    let kubelet = &it.bench.kubelet;
    let id = it.bench.resource().await?["status"]["clusterId"].take();
    let mut objects = export_and_stop(it).await?;
    let snapshots = kubelet.directory(&format!("{}/snapshots", it.bench.namespace))?;
    for pvc in objects.get_mut(PVCS).context("no PVCs were exported")? {
        fs::rename(kubelet.volume(&uid(pvc))?, snapshots.join(text(&pvc["metadata"]["name"])))?;
        lock(&kubelet.auditor.volume_faults).insert(uid(pvc), VolumeFault::Deleted);
        pvc["metadata"]["annotations"] = json!({ UNPROVISIONED: "true" });
    }
    kubelet.api.delete(&it.path(PVCS, ""), &json!({})).await?;
    wait_gone(it, PVCS).await?;
    import(it, &objects).await?;
    it.wait_condition("Ready", "False", "").await?;

    for pvc in it.list(PVCS).await? {
        let name = text(&pvc["metadata"]["name"]);
        ensure!(pvc["status"]["phase"] == "Pending", "{name} is already bound");
        fs::rename(snapshots.join(&name), kubelet.volume(&uid(&pvc))?)?;
        let patch = json!({ "metadata": { "annotations": { UNPROVISIONED: null } } });
        kubelet.api.merge(&it.path(PVCS, &name), &patch).await?;
    }
    it.wait_healthy().await?;
    let cluster = it.bench.resource().await?;
    ensure!(cluster["status"]["clusterId"] == id, "the cluster has a new ID");
    ensure!(condition(&cluster, "StartedEmpty").is_null(), "the cluster claims to be empty");
    Ok(())
}

/// Returns the objects of the namespace, and deletes the cluster. Its PVCs are retained.
async fn export_and_stop(it: &Installation) -> anyhow::Result<Objects> {
    let objects = it.bench.api.objects(&it.bench.namespace).await?;
    it.bench.api.delete(&it.bench.path(), &json!({})).await?;
    for kind in objects.keys().filter(|kind| ![PVCS, SECRETS].contains(&kind.as_str())) {
        wait_gone(it, kind).await?;
    }
    // Some Secrets are retained with the PVCs, but a restore must not depend on that.
    let selected = format!("{}?labelSelector={LABEL}", it.path(SECRETS, ""));
    it.bench.api.delete(&selected, &json!({})).await?;
    wait_gone(it, SECRETS).await?;
    Ok(objects)
}

async fn wait_gone(it: &Installation, kind: &str) -> anyhow::Result<()> {
    until(&format!("the cluster's {kind} are gone"), async || {
        let objects = it.list(kind).await?;
        ensure!(objects.iter().all(|it| it["metadata"]["labels"][LABEL].is_null()), "some exist");
        Ok(())
    })
    .await
}

/// Creates the objects that do not exist, and leaves the pods to their controllers. The KvCluster
/// comes last, so that the operator has to adopt every object.
async fn import(it: &Installation, objects: &Objects) -> anyhow::Result<()> {
    let mut kinds: Vec<&str> = objects.keys().map(String::as_str).collect();
    kinds.retain(|kind| *kind != "pods");
    kinds.sort_by_key(|kind| match *kind {
        "kvclusters" => 2,
        "deployments" | "statefulsets" => 1,
        _ => 0,
    });
    for kind in kinds {
        for object in &objects[kind] {
            it.bench.api.create(&it.path(kind, ""), &stripped(object)).await?;
        }
    }
    Ok(())
}

/// Removes the status, the UID, the owners, the field managers, and what Kubernetes has allocated.
fn stripped(original: &Value) -> Value {
    let mut object = original.clone();
    let kept = ["name", "labels", "annotations"].map(|it| (it, original["metadata"][it].clone()));
    object["metadata"] = kept.into_iter().collect();
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(Value::Object(spec)) = object.get_mut("spec")
        && original["spec"]["clusterIP"] != "None"
    {
        spec.retain(|field, _| !["clusterIP", "clusterIPs", "volumeName"].contains(&&**field));
    }
    object
}
