//! Shell. The settings that fit a cluster into a platform can be added and removed while it runs.

use anyhow::ensure;
use serde_json::{Value, json};

use super::small;
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::namespace::scenario;
use crate::harness::{pod, wait};

const AS_AUTOSCALER: &str = "--as=system:serviceaccount:kube-system:horizontal-pod-autoscaler";

#[test]
fn platform_settings_come_and_go_without_restarting_a_storage_pod() -> anyhow::Result<()> {
    scenario("platform", |namespace| {
        let mut spec = small(1);
        spec["storage"]["labels"] = json!({ "team": "shop" });
        spec["networkPolicy"] = json!({ "clients": [{ "podSelector": {} }], "monitoring": [] });
        let service =
            json!({ "type": "NodePort", "externalTrafficPolicy": "Local", "publishHttp": false });
        spec["router"] = json!({ "replicas": 1, "autoscaled": true, "service": service });
        spec["tls"] = json!({});
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        let before = cluster.pod("demo-0")?;
        wait_fields(
            &cluster,
            &[
                ("pvc/data-demo-0", "/metadata/labels/team", json!("shop")),
                ("networkpolicy/demo-router", "/spec/ingress/0/from/0/podSelector", json!({})),
                ("service/demo", "/spec/ports/1", Value::Null),
                ("service/demo-router", "/spec/ports/0/port", json!(5000)),
            ],
        )?;

        cluster.kubectl.run(&["scale", "deployment/demo-router", "--replicas=2"])?;
        cluster.patch_spec(&json!({
            "storage": { "labels": null, "annotations": { "cost": "7" } },
            "networkPolicy": { "enabled": false, "clients": null, "monitoring": null },
            "router": { "service": null },
        }))?;
        let in_template = "/spec/volumeClaimTemplates/0/metadata/annotations/cost";
        wait_fields(
            &cluster,
            &[
                ("pvc/data-demo-0", "/metadata/labels/team", Value::Null),
                ("pvc/data-demo-0", "/metadata/annotations/cost", json!("7")),
                ("statefulset/demo", in_template, json!("7")),
                ("networkpolicy/demo-router", "", Value::Null),
                ("networkpolicy/demo-nodes", "", Value::Null),
                ("service/demo", "/spec/ports/1/port", json!(5000)),
                ("service/demo-router", "", Value::Null),
                ("deployment/demo-router", "/spec/replicas", json!(2)),
            ],
        )?;
        cluster.wait_settled(1)?;
        ensure!(pod::uid(&cluster.pod("demo-0")?) == pod::uid(&before), "the pod was restarted");
        require_autoscaler_held_after_hibernation(&cluster)
    })
}

fn require_autoscaler_held_after_hibernation(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.patch_spec(
        &json!({ "hibernated": true, "rebalance": { "autoscalerUpWindowSeconds": 3600 } }),
    )?;
    cluster.wait_condition("Hibernated", "True", SETTLE_TIMEOUT)?;
    wait_fields(cluster, &[("kvcluster/demo", "/status/selector", json!(""))])?;
    cluster.patch_spec(&json!({ "hibernated": false }))?;
    cluster.wait("the autoscaler measures again", SETTLE_TIMEOUT, |it| {
        it["status"]["autoscalerResumeTime"].is_string()
    })?;

    let mut scale = cluster.kubectl.get(&["kvcluster/demo", "--subresource=scale"])?;
    scale["metadata"]["resourceVersion"].take();
    scale["spec"]["replicas"] = json!(2);
    let path = format!(
        "--raw=/apis/ringkv.dev/v1alpha1/namespaces/{}/kvclusters/demo/scale?dryRun=All",
        scale["metadata"]["namespace"].as_str().unwrap_or_default()
    );
    let update = |user: &[&str]| {
        let arguments = [&["replace", &path, "--filename=-"], user].concat();
        cluster.kubectl.feed(&arguments, Some(&scale.to_string()))
    };
    let outcome = format!("{:?}", update(&[AS_AUTOSCALER]));
    ensure!(outcome.contains("stabilization window"), "{outcome}");
    update(&[]).map(drop)
}

/// Waits until each object has a value at a JSON pointer. Whatever is missing counts as null.
fn wait_fields(cluster: &Cluster, expected: &[(&str, &str, Value)]) -> anyhow::Result<()> {
    wait::until("the objects follow the spec", SETTLE_TIMEOUT, || {
        for (name, pointer, value) in expected {
            let object = cluster.kubectl.find(&[name])?.unwrap_or_default();
            let found = object.pointer(pointer).unwrap_or(&Value::Null);
            ensure!(found == value, "{name} has {found} at {pointer}");
        }
        Ok(())
    })
}
