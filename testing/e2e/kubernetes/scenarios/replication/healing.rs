//! Shell. Checks which volumes are replaced and which are kept when nodes stay down, return late or
//! are lost permanently.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use super::node_failures::{FAILOVER_GOAL, victim, wait_replica_down};
use super::pvcs::{Audit, require_kept, wait_replaced};
use super::{Fixture, LOW_RATE, REPLACE_AFTER_SECONDS, Volumes, healing_spec, node_of};
use crate::harness::cluster::{SETTLE_TIMEOUT, condition, has_reason};
use crate::harness::kubectl::Kubectl;
use crate::harness::namespace::{Namespace, exclusive_scenario};
use crate::harness::pool::Pool;
use crate::harness::undo::Undo;
use crate::harness::watch::Watch;
use crate::harness::{nodes, operator};

/// `replaceAfterSeconds` during the power cut: long enough for the last node to start.
const POWER_CUT_TIMER_SECONDS: u64 = 15;

#[test]
fn a_node_bound_volume_is_replaced_only_when_a_node_is_free() -> anyhow::Result<()> {
    exclusive_scenario("copies-bound", |namespace| heal(namespace, Volumes::NodeBound))
}

#[test]
fn a_networked_volume_is_replaced_only_when_a_node_is_free() -> anyhow::Result<()> {
    exclusive_scenario("copies-networked", |namespace| heal(namespace, Volumes::Networked))
}

/// One of three nodes dies, and later a fourth joins. On kind, which has no spare, the dead node
/// returns instead.
fn heal(namespace: &Namespace, volumes: Volumes) -> anyhow::Result<()> {
    let settings = namespace.settings;
    let Some(mut spec) = healing_spec(namespace, volumes)? else { return Ok(()) };
    let pool = Pool::of(namespace, nodes::names(settings)?.get(..3).context("three nodes")?)?;
    spec["node"] = json!({ "nodeSelector": pool.selector() });
    let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;
    let (node, audit) = (victim(&fixture)?, Audit::start(&fixture.cluster)?);
    let (pvc, uid) = pvc_on(&fixture, &node)?;
    let dead = power_off_without_a_free_node(&mut fixture, &node)?;
    require_eviction_refused(namespace, &fixture, &node)?;
    if !settings.can_break_nodes("a spare node joins") {
        drop(dead);
        require_healed(&mut fixture, "the node returns")?;
        audit.require_none()?;
        return fixture.finish();
    }
    let (spare, _added) = nodes::add_spare(settings)?;
    let zone = format!("topology.kubernetes.io/zone={}", nodes::zones(settings)?[&node]);
    Kubectl::cluster(settings).run(&["label", "node", &spare, &zone, "--overwrite"])?;
    let statuses = Watch::resource(&fixture.cluster)?;
    pool.add(&spare)?;
    wait_replaced(&fixture.cluster, &pvc, &uid)?;
    require_healed(&mut fixture, "a spare node joins")?;
    // The lost node degrades the cluster, but nothing blocks the replacement.
    for event in statuses.stop()? {
        ensure!(!has_reason(&event.object, "Progressing", "Blocked"), "{}", event.object["status"]);
    }
    audit.require_only(&pvc, "NodeUnreachable")?;
    fixture.finish()
}

/// The storage pods have three dedicated nodes. The operator and the clients run on a fourth, so
/// the operator's timers keep running through every fault.
#[test]
fn dedicated_nodes_lose_power_return_late_and_are_lost_permanently() -> anyhow::Result<()> {
    exclusive_scenario("copies-dedicated", |namespace| {
        let settings = namespace.settings;
        if !settings.can_break_nodes("nodes are added and lost") {
            return Ok(());
        }
        let Some(mut spec) = healing_spec(namespace, Volumes::NodeBound)? else { return Ok(()) };
        let mut zones = nodes::zones(settings)?;
        zones.remove(node_of(&operator::wait_ready(settings)?));
        let by_zone = BTreeMap::from_iter(zones.into_iter().map(|(node, zone)| (zone, node)));
        let dedicated = Vec::from_iter(by_zone.into_values());
        let pool = Pool::of(namespace, &dedicated)?;
        let requests = json!({ "memory": most_of_the_memory(namespace, &dedicated[0])? });
        spec["node"] =
            json!({ "nodeSelector": pool.selector(), "resources": { "requests": requests } });
        spec["replaceAfterSeconds"] = json!(POWER_CUT_TIMER_SECONDS);
        let mut fixture = Fixture::with_rate(namespace, &spec, LOW_RATE)?;

        pool.add(&fixture.client_node)?;
        cut_the_power(&mut fixture, &dedicated)?;
        pool.remove(&fixture.client_node)?;
        fixture.cluster.patch_spec(&json!({ "replaceAfterSeconds": REPLACE_AFTER_SECONDS }))?;

        let audit = Audit::start(&fixture.cluster)?;
        drop(power_off_without_a_free_node(&mut fixture, &dedicated[0])?);
        require_healed(&mut fixture, "a node returns late")?;
        audit.require_none()?;

        lose_permanently(&mut fixture, &pool, &dedicated[1])?;
        fixture.finish()
    })
}

