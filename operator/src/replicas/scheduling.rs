//! Pure. Predicts on which nodes the scheduler could place a storage pod. The operator needs to
//! know before it deletes a pod or PVC, whereas the scheduler decides only afterwards.
//!
//! Required pod affinity, host ports and the capacity of storage classes are not considered.

use std::collections::{BTreeMap, BTreeSet};

use crd::{PodSettings, SKIP_NODE_CHECK};
use k8s_openapi::api::core::v1::{
    NodeSelector, NodeSelectorRequirement, Pod, ResourceRequirements, Taint,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::build::resources;
use crate::observed::{NodeHealth, ObservedNode, ObservedState};
use crate::quantity::millis;
use crate::view::ClusterView;

/// The prefixes of taints that describe a node's current state, and not what it is for.
const TRANSIENT_TAINTS: [&str; 5] = [
    "node.kubernetes.io/",
    "node.cloudprovider.kubernetes.io/",
    "node.cilium.io/",
    "karpenter.sh/",
    "ToBeDeletedByClusterAutoscaler",
];
const UNREACHABLE_VOLUME: &str = "no node that it selects can reach its volume, which can move \
    only by being replaced in a replicated cluster";

impl ClusterView<'_> {
    /// Returns why a storage pod must not be restarted, if no node matches its replacement.
    pub(crate) fn node_refusal(&self, pod: &str) -> Option<String> {
        let cluster = self.cluster;
        let set = self.observed.stateful_set.as_ref().filter(|_| !cluster.skips_node_check)?;
        // The new pod gets the observed template, or the one that this reconcile applies.
        let mut templates = [&cluster.spec.node.pod, &set.scheduling].into_iter();
        let why = templates.find_map(|settings| mismatch(self.observed, settings, pod))?;
        Some(format!(
            "pod {pod} is not restarted, because {why}. Correct spec.node or, if an autoscaler \
             will add a matching node, run: kubectl annotate kvcluster {} --namespace {} \
             --overwrite {SKIP_NODE_CHECK}=true",
            cluster.name, cluster.namespace
        ))
    }
}

/// Returns the evidence that no node could ever run this storage pod. A node that is full, cordoned
/// or down still counts, and nodes that cannot be read prove nothing.
fn mismatch(observed: &ObservedState, settings: &PodSettings, pod: &str) -> Option<String> {
    if observed.lacks_infrastructure() {
        return None;
    }
    let mut nodes: Vec<_> = observed.nodes.iter().collect();
    nodes.retain(|(name, node)| is_selected(settings, name, node));
    if nodes.is_empty() {
        return Some("no node matches its nodeSelector and node affinity".to_owned());
    }
    let volume = observed.volumes.get(pod).and_then(|volume| volume.affinity.as_ref());
    nodes.retain(|(name, node)| selects(volume, name, node));
    if nodes.is_empty() {
        return Some(UNREACHABLE_VOLUME.to_owned());
    }
    let repels = |taint: &&Taint| {
        taint.effect != "PreferNoSchedule"
            && !TRANSIENT_TAINTS.iter().any(|prefix| taint.key.starts_with(prefix))
            && !is_tolerated(settings, taint)
    };
    let taints = nodes.iter().map(|(_, node)| node.taints.iter().find(repels));
    let example = &taints.collect::<Option<Vec<_>>>()?.first()?.key;
    Some(format!("every matching node has a taint that it does not tolerate, such as {example}"))
}

/// Whether a node matches the node selector and the required node affinity.
fn is_selected(settings: &PodSettings, name: &String, node: &ObservedNode) -> bool {
    let required = settings.affinity.as_ref().and_then(|affinity| {
        affinity
            .node_affinity
            .as_ref()?
            .required_during_scheduling_ignored_during_execution
            .as_ref()
    });
    selects(required, name, node)
        && settings.node_selector.iter().all(|(key, value)| node.labels.get(key) == Some(value))
}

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
    let mut nodes: Vec<_> = observed.nodes.iter().collect();
    nodes.retain(|(name, node)| is_selected(settings, name, node));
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
    // The scheduler weighs a `PreferNoSchedule` taint above the preferred anti-affinity. So such a
    // taint rules a node out, unless every node that runs a storage pod has it too.
    let is_everywhere = |taint: &Taint| {
        let mut used = observed.pods.keys().filter_map(|pod| observed.node(pod));
        used.all(|node| node.taints.iter().any(|it| it.key == taint.key))
    };
    let mut taints =
        node.taints.iter().filter(|it| it.effect != "PreferNoSchedule" || !is_everywhere(it));
    taints.all(|taint| is_tolerated(settings, taint))
}

fn is_tolerated(settings: &PodSettings, taint: &Taint) -> bool {
    let is_wildcard_or_equal =
        |own: Option<&str>, other: &str| own.is_none_or(|own| ["", other].contains(&own));
    settings.tolerations.iter().any(|toleration| {
        let values =
            [&toleration.value, &taint.value].map(|value| value.as_deref().unwrap_or_default());
        is_wildcard_or_equal(toleration.key.as_deref(), &taint.key)
            && is_wildcard_or_equal(toleration.effect.as_deref(), &taint.effect)
            && (toleration.operator.as_deref() == Some("Exists") || values[0] == values[1])
    })
}

#[cfg(test)]
mod tests;
