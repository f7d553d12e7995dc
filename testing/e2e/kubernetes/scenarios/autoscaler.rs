//! Shell. A HorizontalPodAutoscaler can scale a KvCluster through its `/scale` subresource.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::Cluster;
use crate::harness::namespace::scenario;
use crate::harness::pod::has_condition;
use crate::harness::wait;

/// The autoscaler syncs every 15 s.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn an_autoscaler_reads_and_scales() -> anyhow::Result<()> {
    scenario("autoscaler", |namespace| {
        let cluster = Cluster::start(namespace, "demo", &small(1))?;
        let scale = format!(
            "/apis/ringkv.dev/v1alpha1/namespaces/{}/kvclusters/demo/scale",
            namespace.name
        );
        let scale: Value = serde_json::from_str(&namespace.kubectl.raw(&scale)?)?;
        let selector = scale["status"]["selector"].as_str().context("/scale has no selector")?;
        let selected = namespace.kubectl.list(&["pods", "--selector", selector])?.len();
        ensure!(selected == 1, "the selector {selector} selects {selected} pods instead of 1");

        namespace.kubectl.apply(&autoscaler())?;
        cluster.wait_settled(2)?;
        let found = wait::until("the autoscaler sees two pods", SYNC_TIMEOUT, || {
            let found = namespace.kubectl.get(&["horizontalpodautoscaler", "demo"])?;
            let sees = found["status"]["currentReplicas"] == 2;
            ensure!(sees && has_condition(&found, "AbleToScale", "True"), "{}", found["status"]);
            Ok(found)
        })?;
        println!("    {}", found["status"]["conditions"]);
        let invalid = found["status"]["conditions"].to_string().contains("InvalidSelector");
        ensure!(!invalid, "the autoscaler cannot use the selector: {}", found["status"]);
        // Otherwise it would keep scaling while the cluster is being deleted.
        namespace.kubectl.run(&["delete", "horizontalpodautoscaler", "demo"])?;
        Ok(())
    })
}

/// An autoscaler that requires at least two pods. The test cluster provides no load metrics.
fn autoscaler() -> Value {
    json!({
        "apiVersion": "autoscaling/v2",
        "kind": "HorizontalPodAutoscaler",
        "metadata": { "name": "demo" },
        "spec": {
            "scaleTargetRef": {
                "apiVersion": "ringkv.dev/v1alpha1",
                "kind": "KvCluster",
                "name": "demo",
            },
            "minReplicas": 2,
            "maxReplicas": 3,
            "metrics": [{
                "type": "Resource",
                "resource": {
                    "name": "cpu",
                    "target": { "type": "Utilization", "averageUtilization": 80 },
                },
            }],
        },
    })
}
