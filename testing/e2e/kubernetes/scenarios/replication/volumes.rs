//! Shell. Recovery from the loss of volumes, pods and whole clusters.

use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::json;

use super::{Fixture, spec};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::namespace::scenario;
use crate::harness::pod::{self, has_condition};
use crate::harness::wait;
use crate::harness::watch::Watch;

/// Deletes these pods together with their PVCs.
fn lose_volumes(cluster: &Cluster, pods: &[&str]) -> anyhow::Result<()> {
    let objects = pods.iter().flat_map(|pod| [format!("pvc/data-{pod}"), format!("pod/{pod}")]);
    let objects: Vec<String> = objects.collect();
    let words = ["delete", "--ignore-not-found"].into_iter().chain(objects.iter().map(|it| &**it));
    cluster.kubectl.run(&words.collect::<Vec<_>>()).map(drop)
}

#[test]
fn a_lost_volume_and_the_death_of_all_pods_lose_nothing() -> anyhow::Result<()> {
    scenario("copies-volumes", |namespace| {
        let mut fixture = Fixture::start(namespace, &spec(namespace))?;
        let (cluster, before) = (fixture.cluster.clone(), fixture.cluster.pod("demo-0")?);
        let statuses = Watch::resource(&cluster)?;
        lose_volumes(&cluster, &["demo-0"])?;
        cluster.wait_replaced(&before)?;
        fixture.settle()?;
        cluster.require_never_degraded(&statuses.stop()?)?;
        fixture.require_no_errors("a PVC is deleted with its pod", Duration::MAX)?;

        fixture.rescale()?;
        let mut n_killed = 0;
        for found in cluster.pods("node")?.values().chain(cluster.pods("router")?.values()) {
            n_killed += pod::kill_processes(cluster.settings, found)?;
        }
        ensure!(n_killed > 0 || !cluster.settings.can_kill("SIGKILL"), "no process was killed");
        let all = "--selector=ringkv.dev/cluster";
        cluster.kubectl.run(&["delete", "pods", all, "--grace-period=1"])?;
        fixture.settle()?;
        fixture.require_recovery("all pods are killed", Duration::MAX)?;
        fixture.finish()
    })
}

#[test]
fn a_deleted_cluster_recovers_even_from_its_last_replica() -> anyhow::Result<()> {
    scenario("copies-again", |namespace| {
        let mut spec = spec(namespace);
        (spec["router"], spec["durability"]) = (json!({ "replicas": 1 }), json!("EverySec"));
        let cluster = Cluster::start(namespace, "demo", &spec)?;
        let keys: String = (0..100).map(|number| format!(" key-{number} {number}")).collect();
        cluster.require_replies(&[(&format!("MSET{keys}"), "OK")])?;
        let require_keys = || cluster.require_replies(&[("DBSIZE", "100"), ("GET key-7", "7")]);
        cluster.delete()?;
        namespace.kubectl.run(&["delete", "pvc", "data-demo-1"])?;
        wait::until("the pods are gone", SETTLE_TIMEOUT, || {
            namespace.kubectl.list(&["pods"])?.is_empty().then_some(()).context("some are left")
        })?;
        Cluster::start(namespace, "demo", &spec)?;
        require_keys()?;

        let statuses = Watch::resource(&cluster)?;
        lose_volumes(&cluster, &["demo-0", "demo-2"])?;
        wait::until("each loss is accepted as the condition instructs", SETTLE_TIMEOUT, || {
            let resource = cluster.get()?;
            let message = condition(&resource, "Available").and_then(|it| it["message"].as_str());
            let message = message.unwrap_or_default();
            let command = message.split_once("kubectl ").and_then(|(_, it)| it.split(';').next());
            if let Some(command) = command {
                cluster.kubectl.run(&command.split(' ').collect::<Vec<_>>())?;
            }
            let is_accepted =
                resource["metadata"]["annotations"]["ringkv.dev/accept-data-loss"].is_string();
            (is_accepted && resource["status"]["copies"] == "3/3")
                .then_some(())
                .context(message.to_owned())
        })?;
        cluster.wait_settled(3)?;
        require_loss_reported(&cluster, statuses)?;
        require_keys()?;

        replace_all_pvcs(&cluster)?;
        require_keys()
    })
}

/// Checks that the status never reported a healthy cluster while two of three replicas were lost.
fn require_loss_reported(cluster: &Cluster, statuses: Watch) -> anyhow::Result<()> {
    for event in statuses.stop()? {
        let (resource, status) = (&event.object, &event.object["status"]);
        let is_accepted =
            resource["metadata"]["annotations"]["ringkv.dev/accept-data-loss"].is_string();
        if is_accepted && status["copies"] == "1/3" {
            ensure!(has_condition(resource, "Degraded", "True"), "{status}");
        }
        if has_reason(resource, "Available", "ServersUnavailable") {
            ensure!(status["phase"] == "ServersUnavailable", "{status}");
        }
    }
    let events = cluster.events()?;
    ensure!(events.iter().any(|event| event.starts_with("LossAccepted")), "{events:#?}");
    Ok(())
}

/// Deletes all PVCs at once. The operator replaces the pods one at a time, and must not report a
/// failure when the disruption budget refuses an eviction.
fn replace_all_pvcs(cluster: &Cluster) -> anyhow::Result<()> {
    let (before, statuses) = (cluster.pvcs()?, Watch::resource(cluster)?);
    cluster.kubectl.run(&["delete", "pvc", &cluster.selector(), "--wait=false"])?;
    wait::until("all PVCs are replaced", SETTLE_TIMEOUT, || {
        let pvcs = cluster.pvcs()?;
        ensure!(pvcs.keys().eq(before.keys()), "{pvcs:?}");
        Ok(())
    })?;
    cluster.wait_settled(3)?;
    for event in statuses.stop()? {
        let conditions = event.object["status"]["conditions"].to_string();
        ensure!(!conditions.contains("ReconcileFailed"), "{conditions}");
    }
    let events = cluster.events()?;
    ensure!(!events.iter().any(|event| event.starts_with("ReconcileFailed")), "{events:#?}");
    Ok(())
}
