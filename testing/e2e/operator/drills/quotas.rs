//! Shell. Changes that a ResourceQuota refuses. The status must name the quota, and the cluster
//! must keep serving.

use anyhow::ensure;
use serde_json::{Value, json};

use super::installation::{Installation, until};
use super::profile::SHARDS;
use crate::lock;

const QUOTA: &str = "team-quota";

/// A storage pod must not be restarted if its successor would be refused.
pub(super) async fn restart(it: &Installation) -> anyhow::Result<()> {
    let pods = it.pod_uids(&["node"]).await?;
    set_quota(it, json!({ "requests.cpu": "1" })).await?;
    it.bench.patch_spec(json!({ "node": { "resources": { "requests": { "cpu": "2" } } } })).await?;
    wait_blocked(it).await?;
    it.bench.require_quiet().await?;
    ensure!(it.pod_uids(&["node"]).await? == pods, "a storage pod was restarted");
    // This is just enough for the three updated pods and the router.
    set_quota(it, json!({ "requests.cpu": "6100m" })).await
}

/// A quota on CPU limits refuses the backup's pod, which has none by default.
pub(super) async fn backup(it: &Installation) -> anyhow::Result<()> {
    it.back_up().await?;
    set_quota(it, json!({ "limits.cpu": "4" })).await?;
    it.start_backup().await?;
    it.wait_condition("BackedUp", "False", QUOTA).await?;
    it.bench.patch_spec(json!({ "backup": { "resources": { "limits": { "cpu": "1" } } } })).await?;
    it.wait_healthy().await?;
    it.back_up().await
}

/// A full quota refuses first another router, and then the PVC of another shard.
pub(super) async fn scaling(it: &Installation) -> anyhow::Result<()> {
    set_quota(it, json!({ "pods": (SHARDS + 1).to_string() })).await?;
    it.bench.patch_spec(json!({ "router": { "replicas": 2 } })).await?;
    wait_blocked(it).await?;
    it.bench.patch_spec(json!({ "router": { "replicas": 1 } })).await?;
    it.wait_healthy().await?;

    set_quota(it, json!({ "pods": "10", "requests.storage": format!("{SHARDS}Gi") })).await?;
    it.bench.patch_spec(json!({ "replicas": SHARDS + 1 })).await?;
    wait_blocked(it).await?;
    it.bench.patch_spec(json!({ "replicas": SHARDS })).await
}

/// The quota lets only one volume grow. Setting the size back as advised must end the stall.
pub(super) async fn volumes(it: &Installation) -> anyhow::Result<()> {
    set_quota(it, json!({ "requests.storage": format!("{}Gi", SHARDS + 1) })).await?;
    it.bench.patch_spec(json!({ "storage": { "size": "2Gi" } })).await?;
    until("a volume has grown", async || {
        let pvcs = it.list("persistentvolumeclaims").await?;
        ensure!(pvcs.iter().any(|pvc| pvc["status"]["capacity"]["storage"] == "2Gi"), "none has");
        Ok(())
    })
    .await?;
    wait_blocked(it).await?;
    let size = it.bench.resource().await?["status"]["volumeSize"].take();
    it.bench.patch_spec(json!({ "storage": { "size": size } })).await
}

async fn wait_blocked(it: &Installation) -> anyhow::Result<()> {
    let message = it.wait_condition("Degraded", "True", QUOTA).await?;
    lock(&it.remedies).push(message);
    it.wait_serving().await
}

/// Sets these limits, and waits until the API server enforces them.
async fn set_quota(it: &Installation, hard: Value) -> anyhow::Result<()> {
    let api = &it.bench.api;
    let path = it.path("resourcequotas", QUOTA);
    let quota = json!({ "metadata": { "name": QUOTA }, "spec": { "hard": hard } });
    if !api.merge(&path, &quota).await? {
        api.create(&it.path("resourcequotas", ""), &quota).await?;
    }
    until("the quota is in force", async || {
        let status = api.get(&path).await?["status"].take();
        ensure!(status["hard"] == hard, "its status is {status}");
        Ok(())
    })
    .await
}
