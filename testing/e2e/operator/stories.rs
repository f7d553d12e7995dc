//! Shell. Scenarios that go beyond changing one field of the spec. Each disturbs a three-shard
//! cluster or its environment, and the cluster must end up in its original state.

use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context, ensure};
use e2e::{http, wait};
use serde_json::json;

use crate::api::within;
use crate::bench::{Bench, CLUSTER};

/// The API path of the storage class that the cluster's PVCs use.
const CLASS: &str = "/apis/storage.k8s.io/v1/storageclasses/bench";
/// How long the operator may take to notice that the API server is silent, or is back.
const ANSWERS_WITHIN: Duration = Duration::from_secs(60);

/// A scripted scenario of the sweep.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Story {
    MadeAnew,
    Evictions,
    NoGrowth,
    Silence,
}

pub(crate) const STORIES: [(&str, Story); 4] = [
    ("a cluster that is deleted and made anew at once", Story::MadeAnew),
    ("evictions while a server starts, and while one is broken", Story::Evictions),
    ("volumes that cannot grow, and a wish that is taken back", Story::NoGrowth),
    ("an API server that never answers", Story::Silence),
];

impl Bench {
    pub(crate) async fn live_through(&self, story: Story) -> anyhow::Result<()> {
        match story {
            Story::MadeAnew => self.make_anew().await,
            Story::Evictions => self.try_evictions().await,
            Story::NoGrowth => self.refuse_growth().await,
            Story::Silence => self.fall_silent().await,
        }
    }

    /// Recreates the cluster while the objects of the deleted one still exist.
    async fn make_anew(&self) -> anyhow::Result<()> {
        let old = self.resource().await?;
        self.api.delete(&self.path(), &json!({})).await?;
        self.create(CLUSTER, &old["spec"]).await?;
        let uid = self.resource().await?["metadata"]["uid"].clone();
        ensure!(uid != old["metadata"]["uid"], "the old cluster still exists");
        // The new cluster's status must not describe the old pods.
        self.comes("a status", &self.path(), |new| new["status"]["phase"].is_string()).await?;
        let told = self.resource().await?["status"].clone();
        ensure!(told["readyReplicas"] != 3, "the status describes the old cluster: {told}");
        // The new cluster must create its own objects instead of reusing the old ones.
        let secret = within(&self.namespace, "secrets", &format!("{CLUSTER}-internal"));
        self.comes("a token of its own", &secret, |secret| {
            secret["metadata"]["ownerReferences"][0]["uid"] == uid
        })
        .await
    }

    /// No storage pod may be evicted while one is starting. A broken pod may always be evicted.
    async fn try_evictions(&self) -> anyhow::Result<()> {
        let (server, other) = (format!("{CLUSTER}-0"), format!("{CLUSTER}-1"));
        self.tell_pod(&server, false, false).await?;
        self.wait_budget(0, 2).await?;
        for pod in [&server, &other] {
            ensure!(!self.may_evict(pod).await?, "{pod} is evictable while {server} starts");
        }
        self.tell_pod(&server, true, false).await?;
        self.wait_budget(1, 2).await?;
        ensure!(self.may_evict(&server).await?, "{server} is broken but not evictable");
        ensure!(!self.may_evict(&other).await?, "{other} is evictable while {server} is down");
        self.tell_pod(&server, true, true).await?;
        self.wait_budget(1, 3).await?;
        ensure!(self.may_evict(&other).await?, "{other} is not evictable in a healthy cluster");
        Ok(())
    }

    /// Sets the results of a storage pod's startup and readiness probes, in place of its kubelet.
    async fn tell_pod(&self, pod: &str, is_started: bool, is_ready: bool) -> anyhow::Result<()> {
        let path = within(&self.namespace, "pods", pod);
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
    async fn wait_budget(&self, away: u32, ready: u32) -> anyhow::Result<()> {
        let path = within(&self.namespace, "poddisruptionbudgets", &format!("{CLUSTER}-nodes"));
        let what = format!("{away} pods may be unavailable, {ready} are ready");
        self.comes(&what, &path, |budget| {
            budget["spec"]["maxUnavailable"] == away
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
        self.comes("the reverted size is observed", &self.path(), |cluster| {
            cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"]
        })
        .await?;
        self.api.merge(CLASS, &growing(true)).await.map(drop)
    }

    /// While the API server does not respond, the operator must report that it is unready and keep
    /// running. Afterwards it must resume reconciling.
    async fn fall_silent(&self) -> anyhow::Result<()> {
        let starts = self.operator.starts.load(Ordering::Relaxed);
        self.proxy.silence(true);
        self.patch_spec(json!({ "router": { "replicas": 2 } })).await?;
        let trouble = self.answers("/readyz", 503).await?;
        ensure!(trouble.contains("nothing has got through"), "unexpected response: {trouble}");
        // The liveness probe must pass, because a restart would not help.
        self.answers("/healthz", 200).await?;
        self.proxy.silence(false);
        self.answers("/readyz", 200).await?;
        let routers = within(&self.namespace, "deployments", &format!("{CLUSTER}-router"));
        self.comes("reconciling resumes", &routers, |routers| routers["spec"]["replicas"] == 2)
            .await?;
        let now = self.operator.starts.load(Ordering::Relaxed);
        ensure!(now == starts, "the operator restarted");
        self.patch_spec(json!({ "router": { "replicas": 1 } })).await
    }

    /// Waits until the operator responds to `path` with this status, and returns the body.
    async fn answers(&self, path: &str, status: u16) -> anyhow::Result<String> {
        let ask = || async {
            let answer = http::request(&self.metrics, "GET", path, "", b"").await;
            let answer = answer.map_err(|error| format!("{error:#}"))?;
            if answer.status == status { Ok(answer.text()) } else { Err(answer.text()) }
        };
        wait::until(path, ANSWERS_WITHIN, ask).await
    }
}
