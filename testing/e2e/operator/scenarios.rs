//! Shell. Scenarios that go beyond changing one field of the spec. Each disturbs a three-shard
//! cluster or its environment, and the cluster must end up in its original state.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::{http, wait};
use serde_json::json;

use crate::api::namespaced_path;
use crate::bench::{Bench, CLUSTER};

/// The API path of the storage class that the cluster's PVCs use.
const CLASS: &str = "/apis/storage.k8s.io/v1/storageclasses/bench";
/// How long the operator may take to notice that the API server is silent, or is back.
const PROBE_TIMEOUT: Duration = Duration::from_secs(60);

/// A scripted scenario of the sweep.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Scenario {
    Recreate,
    Evictions,
    NoGrowth,
    Silence,
}

pub(crate) const SCENARIOS: [(&str, Scenario); 4] = [
    ("a cluster that is deleted and immediately recreated", Scenario::Recreate),
    ("evictions while a pod is starting or broken", Scenario::Evictions),
    ("a volume expansion that is refused and then reverted", Scenario::NoGrowth),
    ("an unresponsive API server", Scenario::Silence),
];

impl Bench {
    pub(crate) async fn run_scenario(&self, scenario: Scenario) -> anyhow::Result<()> {
        match scenario {
            Scenario::Recreate => self.recreate().await,
            Scenario::Evictions => self.try_evictions().await,
            Scenario::NoGrowth => self.refuse_growth().await,
            Scenario::Silence => self.silence_api_server().await,
        }
    }

    /// Recreates the cluster while the objects of the deleted one still exist.
    async fn recreate(&self) -> anyhow::Result<()> {
        let old = self.resource().await?;
        self.api.delete(&self.path(), &json!({})).await?;
        self.create(CLUSTER, &old["spec"]).await?;
        let uid = self.resource().await?["metadata"]["uid"].clone();
        ensure!(uid != old["metadata"]["uid"], "the old cluster still exists");
        // The new cluster's status must not describe the old pods.
        self.wait_for("a status", &self.path(), |new| new["status"]["phase"].is_string()).await?;
        let reported = self.resource().await?["status"].clone();
        ensure!(reported["readyReplicas"] != 3, "the status describes the old cluster: {reported}");
        // The new cluster must create its own objects instead of reusing the old ones.
        let name = format!("{CLUSTER}-saved-credentials");
        let secret = namespaced_path(&self.namespace, "secrets", &name);
        self.wait_for("the new cluster owns the Secret", &secret, |secret| {
            secret["metadata"]["ownerReferences"][0]["uid"] == uid
        })
        .await
    }

    /// No storage pod may be evicted while one is starting. A broken pod may always be evicted.
    async fn try_evictions(&self) -> anyhow::Result<()> {
        let (pod_name, other) = (format!("{CLUSTER}-0"), format!("{CLUSTER}-1"));
        self.set_pod_probes(&pod_name, false, false).await?;
        self.wait_budget(0, 2).await?;
        for pod in [&pod_name, &other] {
            ensure!(!self.may_evict(pod).await?, "{pod} is evictable while {pod_name} starts");
        }
        self.set_pod_probes(&pod_name, true, false).await?;
        self.wait_budget(1, 2).await?;
        ensure!(self.may_evict(&pod_name).await?, "{pod_name} is broken but not evictable");
        ensure!(!self.may_evict(&other).await?, "{other} is evictable while {pod_name} is down");
        self.set_pod_probes(&pod_name, true, true).await?;
        self.wait_budget(1, 3).await?;
        ensure!(self.may_evict(&other).await?, "{other} is not evictable in a healthy cluster");
        Ok(())
    }

