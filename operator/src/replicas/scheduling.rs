//! Pure. Predicts on which nodes the scheduler could place a storage pod. The operator needs to
//! know before it deletes a pod or PVC, whereas the scheduler decides only afterwards.
//!
//! Required pod affinity, host ports and the capacity of storage classes are not considered.

use std::collections::{BTreeMap, BTreeSet};

use crd::PodSettings;
use k8s_openapi::api::core::v1::{
    NodeSelector, NodeSelectorRequirement, Pod, ResourceRequirements, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::build::resources;
use crate::observed::{NodeHealth, ObservedNode, ObservedState};
use crate::quantity::millis;

/// Whether a node that runs these pods has room for one more with these settings.
pub(crate) fn has_room(node: &ObservedNode, pods: &[Pod], settings: &PodSettings) -> bool {
    let has_ended = |pod: &Pod| {
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        matches!(phase, Some("Succeeded" | "Failed"))
    };
    let running = || pods.iter().filter(|pod| !has_ended(pod)).filter_map(|pod| pod.spec.as_ref());
    let amount = |all: &BTreeMap<String, Quantity>, kind: &str| millis(&all.get(kind)?.0);
    let used = |kind: &str| {
        let containers = running().flat_map(|spec| {
            let sidecars = spec.init_containers.iter().flatten();
            spec.containers.iter().chain(sidecars.filter(|it| it.restart_policy.is_some()))
        });
        let requests = containers.filter_map(|it| it.resources.as_ref()?.requests.as_ref());
        requests.filter_map(|it| amount(it, kind)).fold(0, u128::saturating_add)
    };
    // A limit without a request also serves as the request.
    let ResourceRequirements { limits, requests, .. } = resources(settings);
    let desired: BTreeMap<_, _> = limits.into_iter().chain(requests).flatten().collect();
    // `amount` is in thousandths, even for the pod limit.
    let n_pods = running().count() as u128 + 1;
    amount(&node.allocatable, "pods").is_none_or(|max| n_pods * 1_000 <= max)
        && desired.keys().all(|kind| {
            let total = used(kind).saturating_add(amount(&desired, kind).unwrap_or(0));
            total <= amount(&node.allocatable, kind).unwrap_or(0)
        })
}

/// The nodes that would accept this storage pod, ignoring its volume and their free capacity.
pub(crate) fn feasible_nodes<'a>(
    observed: &'a ObservedState,
    settings: &PodSettings,
    pod: &str,
) -> Vec<(&'a String, &'a ObservedNode)> {
    let affinity = settings.affinity.as_ref();
    let required = affinity
        .and_then(|it| it.node_affinity.as_ref())
        .and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    let mut nodes: Vec<_> = observed.nodes.iter().collect();
    nodes.retain(|(name, node)| {
        selects(required, name, node)
            && settings.node_selector.iter().all(|(key, value)| node.labels.get(key) == Some(value))
    });
    let n_others = |key: &String, domain: &String| {
        let others = observed.pods.keys().filter(|other| *other != pod);
        others
            .filter(|it| observed.node(it).and_then(|it| it.labels.get(key)) == Some(domain))
            .count()
    };
    // Every anti-affinity and spread rule is assumed to select the cluster's own storage pods.
    let mut max_pods: Vec<(&String, usize)> = Vec::new();
    let anti_affinity = affinity
        .and_then(|it| it.pod_anti_affinity.as_ref())
        .and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
    max_pods.extend(anti_affinity.into_iter().flatten().map(|term| (&term.topology_key, 1)));
    let constraints = settings.topology_spread_constraints.iter().flatten();
    for constraint in constraints.filter(|it| it.when_unsatisfiable == "DoNotSchedule") {
        let key = &constraint.topology_key;
        let honors_taints = constraint.node_taints_policy.as_deref() == Some("Honor");
        let counted =
            nodes.iter().filter(|(_, node)| !honors_taints || tolerates(observed, settings, node));
        let domains: BTreeSet<_> = counted.filter_map(|(_, node)| node.labels.get(key)).collect();
        let fewest = domains.into_iter().map(|domain| n_others(key, domain)).min().unwrap_or(0);
        max_pods.push((key, fewest + usize::try_from(constraint.max_skew).unwrap_or(0)));
    }
    nodes.retain(|(_, node)| {
        let is_within = |(key, max): &(&String, usize)| {
            node.labels.get(*key).is_some_and(|domain| n_others(key, domain) < *max)
        };
        node.health == NodeHealth::Ready
            && !node.is_cordoned
            && tolerates(observed, settings, node)
            && max_pods.iter().all(is_within)
    });
    nodes
}

/// Whether a node matches a required node affinity. Every node matches `None`.
pub(crate) fn selects(selector: Option<&NodeSelector>, name: &String, node: &ObservedNode) -> bool {
    selector.is_none_or(|selector| {
        selector.node_selector_terms.iter().any(|term| {
            let labels = term.match_expressions.iter().flatten();
            let labels = labels.map(|it| satisfies(it, node.labels.get(&it.key)));
            // The only field that can be selected is metadata.name.
            let fields = term.match_fields.iter().flatten().map(|it| satisfies(it, Some(name)));
            // As in Kubernetes, an empty term matches no node.
            labels.chain(fields).reduce(|all, one| all && one).unwrap_or(false)
        })
    })
}

fn satisfies(requirement: &NodeSelectorRequirement, value: Option<&String>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let number = |text: Option<&String>| text?.parse::<i64>().ok();
    let numbers = number(value).zip(number(values.first()));
    match &*requirement.operator {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => numbers.is_some_and(|(value, bound)| value > bound),
        "Lt" => numbers.is_some_and(|(value, bound)| value < bound),
        _ => false,
    }
}

fn tolerates(observed: &ObservedState, settings: &PodSettings, node: &ObservedNode) -> bool {
    let covers = |toleration: &Toleration, taint: &Taint| {
        let is_wildcard_or_equal =
            |own: Option<&str>, other: &str| own.is_none_or(|it| ["", other].contains(&it));
        let values = [&toleration.value, &taint.value].map(|it| it.as_deref().unwrap_or_default());
        is_wildcard_or_equal(toleration.key.as_deref(), &taint.key)
            && is_wildcard_or_equal(toleration.effect.as_deref(), &taint.effect)
            && (toleration.operator.as_deref() == Some("Exists") || values[0] == values[1])
    };
    // The scheduler weighs a `PreferNoSchedule` taint above the preferred anti-affinity. So such a
    // taint rules a node out, unless every node that runs a storage pod has it too.
    let is_everywhere = |taint: &Taint| {
        let mut used = observed.pods.keys().filter_map(|pod| observed.node(pod));
        used.all(|node| node.taints.iter().any(|it| it.key == taint.key))
    };
    let mut taints =
        node.taints.iter().filter(|it| it.effect != "PreferNoSchedule" || !is_everywhere(it));
    taints.all(|taint| settings.tolerations.iter().any(|toleration| covers(toleration, taint)))
}

#[cfg(test)]
mod tests;
