//! Shell. A cluster as it runs in a cloud: each zone has two nodes, and each volume has a fixed
//! size and is bound to its zone.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::node_failures::{FAILOVER_GOAL, wait_replica_down};
use super::pvcs::{Audit, require_kept};
use super::{Fixture, LOW_RATE, Volumes, healing_spec, node_of, spec};
use crate::harness::cluster::{Cluster, SETTLE_TIMEOUT, has_reason};
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::{Namespace, exclusive_scenario, exclusive_scenario_within};
use crate::harness::undo::Undo;
use crate::harness::watch::Watch;
use crate::harness::{nodes, pod, wait};

/// How full the volumes are during the faults.
const USED_SHARE: f64 = 0.6;
/// The number of values that are written between two measurements of the volumes.
const FILL_STEP: u32 = 16;
/// 2 GiB, so that each of six pods receives as much as its volume holds.
const CACHED_VALUES: u32 = 8_192;
/// Time to move the replicas of a zone, or to move them back.
const ZONE_TIMEOUT: Duration = Duration::from_secs(360);
/// The taint with which Kubernetes removes the pods of a node that has been shut down.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";

#[test]
fn a_volume_stays_in_its_zone_and_the_cluster_survives_the_zone() -> anyhow::Result<()> {
    exclusive_scenario("zones", |namespace| {
        let settings = namespace.settings;
        if !settings.can_break_nodes("zones of several nodes") {
            return Ok(());
        }
        let mut spec = spec(namespace);
        spec["storage"] = json!({ "class": "zonal", "size": "1Gi" });
        let mut fixture = Fixture::start(namespace, &spec)?;
        let cluster = fixture.cluster.clone();
        fixture.settle_spread()?;
        fill(&cluster, "ballast:")?;

        let zones = nodes::zones(settings)?;
        let pods = cluster.pods("node")?;
        let used: BTreeSet<&String> = pods.values().map(|pod| &zones[node_of(pod)]).collect();
        ensure!(used.len() == 3, "the storage pods are in {used:?}");
        let pod = pods.values().find(|pod| zones[node_of(pod)] != zones[&fixture.client_node]);
        let pod = pod.context("all pods are in the zone of the clients")?;
        let zone = &zones[node_of(pod)];
        let audit = Audit::start(&cluster)?;

        let drained = nodes::drain(settings, node_of(pod))?;
        let moved = cluster.wait_replaced(pod)?;
        ensure!(zones[node_of(&moved)] == *zone, "it moved to {}", node_of(&moved));
        drop(drained);
        fixture.settle_spread()?;
        fixture.require_no_errors("a pod moves within its zone", Duration::MAX)?;

        // The drain has moved the leaders out of that zone, so the third one fails.
        let spared = [zone, &zones[&fixture.client_node]];
        let zone = zones.values().find(|zone| !spared.contains(zone)).context("too few zones")?;
        let in_zone = zones.keys().filter(|node| zones[*node] == *zone);
        let dead = in_zone.map(|node| nodes::power_off(settings, node));
        let dead = dead.collect::<anyhow::Result<Vec<Undo>>>()?;
        ensure!(dead.len() == 2, "the zones are {zones:?}");
        fixture.require_recovery("a zone fails", FAILOVER_GOAL)?;
        wait_replica_down(&fixture)?;
        drop(dead);
        fixture.settle_spread()?;
        fixture.require_recovery("the zone returns", Duration::MAX)?;
        audit.require_none()?;
        fixture.finish()
    })
}

#[test]
fn a_zones_outage_deletes_no_local_volume() -> anyhow::Result<()> {
    exclusive_scenario_within("zones-local", 3 * ZONE_TIMEOUT, |it| lose_zones(it, "local"))
}

#[test]
fn a_zones_outage_deletes_no_zonal_volume() -> anyhow::Result<()> {
    exclusive_scenario_within("zones-zonal", 3 * ZONE_TIMEOUT, |it| lose_zones(it, "zonal"))
}