    /// Sets the results of a storage pod's startup and readiness probes, in place of its kubelet.
    async fn set_pod_probes(
        &self,
        pod: &str,
        is_started: bool,
        is_ready: bool,
    ) -> anyhow::Result<()> {
        let path = namespaced_path(&self.namespace, "pods", pod);
        let mut status = self.api.get(&path).await?["status"].clone();
        let truth = if is_ready { "True" } else { "False" };
        for condition in status["conditions"].as_array_mut().context("no conditions")? {
            if condition["type"] != "PodScheduled" {
                condition["status"] = json!(truth);
            }
        }
        let container = &mut status["containerStatuses"][0];
        container["started"] = json!(is_started);
        container["ready"] = json!(is_ready);
        let known = self.api.merge(&format!("{path}/status"), &json!({ "status": status })).await?;
        ensure!(known, "{pod} is gone");
        Ok(())
    }

    /// Waits until the disruption budget has this `maxUnavailable` and this number of healthy pods.
    async fn wait_budget(&self, max_unavailable: u32, ready: u32) -> anyhow::Result<()> {
        let path =
            namespaced_path(&self.namespace, "poddisruptionbudgets", &format!("{CLUSTER}-nodes"));
        let what = format!("{max_unavailable} pods may be unavailable, {ready} are ready");
        self.wait_for(&what, &path, |budget| {
            budget["spec"]["maxUnavailable"] == max_unavailable
                && budget["status"]["observedGeneration"] == budget["metadata"]["generation"]
                && budget["status"]["currentHealthy"] == ready
        })
        .await
    }

    async fn may_evict(&self, pod: &str) -> anyhow::Result<bool> {
        self.api.may_evict(&self.namespace, pod).await
    }

    async fn refuse_growth(&self) -> anyhow::Result<()> {
        let growing = |allowed: bool| json!({ "allowVolumeExpansion": allowed });
        self.api.merge(CLASS, &growing(false)).await?;
        self.patch_spec(json!({ "storage": { "size": "8Gi" } })).await?;
        self.wait_reason("VolumesCannotGrow").await?;
        let had = self.resource().await?["status"]["volumeSize"].clone();
        self.patch_spec(json!({ "storage": { "size": had } })).await?;
        // The operator keeps requesting the larger size until it observes the reverted spec.
        self.wait_for("the reverted size is observed", &self.path(), |cluster| {
            cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"]
        })
        .await?;
        self.api.merge(CLASS, &growing(true)).await.map(drop)
    }

    /// While the API server does not respond, the operator must report that it is unready and keep
    /// running. Afterwards it must resume reconciling.
    async fn silence_api_server(&self) -> anyhow::Result<()> {
        let starts = self.operator.starts.load(Ordering::Relaxed);
        self.proxy.silence(true);
        self.patch_spec(json!({ "router": { "replicas": 2 } })).await?;
        let body = self.wait_for_probe("/readyz", 503).await?;
        ensure!(
            body.contains("the API server has been unreachable"),
            "unexpected response: {body}"
        );
        // The liveness probe must pass, because a restart would not help.
        self.wait_for_probe("/healthz", 200).await?;
        self.proxy.silence(false);
        self.wait_for_probe("/readyz", 200).await?;
        let routers = namespaced_path(&self.namespace, "deployments", &format!("{CLUSTER}-router"));
        self.wait_for("reconciling resumes", &routers, |routers| routers["spec"]["replicas"] == 2)
            .await?;
        let now = self.operator.starts.load(Ordering::Relaxed);
        ensure!(now == starts, "the operator restarted");
        self.patch_spec(json!({ "router": { "replicas": 1 } })).await
    }

    /// Waits until the operator responds to `path` with this status, and returns the body.
    async fn wait_for_probe(&self, path: &str, status: u16) -> anyhow::Result<String> {
        let probe = || async {
            let response = http::request(&self.metrics, "GET", path, "", b"").await;
            let response = response.map_err(|error| format!("{error:#}"))?;
            if response.status == status { Ok(response.text()) } else { Err(response.text()) }
        };
        wait::until(path, PROBE_TIMEOUT, probe).await
    }
}
