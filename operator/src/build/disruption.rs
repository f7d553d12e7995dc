//! Pure. The PodDisruptionBudgets, which limit how many pods a node drain may evict at once.

use crd::names::Component;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::{Manifest, manifest, metadata, selector};
use crate::facts::Facts;
use crate::validate::ValidCluster;

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// Without replication, allows one eviction at a time: a shard is unavailable while its pod is
/// down.
///
/// Allows none while a pod is starting, because an eviction would restart its recovery. No eviction
/// policy protects an unready pod while the budget allows a disruption, so the budget drops to
/// zero. A pod that is unready for any other reason can always be evicted; otherwise it would block
/// the drain of its node.
pub(super) fn of_nodes(cluster: &ValidCluster, facts: &Facts, n_pods: i32) -> Manifest {
    if !facts.copies.groups.is_empty() {
        return of_hosts(cluster, facts, n_pods);
    }
    let (away, unhealthy) =
        if facts.is_any_starting() { (0, "IfHealthyBudget") } else { (1, "AlwaysAllow") };
    budget(cluster, Component::Node, away, unhealthy)
}

/// With replication, allows one eviction at a time while all replicas are in sync. This holds even
/// if the operator is down, because a pod is not ready until its replicas are. Otherwise, only pods
/// that the selector excludes by name can be evicted.
fn of_hosts(cluster: &ValidCluster, facts: &Facts, n_pods: i32) -> Manifest {
    let pods: Vec<String> = (0..n_pods).map(|number| cluster.names().server(number)).collect();
    let (mut spare, mut selector) = (spare(facts, &pods), selector(cluster, Component::Node));
    let n_away = spare.len() + usize::from(facts.copies.are_complete());
    // An unready pod is evictable anyway. Keeping it selected protects it if the operator stops
    // now.
    let is_unready =
        |it: &&str| facts.pods.get(*it).is_none_or(|it| !it.is_ready || it.is_terminating);
    if let Some(first) = spare.iter().position(is_unready).filter(|_| n_away == spare.len()) {
        spare.remove(first);
    }
    if !spare.is_empty() {
        selector["matchExpressions"] =
            json!([{ "key": POD_NAME, "operator": "NotIn", "values": spare }]);
    }
    let spec = json!({
        "minAvailable": pods.len().saturating_sub(n_away),
        "selector": selector,
        "unhealthyPodEvictionPolicy": "IfHealthyBudget",
    });
    with_spec(cluster, Component::Node, &spec)
}

/// Returns pods that can all be evicted at once without costing any group its quorum. Candidates
/// are unreachable pods and, while some group is degraded, pods that have an unhealthy replica, a
/// cordoned node or a terminating PVC.
fn spare<'a>(facts: &'a Facts, pods: &'a [String]) -> Vec<&'a str> {
    let (copies, are_complete) = (&facts.copies, facts.copies.are_complete());
    let is_meant = |pod: &&str| {
        let is_unwell = || copies.of_pod(pod).any(|group| !group.counts_on(pod));
        let must_leave = facts.machine(pod).is_some_and(|machine| machine.is_cordoned)
            || facts.claims.get(*pod).is_some_and(|claim| claim.is_terminating);
        !copies.answering.contains_key(*pod) || !are_complete && (must_leave || is_unwell())
    };
    let mut spare = Vec::new();
    for pod in pods.iter().map(String::as_str).filter(is_meant) {
        let gone: Vec<_> = facts.ending().chain(spare.iter().copied()).chain([pod]).collect();
        let has_group = copies.groups.contains_key(pod) || !copies.answering.contains_key(pod);
        if has_group && copies.of_pod(pod).all(|group| group.is_new || group.outlives(&gone)) {
            spare.push(pod);
        }
    }
    spare
}

/// Allows one router eviction at a time, even of the only router. Unready routers are evictable.
pub(super) fn of_routers(cluster: &ValidCluster) -> Manifest {
    budget(cluster, Component::Router, 1, "AlwaysAllow")
}

fn budget(cluster: &ValidCluster, component: Component, away: i32, unhealthy: &str) -> Manifest {
    let spec = json!({
        "maxUnavailable": away,
        "selector": selector(cluster, component),
        "unhealthyPodEvictionPolicy": unhealthy,
    });
    with_spec(cluster, component, &spec)
}

fn with_spec(cluster: &ValidCluster, component: Component, spec: &Value) -> Manifest {
    let metadata = metadata(cluster, component, cluster.names().account(component));
    manifest::<PodDisruptionBudget>(metadata, json!({ "spec": spec }))
}
