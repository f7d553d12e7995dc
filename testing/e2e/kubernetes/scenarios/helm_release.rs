//! Shell. The lifecycle of a Helm-managed cluster: `--wait` reflects real readiness. An upgrade
//! keeps fields that kubectl set, and keeps the replication factor if the values omit `copies`.

use anyhow::ensure;
use serde_json::{Value, json};

use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::helm::helm;
use crate::harness::namespace::{Namespace, scenario};
use crate::harness::nodes;
use crate::harness::pod::has_condition;
use crate::harness::pool::Pool;

/// A user ID from the range that OpenShift assigns to a namespace.
const ARBITRARY_USER: u32 = 1_000_680_000;

#[test]
fn helm_waits_for_ready_and_an_upgrade_keeps_the_replication_factor() -> anyhow::Result<()> {
    scenario("helm-release", |namespace| {
        let (cluster, pool) = (Cluster::existing(namespace, "demo"), Pool::of(namespace, &[])?);
        let user = json!({ "runAsUser": ARBITRARY_USER, "fsGroup": ARBITRARY_USER });
        let class = if namespace.settings.own_cluster { "memory" } else { "" };
        let mut values = json!({
            "copies": 3,
            "storage": { "size": "20Gi", "class": class },
            "node": { "nodeSelector": pool.selector(), "securityContext": user },
            "router": { "replicas": 1, "securityContext": user },
        });
        let installed = run(namespace, "install", &values, &["--wait", "--timeout=8s"]);
        ensure!(installed.is_err(), "helm succeeded although no storage pod is scheduled");
        cluster.wait_condition("Ready", "False", SETTLE_TIMEOUT)?;
        nodes::names(namespace.settings)?.iter().try_for_each(|node| pool.add(node))?;
        run(namespace, "upgrade", &values, &["--wait", "--timeout=120s"])?;
        let resource = cluster.get()?;
        ensure!(has_condition(&resource, "Ready", "True"), "{}", resource["status"]);
        cluster.require_replies(&[("SET a 1", "OK")])?;
        for pod in cluster.pods("node")?.values().chain(cluster.pods("router")?.values()) {
            let context = &pod["spec"]["securityContext"];
            let is_given = context["runAsUser"] == ARBITRARY_USER;
            ensure!(is_given && context["runAsGroup"].is_null(), "{context}");
        }

        cluster.patch_spec(&json!({ "paused": true }))?;
        values["copies"] = Value::Null;
        run(namespace, "upgrade", &values, &[])?;
        let spec = &cluster.get()?["spec"];
        ensure!(spec["paused"] == true && spec["copies"].is_null(), "{spec}");
        cluster.patch_spec(&json!({ "paused": false }))?;
        cluster.wait_warning("ReplicationFactorKept")?;
        let status = &cluster.wait_settled(3)?["status"];
        ensure!(status["copies"] == "3/3", "{status}");

        values["copies"] = json!(1);
        run(namespace, "upgrade", &values, &["--wait", "--timeout=120s"])?;
        let status = &cluster.get()?["status"];
        ensure!(status["copies"] == "1/1", "{status}");
        cluster.wait_warning("ReplicationFactorLowered")?;
        cluster.require_replies(&[("GET a", "1")])
    })
}

/// Installs or upgrades the release `demo` with exactly these values.
fn run(namespace: &Namespace, verb: &str, values: &Value, flags: &[&str]) -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), values.to_string())?;
    let file = file.path().display().to_string();
    let release = [verb, "demo", "charts/kvcluster", "--namespace", &namespace.name];
    helm(namespace.settings, &[&release[..], &["--values", &file], flags].concat()).map(drop)
}