/// All nodes stay off for longer than `replaceAfterSeconds`, and the last one starts only after the
/// others have a quorum. Its PVC must be kept although another node is free.
fn cut_the_power(fixture: &mut Fixture, all: &[String]) -> anyhow::Result<()> {
    let (cluster, settings) = (fixture.cluster.clone(), fixture.cluster.settings);
    let audit = Audit::start(&cluster)?;
    let dead = all.iter().map(|node| nodes::power_off(settings, node));
    let mut dead = dead.collect::<anyhow::Result<Vec<Undo>>>()?;
    all.iter().try_for_each(|node| nodes::wait_ready(settings, node, false))?;
    require_kept(&cluster)?;
    let status = &cluster.get()?["status"];
    ensure!(status["phase"] == "ServersUnavailable", "{status}");
    let slowest = dead.pop();
    drop(dead);
    cluster.wait_condition("Available", "True", SETTLE_TIMEOUT)?;
    drop(slowest);
    require_healed(fixture, "all nodes lose power")?;
    audit.require_none()
}

/// Removes a node with its Node object and its disk. Unless the policy is `Retain`, the PVC is
/// replaced without waiting for a free node. A cluster autoscaler would not add one while the pod's
/// volume is bound to the deleted node.
fn lose_permanently(fixture: &mut Fixture, pool: &Pool, node: &str) -> anyhow::Result<()> {
    let (cluster, (pvc, uid)) = (fixture.cluster.clone(), pvc_on(fixture, node)?);
    let audit = Audit::start(&cluster)?;
    let when_replaced = |policy: &str| {
        cluster.patch_spec(&json!({ "pvcRetentionPolicy": { "whenReplaced": policy } }))
    };
    when_replaced("Retain")?;
    fixture.settle()?;
    let lost = nodes::lose(node)?;
    fixture.require_recovery("a node is lost", FAILOVER_GOAL)?;
    wait_replica_down(fixture)?;
    require_kept(&cluster)?;
    when_replaced("Delete")?;
    wait_replaced(&cluster, &pvc, &uid)?;
    drop(lost);
    nodes::wait_ready(cluster.settings, node, true)?;
    pool.add(node)?;
    require_healed(fixture, "a new node joins")?;
    audit.require_only(&pvc, "NodeGone")
}

/// Powers off a node until the guard is dropped. Checks that the node's PVC is kept beyond
/// `replaceAfterSeconds`, and that the status names the PVC.
fn power_off_without_a_free_node(fixture: &mut Fixture, node: &str) -> anyhow::Result<Undo> {
    let (cluster, (pvc, _)) = (fixture.cluster.clone(), pvc_on(fixture, node)?);
    let dead = nodes::power_off(cluster.settings, node)?;
    fixture.require_recovery("a node dies", FAILOVER_GOAL)?;
    nodes::wait_ready(cluster.settings, node, false)?;
    require_kept(&cluster)?;
    let resource = cluster.get()?;
    ensure!(resource["status"]["copies"] == "2/3", "{}", resource["status"]);
    let degraded = condition(&resource, "Degraded").context("no Degraded condition")?;
    let is_explained = degraded["message"].as_str().is_some_and(|text| text.contains(&pvc));
    ensure!(degraded["status"] == "True" && is_explained, "{pvc} is not reported: {degraded}");
    Ok(dead)
}

/// Checks that the disruption budget protects a pod that is not on the dead node.
fn require_eviction_refused(
    namespace: &Namespace,
    fixture: &Fixture,
    dead: &str,
) -> anyhow::Result<()> {
    let pods = fixture.cluster.pods("node")?;
    let (needed, _) = pods.iter().find(|(_, pod)| node_of(pod) != dead).context("a pod")?;
    let path = format!("/api/v1/namespaces/{}/pods/{needed}/eviction", namespace.name);
    let name = json!({ "name": needed });
    let eviction = json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": name });
    let evict = ["create", "--raw", &path, "--filename=-"];
    let refusal = namespace.kubectl.refused(&evict, Some(&eviction.to_string()))?;
    ensure!(refusal.contains("disruption budget"), "{refusal}");
    Ok(())
}

/// Waits for three in-sync replicas on three nodes, and checks that clients are served.
fn require_healed(fixture: &mut Fixture, what: &str) -> anyhow::Result<()> {
    let is_in_sync = |resource: &Value| resource["status"]["copies"] == "3/3";
    fixture.cluster.wait(what, SETTLE_TIMEOUT, is_in_sync)?;
    fixture.settle_spread()?;
    let pods = fixture.cluster.pods("node")?;
    let used: BTreeSet<&str> = pods.values().map(node_of).collect();
    ensure!(used.len() == 3, "{what}: the replicas are on {used:?}");
    fixture.require_recovery(what, Duration::MAX)
}

/// Returns the name and UID of the PVC of the storage pod on `node`.
fn pvc_on(fixture: &Fixture, node: &str) -> anyhow::Result<(String, String)> {
    let pods = fixture.cluster.pods("node")?;
    let (pod, _) = pods.iter().find(|(_, pod)| node_of(pod) == node).context("no storage pod")?;
    fixture.cluster.pvcs()?.remove_entry(&format!("data-{pod}")).context("the pod has no PVC")
}

/// Returns a memory request that fits on a node once, but not twice.
fn most_of_the_memory(namespace: &Namespace, node: &str) -> anyhow::Result<String> {
    let node = Kubectl::cluster(namespace.settings).get(&["node", node])?;
    let memory = node["status"]["allocatable"]["memory"].as_str().unwrap_or_default();
    let kibibytes: u64 = memory.strip_suffix("Ki").context("memory in Ki")?.parse()?;
    Ok(format!("{}Mi", kibibytes / 1024 * 3 / 5))
}
