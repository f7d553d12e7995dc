//! Shell. Provides the resource metrics API in place of the Metrics Server. A CRD serves the API,
//! and a thread fills it with the CPU use that the kubelets measure.

use std::collections::HashMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::pod;
use super::undo::Undo;

const CRD_NAME: &str = "pods.metrics.k8s.io";
const INTERVAL: Duration = Duration::from_secs(5);
/// The shortest period over which CPU use is averaged.
const WINDOW_SECONDS: u64 = 10;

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
            let mut meter = Meter::default();
            while stopped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if let Err(error) = publish(cluster, &mut meter) {
                    println!("    cannot publish the metrics: {error:#}");
                }
            }
        });
        body()
    })
}

/// Derives the CPU use of pods from their counters, as the Metrics Server does. The kubelet's own
/// rate is too noisy for an autoscaler.
#[derive(Default)]
pub(crate) struct Meter {
    /// The time and the CPU nanoseconds at which each pod's window began, by its UID.
    windows: HashMap<String, (Timestamp, u64)>,
}

impl Meter {
    /// Returns the end of a storage pod's window and its nanocores in it, and starts the next one.
    /// Fails until a window is complete.
    pub(crate) fn measure(
        &mut self,
        cluster: &Cluster,
        pod: &Value,
    ) -> anyhow::Result<(Timestamp, u64)> {
        let (time, used) = cpu_counter(cluster, pod)?;
        let window = self.windows.entry(pod::uid(pod).to_owned()).or_insert((time, used));
        let seconds = u64::try_from(time.duration_since(window.0).as_secs())?;
        ensure!(seconds >= WINDOW_SECONDS, "the pod has been measured for only {seconds} s");
        let (_, used_before) = std::mem::replace(window, (time, used));
        Ok((time, used.saturating_sub(used_before) / seconds))
    }
}

/// When the kubelet last measured a storage pod, and the CPU nanoseconds that it had used by then.
fn cpu_counter(cluster: &Cluster, pod: &Value) -> anyhow::Result<(Timestamp, u64)> {
    let node = pod["spec"]["nodeName"].as_str().context("the pod has no node")?;
    let path = format!("/api/v1/nodes/{node}/proxy/stats/summary?only_cpu_and_memory=true");
    let summary: Value = serde_json::from_str(&cluster.kubectl.raw(&path)?)?;
    let mut pods = summary["pods"].as_array().into_iter().flatten();
    let found = pods.find(|it| it["podRef"]["uid"] == pod::uid(pod));
    let cpu = &found.context("the kubelet does not know the pod")?["containers"][0]["cpu"];
    let counter = cpu["time"].as_str().zip(cpu["usageCoreNanoSeconds"].as_u64());
    let (time, used) = counter.context("the pod is not measured yet")?;
    Ok((time.parse()?, used))
}

fn publish(cluster: &Cluster, meter: &mut Meter) -> anyhow::Result<()> {
    let pods = cluster.pods("node")?;
    let metrics = pods.iter().filter_map(|(name, pod)| {
        let (time, nanocores) = meter.measure(cluster, pod).ok()?;
        let owner =
            json!({ "apiVersion": "v1", "kind": "Pod", "name": name, "uid": pod::uid(pod) });
        let usage = json!({ "cpu": format!("{nanocores}n") });
        Some(json!({
            "apiVersion": "metrics.k8s.io/v1beta1",
            "kind": "PodMetrics",
            "metadata": {
                "name": name,
                "labels": pod["metadata"]["labels"],
                "ownerReferences": [owner],
            },
            "timestamp": time.to_string(),
            "window": format!("{WINDOW_SECONDS}s"),
            "containers": [{ "name": "node", "usage": usage }],
        }))
    });
    let metrics: Vec<Value> = metrics.collect();
    if metrics.is_empty() {
        return Ok(());
    }
    let list = json!({ "apiVersion": "v1", "kind": "List", "items": metrics });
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
