//! Shell. Takes a pod from creation to deletion, in place of the scheduler and the kubelet.

use std::sync::Arc;

use serde_json::{Value, json};
use tokio::sync::watch;

use crate::api::text;
use crate::kubelet::{Kubelet, ROUTER_NODE, node_of};
use crate::pod::{Pod, component};
use crate::{job, router, shard};

/// An image tag, node selector value or storage class that can never be satisfied.
pub(crate) const NOWHERE: &str = "nowhere";

/// Spawns a task that runs the pod until it is deleted.
pub(crate) fn start(kubelet: Arc<Kubelet>, changes: watch::Receiver<Value>) {
    let mut pod = Pod::new(kubelet, changes);
    tokio::spawn(async move {
        if let Err(error) = run(&mut pod).await {
            pod.kubelet
                .auditor
                .record_violation(&pod.object, &format!("the kubelet failed: {error:#}"));
        }
    });
}

async fn run(pod: &mut Pod) -> anyhow::Result<()> {
    let spec = &pod.object["spec"];
    let container = &spec["containers"][0];
    let mut selectors = spec["nodeSelector"].as_object().into_iter().flatten();
    // The API server normalizes a request for 1000 CPUs to `1k`.
    let is_large = text(&container["resources"]["requests"]["cpu"]).ends_with('k');
    if is_large || selectors.any(|(_, value)| *value == NOWHERE) {
        let condition = json!({
            "type": "PodScheduled",
            "status": "False",
            "reason": "Unschedulable",
            "message": "0/1 nodes are available",
        });
        pod.report_status(json!({ "conditions": [condition] })).await?;
        // An unscheduled pod is deleted without a kubelet's confirmation.
        while pod.wait_is_live().await {}
        return Ok(());
    }
    let lacks_image = text(&container["image"]).contains(NOWHERE);
    let mut pvc_uid = None;
    if component(&pod.object) == "node" {
        let Some(uid) = shard::wait_for_pvc(pod).await? else { return Ok(()) };
        pvc_uid = Some(uid);
    }
    pod.bind(&pvc_uid.as_deref().map_or(ROUTER_NODE.to_owned(), node_of)).await?;
    if lacks_image {
        pod.report_waiting("ErrImagePull", "no such image").await?;
        while pod.wait_is_live().await {}
    } else if let Some(pvc_uid) = pvc_uid {
        shard::run(pod, &pvc_uid).await?;
    } else if matches!(component(&pod.object), "backup" | "restore") {
        job::run(pod).await?;
    } else if component(&pod.object) == "archiver" {
        // Only the sweep has one, and its routers serve no data to archive.
        while pod.wait_is_live().await {}
    } else if pod.is_in_drill() {
        router::run(pod).await?;
    } else {
        router::serve_tls_reports(pod).await?;
    }
    // The process has exited, so complete the deletion as a kubelet would.
    let options = json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": pod.uid } });
    pod.kubelet.api.delete(&pod.path(), &options).await
}
