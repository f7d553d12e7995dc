//! Pure. The idle pods that stand in for the storage pods of a hibernated cluster. Autoscalers
//! remove empty nodes, and with them the volumes that are on the nodes' own disks.

use crd::PodSettings;
use crd::names::Component::Placeholder;
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};

use super::pod::{self, HOSTNAME, non_empty};
use super::{Manifest, disruption, forbid_eviction, labels, manifest, metadata, selector};
use crate::observed::ObservedState;
use crate::validate::ValidCluster;

/// Builds one pod for each node that has a volume, and a budget that forbids their eviction. It
/// leaves existing pods in place while the volumes cannot be read, and while all of them run,
/// because a rollout would ignore the budget.
pub(crate) fn hold_nodes(cluster: &ValidCluster, observed: &ObservedState) -> Vec<Manifest> {
    let nodes = observed.nodes_with_volumes();
    if nodes.is_empty() {
        return Vec::new();
    }
    let budget = disruption::for_placeholders(cluster);
    if observed.are_nodes_held() {
        return vec![budget];
    }
    let terms = Vec::from_iter(nodes.iter().flat_map(|node| &node.node_selector_terms));
    let required = |rule: Value| json!({ "requiredDuringSchedulingIgnoredDuringExecution": rule });
    let one_per_node =
        json!([{ "labelSelector": selector(cluster, Placeholder), "topologyKey": HOSTNAME }]);
    let affinity = json!({
        "nodeAffinity": required(json!({ "nodeSelectorTerms": terms })),
        "podAntiAffinity": required(one_per_node),
    });
    vec![budget, deployment(cluster, nodes.len(), &affinity)]
}

/// Scales the pods to zero, once storage pods can be created again.
pub(super) fn release_nodes(cluster: &ValidCluster, observed: &ObservedState) -> Option<Manifest> {
    let n_pods = observed.placeholders.filter(|_| !observed.pods.is_empty());
    n_pods.map(|_| deployment(cluster, 0, &Value::Null))
}

fn deployment(cluster: &ValidCluster, n_pods: usize, affinity: &Value) -> Manifest {
    let storage = &cluster.spec.node.pod;
    let settings = PodSettings {
        container_security_context: storage.container_security_context.clone(),
        ..PodSettings::default()
    };
    let container = json!({ "name": Placeholder.as_str(), "args": ["placeholder"] });
    let mut container = pod::with_common_settings(cluster, &settings, &[], container);
    // A quota may require limits.
    container["resources"]["limits"] = container["resources"]["requests"].clone();
    let mut annotations = Value::Null;
    forbid_eviction(&mut annotations);
    // Karpenter's drain ignores a pod that tolerates all taints.
    let always = [
        json!({ "operator": "Exists", "effect": "NoExecute" }),
        json!({ "operator": "Exists", "key": "node.kubernetes.io/unschedulable" }),
    ];
    let tolerations: Value = storage.tolerations.iter().map(|it| json!(it)).chain(always).collect();
    let mut all_labels = storage.labels.clone();
    all_labels.extend(labels(cluster, Placeholder));
    let spec = json!({
        "replicas": n_pods,
        "revisionHistoryLimit": 0,
        "selector": selector(cluster, Placeholder),
        "strategy": {
            "type": "RollingUpdate",
            "rollingUpdate": { "maxSurge": "100%", "maxUnavailable": "100%" },
        },
        "template": {
            "metadata": { "labels": all_labels, "annotations": annotations },
            "spec": {
                "serviceAccountName": cluster.names().storage(),
                "automountServiceAccountToken": false,
                "enableServiceLinks": false,
                "securityContext": pod::security_context(storage),
                "imagePullSecrets": non_empty(&cluster.spec.image_pull_secrets),
                "affinity": affinity,
                "tolerations": tolerations,
                "priorityClassName": storage.priority_class_name,
                "containers": [container],
            },
        },
    });
    let metadata = metadata(cluster, Placeholder, cluster.names().account(Placeholder));
    manifest::<Deployment>(metadata, json!({ "spec": spec }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::ZONE;
    use crate::tests::{replicated_cluster, volume_on};

    #[test]
    fn each_node_with_a_volume_of_its_own_gets_one_pod() {
        let mut case = replicated_cluster(4);
        case.observed.volumes = [("demo-0".to_owned(), volume_on(ZONE, "a"))].into();
        assert_eq!(hold_nodes(&case.cluster, &case.observed), []);
        assert_eq!(release_nodes(&case.cluster, &case.observed), None);
        for (pod, node) in [("demo-1", "m1"), ("demo-2", "m2"), ("demo-3", "m1")] {
            case.observed.volumes.insert(pod.to_owned(), volume_on(HOSTNAME, node));
        }
        let objects = hold_nodes(&case.cluster, &case.observed);
        assert_eq!(objects[0].object.data["spec"]["maxUnavailable"], 0);
        assert_eq!(objects[1].object.data["spec"]["replicas"], 2);

        case.observed.placeholders = Some(2);
        assert_eq!(hold_nodes(&case.cluster, &case.observed), objects[..1]);
        assert!(release_nodes(&case.cluster, &case.observed).is_some());
        case.observed.pods.clear();
        assert_eq!(release_nodes(&case.cluster, &case.observed), None);
    }
}
