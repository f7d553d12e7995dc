//! Shell. The lifecycle of a Helm-managed cluster: `--wait` reflects real readiness. An upgrade
//! keeps fields that kubectl set, and keeps the replication factor if the values omit `copies`. One
//! that fails can be rolled back.

use anyhow::ensure;
use serde_json::{Value, json};

use super::volumes::can_grow;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition};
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
        let status = &cluster.wait_settled(3)?["status"];
        ensure!(status["copies"] == "3/3", "{status}");

        values["copies"] = json!(1);
        values["replaceAfterSeconds"] = json!(10);
        run(namespace, "upgrade", &values, &[])?;
        cluster.wait("the replicas are deleted", SETTLE_TIMEOUT, |resource| {
            resource["status"]["copies"] == "1/1" && has_condition(resource, "Ready", "True")
        })?;
        cluster.wait_warning("ReplicationFactorLowered")?;
        cluster.require_replies(&[("GET a", "1")])
    })
}

#[test]
fn a_larger_size_with_a_mistyped_selector_is_rolled_back_without_a_restart() -> anyhow::Result<()> {
    scenario("helm-rollback", |namespace| {
        if !can_grow(namespace)? {
            stages::skips::record("the default storage class does not allow volume expansion");
            return Ok(());
        }
        let cluster = Cluster::existing(namespace, "demo");
        let wait_message = |text: &str| {
            cluster.wait(text, SETTLE_TIMEOUT, |resource| {
                condition(resource, "Degraded")
                    .is_some_and(|found| found.to_string().contains(text))
            })
        };
        let mut values = json!({ "replicas": 1, "storage": { "size": "256Mi" } });
        run(namespace, "install", &values, &["--wait", "--timeout=120s"])?;
        cluster.require_replies(&[("SET a 1", "OK")])?;
        let pod = cluster.pod("demo-0")?;

        values["storage"]["size"] = json!("512Mi");
        values["node"] = json!({ "nodeSelector": { "example.com/disk": "sdd" } });
        run(namespace, "upgrade", &values, &[])?;
        wait_message("no node matches its nodeSelector")?;
        cluster.wait("the volume has grown", SETTLE_TIMEOUT, |resource| {
            resource["status"]["volumeSize"] == "512Mi"
        })?;
        let release = ["rollback", "demo", "--namespace", &namespace.name, "--wait"];
        helm(namespace.settings, &release)?;
        wait_message("asks for 256Mi, but the volumes have up to 512Mi")?;
        cluster.scale(2)?;
        let status = &cluster.wait_settled(2)?["status"];
        ensure!(status["volumeSize"] == "512Mi", "the new volume is smaller: {status}");
        ensure!(cluster.pod("demo-0")?["metadata"]["uid"] == pod["metadata"]["uid"]);
        cluster.require_replies(&[("GET a", "1")])?;

        cluster.patch_spec(&json!({ "node": values["node"] }))?;
        wait_message("skip-node-check=true")?;
        cluster.kubectl.run(&[
            "annotate",
            "kvcluster",
            "demo",
            "ringkv.dev/skip-node-check=true",
        ])?;
        wait_message("it cannot be scheduled").map(drop)
    })
}

/// Installs or upgrades the release `demo` with exactly these values, and without a password.
fn run(namespace: &Namespace, verb: &str, values: &Value, flags: &[&str]) -> anyhow::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), values.to_string())?;
    let file = file.path().display().to_string();
    let release = [verb, "demo", "charts/kvcluster", "--namespace", &namespace.name];
    helm(
        namespace.settings,
        &[&release[..], &["--values", &file, "--set=auth.enabled=false"], flags].concat(),
    )
    .map(drop)
}
