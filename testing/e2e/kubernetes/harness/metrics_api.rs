//! Shell. Provides the resource metrics API in place of the Metrics Server. A CRD serves the API,
//! and a thread fills it with the CPU use that the kubelets measure.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::pod;
use super::undo::Undo;

const CRD_NAME: &str = "pods.metrics.k8s.io";
/// A kubelet measures about every ten seconds.
const INTERVAL: Duration = Duration::from_secs(5);

/// Publishes the metrics of a cluster's storage pods while `body` runs.
pub(crate) fn with_metrics(
    cluster: &Cluster,
    body: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let kubectl = Kubectl::cluster(cluster.settings);
    kubectl.apply(&definition())?;
    let _removed = Undo::new("cannot remove the metrics API", move || {
        kubectl.run(&["delete", "customresourcedefinition", CRD_NAME]).map(drop)
    });
    thread::scope(|scope| {
        let (_running, stopped) = mpsc::channel::<()>();
        scope.spawn(move || {
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = publish(cluster) {
                    println!("    cannot publish the metrics: {error:#}");
                }
            }
        });
        body()
    })
}

/// The last CPU use of a storage pod that its kubelet has measured.
pub(crate) fn cpu(cluster: &Cluster, pod: &Value) -> anyhow::Result<Value> {
    let node = pod["spec"]["nodeName"].as_str().context("the pod has no node")?;
    let path = format!("/api/v1/nodes/{node}/proxy/stats/summary?only_cpu_and_memory=true");
    let summary: Value = serde_json::from_str(&cluster.kubectl.raw(&path)?)?;
    let mut pods = summary["pods"].as_array().into_iter().flatten();
    let found = pods.find(|it| it["podRef"]["uid"] == pod::uid(pod));
    let cpu = found.map(|it| it["containers"][0]["cpu"].clone());
    cpu.filter(|it| it["usageNanoCores"].as_u64() > Some(0)).context("the pod is not measured yet")
}

fn publish(cluster: &Cluster) -> anyhow::Result<()> {
    let pods = cluster.pods("node")?;
    let metrics = pods.iter().filter_map(|(name, pod)| {
        let cpu = cpu(cluster, pod).ok()?;
        let owner =
            json!({ "apiVersion": "v1", "kind": "Pod", "name": name, "uid": pod::uid(pod) });
        let usage = json!({ "cpu": format!("{}n", cpu["usageNanoCores"]) });
        Some(json!({
            "apiVersion": "metrics.k8s.io/v1beta1",
            "kind": "PodMetrics",
            "metadata": {
                "name": name,
                "labels": pod["metadata"]["labels"],
                "ownerReferences": [owner],
            },
            "timestamp": cpu["time"],
            "window": "10s",
            "containers": [{ "name": "node", "usage": usage }],
        }))
    });
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": metrics.collect::<Value>() });
    let apply = ["apply", "--server-side", "--validate=false", "--filename=-"];
    cluster.kubectl.feed(&apply, Some(&list.to_string())).map(drop)
}

fn definition() -> Value {
    let schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {
            "name": CRD_NAME,
            "annotations": { "api-approved.kubernetes.io": "unapproved, only for tests" },
        },
        "spec": {
            "group": "metrics.k8s.io",
            "scope": "Namespaced",
            "names": { "plural": "pods", "singular": "podmetrics", "kind": "PodMetrics" },
            "versions": [{
                "name": "v1beta1",
                "served": true,
                "storage": true,
                "schema": { "openAPIV3Schema": schema },
            }],
        },
    })
}
