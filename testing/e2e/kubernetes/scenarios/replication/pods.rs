//! Shell. Pod failures on a healthy node with a healthy volume.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::node_failures::{FAILOVER_GOAL, wait_replica_down};
use super::pvcs::{Audit, require_kept};
use super::{Fixture, LOW_RATE, Volumes, healing_spec};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT};
use crate::harness::namespace::scenario;
use crate::harness::pod::{self, has_condition};
use crate::harness::wait;
use crate::harness::watch::Watch;
use crate::scenarios::image_roll::{BROKEN_IMAGE, image_of, set_broken_image, wait_image};

/// An image on the test cluster that starts and does nothing.
const SIDECAR_IMAGE: &str = "ringkv.test/pause:1";

#[test]
fn a_failover_keeps_available_true_and_a_hung_replica_is_restarted() -> anyhow::Result<()> {
    scenario("copies-hang", |namespace| {
        let settings = namespace.settings;
        let Some(spec) = healing_spec(namespace, Volumes::NodeBound)? else { return Ok(()) };
        let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
        let cluster = fixture.cluster.clone();
        let (audit, statuses) = (Audit::start(&cluster)?, Watch::resource(&cluster)?);
        let leader = leading_pod(&cluster)?;
        cluster.kubectl.run(&["delete", "pod", pod::name(&leader)])?;
        cluster.wait_replaced(&leader)?;
        fixture.settle()?;
        let leader = leading_pod(&cluster)?;
        pod::kill(settings, &cluster.kubectl, &leader)?;
        let host = cluster.wait_replaced(&leader)?;
        fixture.settle()?;
        fixture.require_recovery("leaders are deleted and killed", FAILOVER_GOAL)?;
        for event in statuses.stop()? {
            let resource = &event.object;
            ensure!(has_condition(resource, "Available", "True"), "{}", resource["status"]);
        }

        let replicas = || pod::processes(settings, &host, pod::REPLICA_ARGUMENT);
        let hung = [replicas()?.pop().context("the pod has no replica process")?];
        ensure!(pod::signal(settings, &host, "STOP", &hung)? == 1, "{hung:?} has exited");
        wait_replica_down(&fixture)?;
        cluster
            .wait("the replica is back", SETTLE_TIMEOUT, |it| it["status"]["copies"] == "3/3")?;
        ensure!(!replicas()?.contains(&hung[0]), "the stopped process still exists");
        let after = cluster.wait_replaced(&leader)?;
        ensure!(pod::uid(&after) == pod::uid(&host), "the whole pod was replaced");
        fixture.require_recovery("a replica hangs", FAILOVER_GOAL)?;
        audit.require_none()?;
        fixture.finish()
    })
}

#[test]
fn a_pod_that_cannot_start_keeps_its_volume() -> anyhow::Result<()> {
    scenario("copies-sidecar", |namespace| {
        let settings = namespace.settings;
        let Some(spec) = healing_spec(namespace, Volumes::Networked)? else { return Ok(()) };
        let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
        let (cluster, audit) = (fixture.cluster.clone(), Audit::start(&fixture.cluster)?);
        set_broken_image(&cluster)?;
        cluster.kubectl.run(&["delete", "pod", "demo-2"])?;
        wait_pod(&cluster, "a pod has the mistyped image", |pod| image_of(pod) == BROKEN_IMAGE)?;
        let mut sidecar = json!({
            "name": "sidecar",
            "image": SIDECAR_IMAGE,
            "securityContext": {
                "allowPrivilegeEscalation": false,
                "capabilities": { "drop": ["ALL"] },
            },
        });
        inject(&cluster, &json!({ "containers": [sidecar] }))?;
        let broken = wait_pod(&cluster, "only its sidecar runs", |pod| {
            let mut containers =
                pod["status"]["containerStatuses"].as_array().into_iter().flatten();
            containers.any(|it| it["name"] == "sidecar" && it["started"] == true)
        })?;
        require_kept(&cluster)?;

        // A missing volume leaves the pod without a sandbox, as on a node with no free IP address.
        sidecar["volumeMounts"] = json!([{ "name": "missing", "mountPath": "/missing" }]);
        let missing = json!({ "name": "missing", "configMap": { "name": "missing" } });
        inject(&cluster, &json!({ "containers": [sidecar], "volumes": [missing] }))?;
        // Kill the pod, because the sidecar ignores SIGTERM.
        pod::kill(settings, &cluster.kubectl, &broken)?;
        wait_pod(&cluster, "a pod has no sandbox", |pod| {
            pod["spec"]["volumes"].to_string().contains("missing")
                && has_condition(pod, "PodReadyToStartContainers", "False")
        })?;
        require_kept(&cluster)?;

        inject(&cluster, &json!({ "containers": [], "volumes": [] }))?;
        cluster.patch_spec(&json!({ "image": null }))?;
        wait_image(&cluster, &settings.image)?;
        fixture.settle()?;
        fixture.require_recovery("a pod cannot start", Duration::MAX)?;
        audit.require_none()?;
        fixture.finish()
    })
}

/// Returns the pod of the first shard's leader.
fn leading_pod(cluster: &Cluster) -> anyhow::Result<Value> {
    let leader = |resource: &Value| resource["status"]["servers"][0]["leader"].clone();
    let resource =
        cluster.wait("a leader is elected", SETTLE_TIMEOUT, |it| leader(it).is_string())?;
    cluster.pod(leader(&resource).as_str().unwrap_or_default())
}

/// Adds fields to the storage pods' template as another field manager, as a service mesh would.
fn inject(cluster: &Cluster, pod_spec: &Value) -> anyhow::Result<()> {
    let set = json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": { "name": cluster.name },
        "spec": { "template": { "spec": pod_spec } },
    });
    let apply = ["apply", "--server-side", "--field-manager=mesh", "--filename=-"];
    cluster.kubectl.feed(&apply, Some(&set.to_string())).map(drop)
}

fn wait_pod(cluster: &Cluster, what: &str, predicate: fn(&Value) -> bool) -> anyhow::Result<Value> {
    wait::until(what, SETTLE_TIMEOUT, || {
        cluster.pods("node")?.into_values().find(predicate).context("no such pod")
    })
}