/// Six pods lose one zone whose pods stay, and then another whose pods the taint removes.
fn lose_zones(namespace: &Namespace, class: &str) -> anyhow::Result<()> {
    let settings = namespace.settings;
    let Some(mut spec) = healing_spec(namespace, Volumes::Networked)? else { return Ok(()) };
    spec["replicas"] = json!(6);
    // Six replicas must be able to start at once within this time.
    spec["replaceAfterSeconds"] = json!(20);
    spec["storage"] = json!({ "class": class, "size": "1Gi" });
    let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
    let cluster = fixture.cluster.clone();
    wait_even(&fixture)?;
    let (audit, statuses) = (Audit::start(&cluster)?, Watch::resource(&cluster)?);

    let zones = nodes::zones(settings)?;
    let spared = zones[&fixture.client_node].clone();
    let failing = BTreeSet::from_iter(zones.values().filter(|zone| **zone != spared));
    for (zone, is_tainted) in failing.into_iter().zip([false, true]) {
        let in_zone = Vec::from_iter(zones.keys().filter(|node| zones[*node] == *zone));
        let dead = in_zone.iter().map(|node| nodes::power_off(settings, node));
        let dead = dead.collect::<anyhow::Result<Vec<Undo>>>()?;
        fixture.require_recovery("a zone fails", Duration::MAX)?;
        in_zone.iter().try_for_each(|node| nodes::wait_ready(settings, node, false))?;
        let tainted = is_tainted.then(|| take_out_of_service(&cluster, zone)).transpose()?;
        cluster.wait("the zone's volumes are kept", ZONE_TIMEOUT, |it| {
            it["status"]["conditions"].to_string().contains("no spare zone")
        })?;
        require_kept(&cluster)?;
        drop((tainted, dead));
        cluster.wait_condition("Spread", "True", ZONE_TIMEOUT)?;
        wait_even(&fixture)?;
        require_kept(&cluster)?;
        fixture.require_recovery("the zone returns", Duration::MAX)?;
    }
    for event in statuses.stop()? {
        let announced = &event.object["status"]["volumeReplacements"];
        ensure!(announced[0].is_null(), "a deletion was announced: {announced}");
    }
    audit.require_none()?;
    fixture.finish()
}

/// Taints the nodes of a zone until the guard is dropped, and waits until their pods are gone.
fn take_out_of_service(cluster: &Cluster, zone: &str) -> anyhow::Result<Undo> {
    let kubectl = Kubectl::cluster(cluster.settings);
    let selector = format!("--selector={}={zone}", nodes::ZONE);
    kubectl.run(&["taint", "nodes", &selector, OUT_OF_SERVICE])?;
    let tainted = Undo::new("cannot remove the taint", move || {
        kubectl.run(&["taint", "nodes", &selector, &format!("{OUT_OF_SERVICE}-")]).map(drop)
    });
    let zones = nodes::zones(cluster.settings)?;
    wait::until("the zone's pods are removed", SETTLE_TIMEOUT, || {
        for found in cluster.pods("node")?.values() {
            let node = found["spec"]["nodeName"].as_str().unwrap_or_default();
            ensure!(zones.get(node).is_none_or(|it| it != zone), "{} stays", pod::name(found));
        }
        Ok(())
    })?;
    Ok(tainted)
}

#[test]
fn six_pods_halve_the_data_of_three_and_no_later_step_fills_a_volume() -> anyhow::Result<()> {
    exclusive_scenario_within("room", Duration::from_secs(1_800), |namespace| {
        let Some(mut spec) = healing_spec(namespace, Volumes::Networked)? else { return Ok(()) };
        // Six replicas must be able to start at once within this time.
        spec["replaceAfterSeconds"] = json!(20);
        spec["storage"] = json!({ "class": "zonal", "size": "1Gi" });
        let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
        let cluster = fixture.cluster.clone();
        fixture.settle_spread()?;
        fill(&cluster, "first:")?;
        double(&mut fixture)?;
        fixture.require_no_errors("scaling out", Duration::MAX)?;

        fill(&cluster, "second:")?;
        let zones = nodes::zones(namespace.settings)?;
        let spared = &zones[&fixture.client_node];
        for zone in BTreeSet::from_iter(zones.values().filter(|zone| *zone != spared)) {
            let audit = Audit::start(&cluster)?;
            let in_zone = zones.keys().filter(|node| zones[*node] == *zone);
            let dead = in_zone.map(|node| nodes::power_off(namespace.settings, node));
            let dead = dead.collect::<anyhow::Result<Vec<Undo>>>()?;
            fixture.require_recovery("a zone fails", Duration::MAX)?;
            wait_replica_down(&fixture)?;
            cluster.wait("the zone's volumes are kept", ZONE_TIMEOUT, |it| {
                it["status"]["conditions"].to_string().contains("no spare zone")
            })?;
            cluster.fill(zone, 0..FILL_STEP)?;
            drop(dead);
            cluster.wait_condition("Spread", "True", ZONE_TIMEOUT)?;
            wait_even(&fixture)?;
            fixture.require_recovery("the zone returns", Duration::MAX)?;
            audit.require_none()?;
        }

        let pods = cluster.pods("node")?;
        let pod = pods.values().find(|pod| zones[node_of(pod)] != *spared);
        let pod = pod.context("all pods are in the zone of the clients")?;
        let lost = nodes::lose(node_of(pod))?;
        fixture.require_recovery("a node is lost", Duration::MAX)?;
        cluster.fill("lost:", 0..FILL_STEP)?;
        cluster.wait_replaced(pod)?;
        drop(lost);
        nodes::wait_ready(namespace.settings, node_of(pod), true)?;
        wait_even(&fixture)?;
        fixture.require_recovery("the node is replaced", Duration::MAX)?;

        let pvcs = cluster.pvcs()?;
        cluster.patch_spec(&json!({ "storage": { "class": "sized" } }))?;
        for (pvc, uid) in pvcs {
            super::pvcs::wait_replaced(&cluster, &pvc, &uid)?;
        }
        wait_even(&fixture)?;
        fixture.require_no_errors("a change of class", Duration::MAX)?;
        fixture.finish()
    })
}

