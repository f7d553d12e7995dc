//! Shell. A pod object on the API server: watches it, binds it to a node and reports its status.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::api::{namespaced_path, text};
use crate::kubelet::Kubelet;

/// Interval between polls of a pod's PVC, Secrets and process.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The name prefix of the namespaces in which drills run.
pub(crate) const DRILL_NAMESPACE: &str = "drill-";

/// A pod that the test's kubelet manages.
pub(crate) struct Pod {
    pub(crate) kubelet: Arc<Kubelet>,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    /// The first observed version of the object. A pod's spec does not change.
    pub(crate) object: Value,
    changes: watch::Receiver<Value>,
}

impl Pod {
    pub(crate) fn new(kubelet: Arc<Kubelet>, changes: watch::Receiver<Value>) -> Self {
        let object = changes.borrow().clone();
        let [namespace, name, uid] =
            ["namespace", "name", "uid"].map(|field| text(&object["metadata"][field]));
        Self { kubelet, namespace, name, uid, object, changes }
    }

    /// Whether the pod belongs to a drill, which imitates Kubernetes more closely at a higher cost.
    pub(crate) fn is_in_drill(&self) -> bool {
        self.namespace.starts_with(DRILL_NAMESPACE)
    }

    /// The directory for the pod's own files.
    pub(crate) fn directory(&self) -> anyhow::Result<PathBuf> {
        self.kubelet.directory(&format!("pods/{}", self.uid))
    }

    /// Waits for a change or one poll interval. Returns `false` once the pod is terminating or
    /// gone.
    pub(crate) async fn wait_is_live(&mut self) -> bool {
        let changed = tokio::time::timeout(POLL_INTERVAL, self.changes.changed()).await;
        !matches!(changed, Ok(Err(_)))
            && !self.changes.borrow()["metadata"]["deletionTimestamp"].is_string()
    }

    /// Waits until the pod is gone from the API server.
    pub(crate) async fn wait_until_gone(&mut self) {
        while self.changes.changed().await.is_ok() {}
    }

    pub(crate) fn latest(&self) -> Value {
        self.changes.borrow().clone()
    }

    pub(crate) async fn bind(&self, node: &str) -> anyhow::Result<()> {
        if self.object["spec"]["nodeName"].is_string() {
            return Ok(());
        }
        let binding = json!({
            "apiVersion": "v1",
            "kind": "Binding",
            "metadata": { "name": self.name },
            "target": { "apiVersion": "v1", "kind": "Node", "name": node },
        });
        match self.kubelet.api.create(&format!("{}/binding", self.path()), &binding).await {
            // The pod was deleted before it could be scheduled.
            Err(_) if self.kubelet.api.find(&self.path()).await?.is_none() => Ok(()),
            result => result,
        }
    }

    /// Patches the pod's status. Does nothing if the pod has been deleted or replaced.
    pub(crate) async fn report_status(&self, status: Value) -> anyhow::Result<()> {
        let patch = json!({ "metadata": { "uid": self.uid }, "status": status });
        match self.kubelet.api.merge(&format!("{}/status", self.path()), &patch).await {
            Err(error) if format!("{error:#}").contains("onflict") => Ok(()),
            result => result.map(drop).context("update the status of a pod"),
        }
    }

    pub(crate) async fn report_waiting(&self, reason: &str, message: &str) -> anyhow::Result<()> {
        let state = json!({ "waiting": { "reason": reason, "message": message } });
        let container = self.container(&state, false, 0);
        self.report_status(json!({ "phase": "Pending", "containerStatuses": [container] })).await
    }

    pub(crate) async fn report_running(
        &self,
        address: &str,
        is_ready: bool,
        restarts: u32,
    ) -> anyhow::Result<()> {
        let ready = if is_ready { "True" } else { "False" };
        self.report_status(json!({
            "phase": "Running",
            "podIP": address,
            "podIPs": [{ "ip": address }],
            "conditions": [
                { "type": "PodScheduled", "status": "True" },
                { "type": "ContainersReady", "status": ready },
                { "type": "Ready", "status": ready },
            ],
            "containerStatuses": [self.container(&json!({ "running": {} }), is_ready, restarts)],
        }))
        .await
    }

    pub(crate) async fn report_exit(&self, code: i32, message: &str) -> anyhow::Result<()> {
        let phase = if code == 0 { "Succeeded" } else { "Failed" };
        let state = json!({ "terminated": { "exitCode": code, "message": message } });
        self.report_status(json!({
            "phase": phase,
            "conditions": [{ "type": "Ready", "status": "False" }],
            "containerStatuses": [self.container(&state, false, 0)],
        }))
        .await
    }

    fn container(&self, state: &Value, is_ready: bool, restarts: u32) -> Value {
        let container = &self.object["spec"]["containers"][0];
        json!({
            "name": container["name"],
            "image": container["image"],
            "imageID": "",
            "ready": is_ready,
            "started": is_ready,
            "restartCount": restarts,
            "state": state,
        })
    }

    pub(crate) fn path(&self) -> String {
        namespaced_path(&self.namespace, "pods", &self.name)
    }
}

/// The component that a pod or Job belongs to, such as `node`, `router` or `backup`.
pub(crate) fn component(object: &Value) -> &str {
    object["metadata"]["labels"]["app.kubernetes.io/component"].as_str().unwrap_or_default()
}
