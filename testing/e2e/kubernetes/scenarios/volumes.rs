//! Shell. Volumes expand if the storage class allows it, and PVCs follow the retention policy.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::wait;

#[test]
fn volumes_expand_if_the_storage_class_allows_it() -> anyhow::Result<()> {
    scenario("growth", |namespace| {
        if !can_grow(namespace)? {
            stages::skips::record("the default storage class does not allow volume expansion");
            return Ok(());
        }
        let cluster = Cluster::start(namespace, "demo", &small(2))?;
        cluster.patch_spec(&json!({ "storage": { "size": "512Mi" } }))?;
        wait::until("the volumes are expanded", SETTLE_TIMEOUT, || {
            let pvcs = namespace.kubectl.list(&["persistentvolumeclaims"])?;
            let sizes: Vec<&Value> =
                pvcs.iter().map(|pvc| &pvc["status"]["capacity"]["storage"]).collect();
            ensure!(sizes == ["512Mi", "512Mi"], "{sizes:?}");
            Ok(())
        })?;
        cluster.wait_settled(2)?;
        // Pods that join later get the new size too.
        cluster.scale(3)?;
        cluster.wait_settled(3)?;
        let pvc = namespace.kubectl.get(&["persistentvolumeclaim", "data-demo-2"])?;
        let size = &pvc["spec"]["resources"]["requests"]["storage"];
        ensure!(size == "512Mi", "the new volume has {size}");
        Ok(())
    })
}

#[test]
fn pvcs_follow_the_retention_policy() -> anyhow::Result<()> {
    scenario("retention", |namespace| {
        let mut spec = small(2);
        spec["pvcRetentionPolicy"] = json!({ "whenScaled": "Retain", "whenDeleted": "Retain" });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.require_replies(&[("SET a 1", "OK")])?;
        cluster.scale(1)?;
        cluster.wait_settled(1)?;
        cluster.wait_pvcs(0..2)?;
        cluster.delete()?;
        wait::until("the storage pods are gone", SETTLE_TIMEOUT, || {
            let pods = cluster.pods("node")?;
            ensure!(pods.is_empty(), "{:?}", pods.keys());
            Ok(())
        })?;
        cluster.wait_pvcs(0..2)?;

        // The recreated cluster finds its data. The second PVC belongs to a removed shard.
        spec["replicas"] = json!(1);
        spec["pvcRetentionPolicy"] = json!({ "whenDeleted": "Delete" });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.require_replies(&[("GET a", "1")])?;
        cluster.scale(2)?;
        cluster.wait_settled(2)?;
        cluster.delete()?;
        cluster.wait_pvcs(0..0)
    })
}

pub(super) fn can_grow(namespace: &Namespace) -> anyhow::Result<bool> {
    let classes = Kubectl::cluster(namespace.settings).list(&["storageclasses"])?;
    let mark = "storageclass.kubernetes.io/is-default-class";
    let default = classes.iter().find(|class| class["metadata"]["annotations"][mark] == "true");
    let default: &Value = default.context("there is no default storage class")?;
    Ok(default["allowVolumeExpansion"] == true)
}