#[test]
fn a_replicated_cache_fills_no_volume_and_a_stuck_expansion_is_reported() -> anyhow::Result<()> {
    exclusive_scenario("cache", |namespace| {
        let Some(mut spec) = healing_spec(namespace, Volumes::Networked)? else { return Ok(()) };
        spec["replicas"] = json!(6);
        spec["storage"] = json!({ "class": "zonal", "size": "1Gi" });
        spec["eviction"] = json!({ "databases": [{ "database": 1, "policy": "allkeys-lru" }] });
        let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
        let cluster = fixture.cluster.clone();
        wait_even(&fixture)?;
        cluster.fill_database(1, "cached:", 0..CACHED_VALUES)?;
        fixture.require_no_errors("the cache overflows", Duration::MAX)?;
        cluster.wait_condition("Degraded", "False", SETTLE_TIMEOUT)?;

        let set_conditions = |conditions: Value| {
            let patch = format!("--patch={}", json!({ "status": { "conditions": conditions } }));
            cluster.kubectl.run(&["patch", "pvc/data-demo-1", "--subresource=status", &patch])
        };
        set_conditions(json!([{
            "type": "FileSystemResizePending",
            "status": "True",
            "lastTransitionTime": "2020-01-01T00:00:00Z",
        }]))?;
        cluster.patch_spec(&json!({ "storage": { "size": "2Gi" } }))?;
        let is_reported = |it: &Value| has_reason(it, "Degraded", "VolumesCannotGrow");
        cluster.wait("the expansion is reported", SETTLE_TIMEOUT, is_reported)?;
        set_conditions(Value::Null)?;
        cluster.wait_condition("Degraded", "False", SETTLE_TIMEOUT)?;
        fixture.finish()
    })
}

/// Scales from three pods to six, and compares the volumes with the plan.
fn double(fixture: &mut Fixture) -> anyhow::Result<()> {
    let cluster = fixture.cluster.clone();
    let names_six = |plan: &Value| plan["warnings"].to_string().contains("with 6 shards");
    cluster.wait_response("/plan?shards=5", "the plan names a better size", names_six)?;
    let plan = cluster
        .wait_response("/plan?shards=6", "a forecast", |plan| plan["volumes"][5].is_object())?;
    let before = figures(&wait_even(fixture)?, "/data_bytes");
    let max_bytes = 0.6 * before.iter().sum::<f64>() / 3.0;
    fixture.shards = 6;
    cluster.scale(fixture.shards)?;
    wait::until("the garbage is collected", SETTLE_TIMEOUT, || {
        let status = wait_even(fixture)?;
        let after = figures(&status, "/data_bytes");
        ensure!(after.iter().all(|bytes| *bytes <= max_bytes), "{before:?} became {after:?}");
        let sizes = figures(&status, "/usage/disk_bytes").into_iter();
        let used =
            sizes.zip(figures(&status, "/usage/disk_free_bytes")).map(|(size, left)| size - left);
        let ratios: Vec<f64> = used
            .zip(figures(&plan, "/used_bytes_after"))
            .map(|(used, planned)| planned / used)
            .collect();
        ensure!(ratios.iter().all(|ratio| (ratio - 1.0).abs() <= 0.15), "{ratios:?}");
        println!("    bytes {before:?} became {after:?}; plan / result: {ratios:.2?}");
        Ok(())
    })
}

/// Returns the status once every pod has three replicas, and each shard is in three zones.
fn wait_even(fixture: &Fixture) -> anyhow::Result<Value> {
    fixture.settle_spread()?;
    let is_even = |status: &Value| figures(status, "/replicas") == vec![3.0; fixture.shards];
    fixture.cluster.wait_response("/status", "the replicas are even", is_even)
}

/// One figure of each volume in a status or a plan.
fn figures(document: &Value, pointer: &str) -> Vec<f64> {
    let volumes = document["volumes"].as_array().into_iter().flatten();
    volumes.filter_map(|volume| volume.pointer(pointer)?.as_f64()).collect()
}

fn fill(cluster: &Cluster, prefix: &str) -> anyhow::Result<()> {
    let mut written = 0;
    wait::until("the volumes are filled", SETTLE_TIMEOUT, || {
        if let Err(refusal) = cluster.fill(prefix, written..written + FILL_STEP) {
            return Ok(Err(refusal));
        }
        written += FILL_STEP;
        let used = cluster.disk_used_share()?;
        ensure!(used >= USED_SHARE, "{used:.2} is used");
        Ok(Ok(()))
    })?
}
