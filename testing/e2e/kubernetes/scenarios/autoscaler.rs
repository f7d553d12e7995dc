//! Shell. A HorizontalPodAutoscaler can scale a KvCluster through its `/scale` subresource.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::{slow, small};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::load::{self, Load};
use crate::harness::namespace::{exclusive_scenario, scenario};
use crate::harness::pod::has_condition;
use crate::harness::watch::{Event, Watch};
use crate::harness::{metrics_api, operator, wait};

/// The autoscaler syncs every 15 s.
const SYNC_TIMEOUT: Duration = Duration::from_secs(60);
const LIGHT_LOAD: load::Settings = load::Settings { keys: 2_000, value_bytes: 1_000, rate: 10 };
const HEAVY_LOAD: load::Settings = load::Settings { keys: 200, value_bytes: 100, rate: 1_500 };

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

#[test]
fn only_a_person_takes_a_cluster_without_copies_below_three_pods() -> anyhow::Result<()> {
    scenario("autoscaler-floor", |namespace| {
        let kubectl = &namespace.kubectl;
        Cluster::apply(namespace, "unset", &json!({ "paused": true, "replicas": 4 }))?;
        Cluster::apply(namespace, "single", &json!({ "paused": true, "copies": 1 }))?;
        let autoscale = |name: &str, replicas: u8, dry_run: &str| {
            let path = format!(
                "/apis/ringkv.dev/v1/namespaces/{}/kvclusters/{name}/scale",
                namespace.name
            );
            let mut scale: Value = serde_json::from_str(&kubectl.raw(&path)?)?;
            scale["spec"]["replicas"] = json!(replicas);
            let user = "--as=system:serviceaccount:kube-system:horizontal-pod-autoscaler";
            let put = ["replace", &format!("--raw={path}{dry_run}"), user, "--filename=-"];
            kubectl.feed(&put, Some(&scale.to_string()))
        };
        // The policy reads the KvCluster from a cache, and a status update can cause a conflict.
        wait::until("the autoscaler is refused", SYNC_TIMEOUT, || {
            let refusal = autoscale("unset", 2, "?dryRun=All").err().context("it may scale")?;
            ensure!(format!("{refusal:#}").contains("minReplicas to 3"), "{refusal:#}");
            Ok(())
        })?;
        for (name, replicas) in [("single", 2), ("unset", 3)] {
            wait::until("the autoscaler scales", SYNC_TIMEOUT, || autoscale(name, replicas, ""))?;
        }
        kubectl.run(&["scale", "kvc/unset", "--replicas=2"]).map(drop)
    })
}

#[test]
fn a_rising_and_falling_load_scales_the_cluster_but_a_rebalance_does_not() -> anyhow::Result<()> {
    exclusive_scenario("elastic", |namespace| {
        if !namespace.settings.can_break_nodes("the test provides the metrics API") {
            return Ok(());
        }
        let mut spec = slow(1, 1_024);
        spec["rebalance"]["autoscalerPauseSeconds"] = json!(15);
        spec["rebalance"]["autoscalerUpWindowSeconds"] = json!(15);
        spec["rebalance"]["autoscalerDownWindowSeconds"] = json!(15);
        spec["durability"] = json!("EverySec");
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_routers()?;
        let light = Load::start_round(&cluster, LIGHT_LOAD, 1, None)?;
        let watch = Watch::resource(&cluster)?;
        metrics_api::with_metrics(&cluster, || {
            namespace.kubectl.apply(&on_cpu(3 * steady_cpu(&cluster)?))?;
            wait_autoscaler(&cluster, "True")?;
            let heavy = Load::start_round(&cluster, HEAVY_LOAD, 2, None)?;
            cluster.wait_rebalancing()?;
            wait_autoscaler(&cluster, "False")?;
            operator::kill(namespace.settings)?;
            // The load calls for a third shard, and the autoscaler's policy would allow it.
            wait::throughout("the autoscaler holds", SYNC_TIMEOUT / 2, || {
                let replicas = &cluster.get()?["spec"]["replicas"];
                ensure!(*replicas == 2, "{replicas} shards");
                Ok(())
            })?;
            cluster.patch_spec(&json!({ "rebalance": { "maxBytesPerSecond": null } }))?;
            cluster.wait_settled(3)?;
            heavy.finish()?;
            cluster.wait_settled(1)?;
            namespace.kubectl.run(&["delete", "horizontalpodautoscaler", "demo"]).map(drop)
        })?;
        require_no_scaling_while_paused(&watch.stop()?)?;
        light.finish().map(drop)
    })
}

