//! Pure. How many pods a drain may take at a time.

use crd::names::Component;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::{Manifest, manifest, metadata, selector};
use crate::facts::Facts;
use crate::validate::ValidCluster;

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// One server at a time: its part of the ring is not answered for until it is back.
///
/// None at all while one of them starts: an eviction would have it read its volume from the
/// beginning. Of the policies that Kubernetes has, none spares a pod that is not ready where the
/// budget allows a pod to be away, so it allows none then. One that is not ready for another
/// reason, such as a broken one, may always go, or its machine could not be drained.
pub(super) fn of_nodes(cluster: &ValidCluster, facts: &Facts, n_pods: i32) -> Manifest {
    if !facts.copies.groups.is_empty() {
        return of_hosts(cluster, facts, n_pods);
    }
    let (away, unhealthy) =
        if facts.is_any_starting() { (0, "IfHealthyBudget") } else { (1, "AlwaysAllow") };
    budget(cluster, Component::Node, away, unhealthy)
}

/// One pod at a time while every group is complete, which holds without the operator, too: a pod
/// is not ready before its copies are. Else none, but for those that are left out by name.
fn of_hosts(cluster: &ValidCluster, facts: &Facts, n_pods: i32) -> Manifest {
    let pods: Vec<String> = (0..n_pods).map(|number| cluster.names().server(number)).collect();
    let (mut spare, mut selector) = (spare(facts, &pods), selector(cluster, Component::Node));
    let n_away = spare.len() + usize::from(facts.copies.are_complete());
    // One that is not ready may go anyway, and is guarded again should the operator end now.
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

/// Pods that may all go at once, and leave each group its majority: those that do not answer, and
/// while some group is not complete, those that are unwell or must leave their machine or volume.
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

/// One router at a time, be it the only one; one that is not ready serves nobody and may always go.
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
