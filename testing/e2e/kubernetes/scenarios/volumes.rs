//! Shell. Volumes expand if the storage class allows it, and PVCs follow the retention policy.

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::{secrets, wait};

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

#[test]
fn credentials_are_kept_whenever_the_volumes_are() -> anyhow::Result<()> {
    scenario("kept-credentials", |namespace| {
        let kubectl = &namespace.kubectl;
        let credentials = || {
            [("demo-auth", "password"), ("demo-internal", "token"), ("demo-ca", "ca.crt")]
                .into_iter()
                .map(|(name, key)| secrets::text(kubectl, name, key))
                .collect::<anyhow::Result<Vec<String>>>()
        };
        let set_policy = |cluster: &Cluster, policy: &str| {
            cluster.patch_spec(&json!({ "pvcRetentionPolicy": { "whenDeleted": policy } }))?;
            wait::until(&format!("the owners follow {policy}"), SETTLE_TIMEOUT, || {
                let secrets = ["secret/demo-auth", "secret/demo-ca", "secret/demo-ca-keys"];
                let others = ["secret/demo-internal", "pvc/data-demo-0"];
                for object in kubectl.list(&[&secrets[..], &others].concat())? {
                    let is_owned = object["metadata"]["ownerReferences"][0].is_object();
                    ensure!(is_owned == (policy == "Delete"), "{}", object["metadata"]);
                }
                Ok(())
            })
        };
        let wait_left = |cluster: &Cluster, n_secrets: usize| {
            wait::until("the cluster's objects are collected", SETTLE_TIMEOUT, || {
                let n_left = kubectl.list(&["secrets,pods", &cluster.selector()])?.len();
                ensure!(n_left == n_secrets, "{n_left} Secrets and pods are left");
                Ok(())
            })
        };
        let mut spec = small(1);
        (spec["auth"], spec["tls"]) = (json!({}), json!({}));
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        let before = credentials()?;
        set_policy(&cluster, "Delete")?;
        set_policy(&cluster, "Retain")?;
        cluster.delete()?;
        wait_left(&cluster, 4)?;

        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_condition("Tls", "True", SETTLE_TIMEOUT)?;
        ensure!(credentials()? == before, "the recreated cluster has other credentials");
        set_policy(&cluster, "Delete")?;
        cluster.delete()?;
        wait_left(&cluster, 0)
    })
}

pub(super) fn can_grow(namespace: &Namespace) -> anyhow::Result<bool> {
    let classes = Kubectl::cluster(namespace.settings).list(&["storageclasses"])?;
    let mark = "storageclass.kubernetes.io/is-default-class";
    let default = classes.iter().find(|class| class["metadata"]["annotations"][mark] == "true");
    let default: &Value = default.context("there is no default storage class")?;
    Ok(default["allowVolumeExpansion"] == true)
}