#[test]
fn a_scale_down_whose_data_does_not_fit_is_held_back() -> anyhow::Result<()> {
    scenario("no-fit", |namespace| {
        if !namespace.settings.can_break_nodes("volumes with a size limit") {
            return Ok(());
        }
        let mut spec = small(2);
        spec["storage"] = json!({ "size": "512Mi", "class": "sized" });
        spec["rebalance"] = json!({ "autoscalerPauseSeconds": 0 });
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        cluster.wait_routers()?;
        let mut n_keys = 0;
        while cluster.disk_used_share()? < 0.85 {
            cluster.fill("filler:", n_keys..n_keys + 32)?;
            n_keys += 32;
        }
        let selector = "app.kubernetes.io/component=node,ringkv.dev/cluster=demo";
        cluster.scale(1)?;
        cluster.wait("the autoscaler may take the change back", SETTLE_TIMEOUT, |it| {
            let says_why =
                |found: &Value| found["message"].to_string().contains("expand its volume");
            has_reason(it, "Degraded", "Blocked")
                && condition(it, "Degraded").is_some_and(says_why)
                && it["status"]["selector"] == selector
        })?;
        cluster.require_replies(&[("SET a 1", "OK"), ("DBSIZE", &(n_keys + 1).to_string())])?;
        cluster.scale(2)?;
        cluster.wait_settled(2).map(drop)
    })
}

/// The median CPU use of the only storage pod, in nanocores.
fn steady_cpu(cluster: &Cluster) -> anyhow::Result<u64> {
    let pod = cluster.pod("demo-0")?;
    let mut samples = Vec::new();
    let mut meter = metrics_api::Meter::default();
    wait::until("the pod has been measured three times", SETTLE_TIMEOUT, || {
        samples.push(meter.measure(cluster, &pod)?.1);
        ensure!(samples.len() >= 3, "{samples:?}");
        Ok(())
    })?;
    println!("    nanocores under the light load: {samples:?}");
    samples.sort_unstable();
    samples.get(samples.len() / 2).copied().context("no sample")
}

/// Waits until the autoscaler has metrics, or until it has none.
fn wait_autoscaler(cluster: &Cluster, status: &str) -> anyhow::Result<()> {
    wait::until(&format!("ScalingActive is {status}"), SYNC_TIMEOUT, || {
        let found = cluster.kubectl.get(&["horizontalpodautoscaler", "demo"])?;
        ensure!(has_condition(&found, "ScalingActive", status), "{}", found["status"]);
        Ok(())
    })
}

fn require_no_scaling_while_paused(events: &[Event]) -> anyhow::Result<()> {
    let mut sizes = vec![1];
    for (before, after) in events.iter().zip(events.iter().skip(1)) {
        let (status, size) = (&before.object["status"], &after.object["spec"]["replicas"]);
        if *size != before.object["spec"]["replicas"] {
            let is_idle = status["rebalance"].is_null() && status["autoscalerResumeTime"].is_null();
            ensure!(is_idle, "scaled to {size} shards in this state: {status}");
            sizes.extend(size.as_u64());
        }
    }
    println!("    the autoscaler asked for {sizes:?} shards");
    Ok(())
}

/// An autoscaler that aims at this CPU use, and adds one pod at each sync without hesitation.
fn on_cpu(nanocores: u64) -> Value {
    let mut autoscaler = autoscaler();
    let spec = &mut autoscaler["spec"];
    spec["minReplicas"] = json!(1);
    let target = format!("{}m", nanocores.div_ceil(1_000_000));
    spec["metrics"][0]["resource"]["target"] =
        json!({ "type": "AverageValue", "averageValue": target });
    spec["behavior"] = json!({
        "scaleUp": { "policies": [{ "type": "Pods", "value": 1, "periodSeconds": 10 }] },
        "scaleDown": { "stabilizationWindowSeconds": 0 },
    });
    autoscaler
}

/// An autoscaler that requires at least two pods, which it enforces even without metrics.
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
