//! Shell. An unschedulable storage pod is named in the status, does not affect the other shards,
//! and can be removed by scaling down.

use std::time::Duration;

use anyhow::ensure;
use serde_json::json;

use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::namespace::scenario;
use crate::harness::nodes;
use crate::harness::pod::has_condition;
use crate::harness::wait;

const DETECTION_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn an_unschedulable_pod_is_reported_and_can_be_removed() -> anyhow::Result<()> {
    scenario("unschedulable", |namespace| {
        let nodes = nodes::names(namespace.settings)?.len();
        let mut spec = small(nodes);
        // Allow one storage pod per node, so that the next one is unschedulable.
        spec["node"] = json!({ "affinity": { "podAntiAffinity": {
            "requiredDuringSchedulingIgnoredDuringExecution": [{
                "topologyKey": "kubernetes.io/hostname",
                "labelSelector": { "matchLabels": {
                    "ringkv.dev/cluster": "demo",
                    "app.kubernetes.io/component": "node",
                } },
            }],
        } } });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.scale(nodes + 1)?;
        let unschedulable = cluster.shard(nodes);
        wait::until("the pod is unschedulable", DETECTION_TIMEOUT, || {
            let pod = cluster.pod(&unschedulable)?;
            ensure!(has_condition(&pod, "PodScheduled", "False"), "{}", pod["status"]);
            Ok(())
        })?;
        cluster.wait("the condition names the pod", DETECTION_TIMEOUT, |resource| {
            resource["status"]["conditions"].to_string().contains(&unschedulable)
        })?;
        ensure!(has_condition(&cluster.get()?, "Available", "True"), "the cluster is unavailable");
        cluster.require_replies(&[("SET a 1", "OK"), ("GET a", "1")])?;

        cluster.scale(nodes)?;
        cluster.wait_settled(nodes)?;
        cluster.wait_pvcs(0..nodes)
    })
}
