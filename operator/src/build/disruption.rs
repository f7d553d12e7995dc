//! Pure. The PodDisruptionBudgets, which limit how many pods a node drain may evict at once.

use crd::names::Component;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::{Manifest, manifest, metadata, selector};
use crate::observed::ObservedState;
use crate::validate::ValidCluster;

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

/// Without replication, allows one eviction at a time: a shard is unavailable while its pod is
/// down.
///
/// Allows none while a pod is starting, because an eviction would restart its recovery. No eviction
/// policy protects an unready pod while the budget allows a disruption, so the budget drops to
/// zero. A pod that is unready for any other reason can always be evicted; otherwise it would block
/// the drain of its node.
pub(super) fn for_storage(
    cluster: &ValidCluster,
    observed: &ObservedState,
    n_pods: i32,
) -> Manifest {
    if !observed.replication.groups.is_empty() {
        return for_replicated_storage(cluster, observed, n_pods);
    }
    let (max_unavailable, unhealthy_policy) =
        if observed.is_any_starting() { (0, "IfHealthyBudget") } else { (1, "AlwaysAllow") };
    budget(cluster, Component::Storage, max_unavailable, unhealthy_policy)
}

/// With replication, allows one eviction at a time while all replicas are in sync. This holds even
/// if the operator is down, because a restarted pod is not ready until its replicas are in sync.
/// While a replica is out of sync, the pods that are safe to evict are excluded from the selector
/// by name, and the others cannot be evicted.
fn for_replicated_storage(
    cluster: &ValidCluster,
    observed: &ObservedState,
    n_pods: i32,
) -> Manifest {
    let pods: Vec<String> = (0..n_pods).map(|number| cluster.names().shard(number)).collect();
    let (mut evictable, mut selector) =
        (evictable(observed, &pods), selector(cluster, Component::Storage));
    // A fully synced cluster can spare any one pod in addition to the evictable ones.
    let n_disruptions = evictable.len() + usize::from(observed.replication.is_in_sync());
    // An unready pod is evictable anyway. Leaving it in the selector means that the budget covers
    // it once it is ready, even if the operator is down by then.
    let is_unready =
        |it: &&str| observed.pods.get(*it).is_none_or(|it| !it.is_ready || it.is_terminating);
    if let Some(first) =
        evictable.iter().position(is_unready).filter(|_| n_disruptions == evictable.len())
    {
        evictable.remove(first);
    }
    if !evictable.is_empty() {
        selector["matchExpressions"] =
            json!([{ "key": POD_NAME, "operator": "NotIn", "values": evictable }]);
    }
    let spec = json!({
        "minAvailable": pods.len().saturating_sub(n_disruptions),
        "selector": selector,
        "unhealthyPodEvictionPolicy": "IfHealthyBudget",
    });
    with_spec(cluster, Component::Storage, &spec)
}

/// Returns pods that can all be evicted at once without costing any group its quorum. Candidates
/// are unreachable pods and, while some group is degraded, pods that have an unhealthy replica, a
/// cordoned node or a terminating PVC.
fn evictable<'a>(observed: &'a ObservedState, pods: &'a [String]) -> Vec<&'a str> {
    let (replication, is_in_sync) = (&observed.replication, observed.replication.is_in_sync());
    let is_candidate = |pod: &&str| {
        let is_unhealthy = || replication.groups_on(pod).any(|group| !group.is_in_sync_on(pod));
        let must_leave = observed.node(pod).is_some_and(|node| node.is_cordoned)
            || observed.pvcs.get(*pod).is_some_and(|pvc| pvc.is_terminating);
        !replication.reachable.contains_key(*pod) || !is_in_sync && (must_leave || is_unhealthy())
    };
    let mut evictable = Vec::new();
    for pod in pods.iter().map(String::as_str).filter(is_candidate) {
        let gone: Vec<_> =
            observed.terminating_pods().chain(evictable.iter().copied()).chain([pod]).collect();
        let has_group =
            replication.groups.contains_key(pod) || !replication.reachable.contains_key(pod);
        if has_group
            && replication
                .groups_on(pod)
                .all(|group| group.is_new || group.has_quorum_without(&gone))
        {
            evictable.push(pod);
        }
    }
    evictable
}

/// Allows one router eviction at a time, even of the only router. Unready routers are evictable.
pub(super) fn for_routers(cluster: &ValidCluster) -> Manifest {
    budget(cluster, Component::Router, 1, "AlwaysAllow")
}

/// Allows no eviction, because the node may be removed afterwards.
pub(super) fn for_placeholders(cluster: &ValidCluster) -> Manifest {
    budget(cluster, Component::Placeholder, 0, "IfHealthyBudget")
}

fn budget(
    cluster: &ValidCluster,
    component: Component,
    max_unavailable: i32,
    unhealthy_policy: &str,
) -> Manifest {
    let spec = json!({
        "maxUnavailable": max_unavailable,
        "selector": selector(cluster, component),
        "unhealthyPodEvictionPolicy": unhealthy_policy,
    });
    with_spec(cluster, component, &spec)
}

fn with_spec(cluster: &ValidCluster, component: Component, spec: &Value) -> Manifest {
    let metadata = metadata(cluster, component, cluster.names().account(component));
    manifest::<PodDisruptionBudget>(metadata, json!({ "spec": spec }))
}
