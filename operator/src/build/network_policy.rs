//! Pure. The NetworkPolicies of storage pods and routers. Kubelet probes need no rule, because
//! network plugins allow traffic from a pod's own node.

use crd::names::{
    Component, REPLICA_BASE_PORTS, ROUTER_HTTP_PORT, ROUTER_RESP_PORT, STORAGE_HTTP_PORT,
    STORAGE_METRICS_PORT, STORAGE_PEER_PORT, STORAGE_RESP_PORT,
};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use serde_json::{Value, json};

use super::{Manifest, manifest, metadata, selector};
use crate::validate::ValidCluster;

/// Allows data traffic from the cluster's routers and storage pods, and admin and handoff traffic
/// from its storage pods and the operator. Routers also use the admin API, to take and read
/// snapshots and to poll for leaders. Anyone may scrape the metrics port.
pub(super) fn for_storage(
    cluster: &ValidCluster,
    operator_namespace: &str,
    is_replicated: bool,
) -> Manifest {
    let storage = json!({ "podSelector": selector(cluster, Component::Storage) });
    let routers = json!({ "podSelector": selector(cluster, Component::Router) });
    // The pod label is set by the operator's Helm chart.
    let namespace = json!({ "kubernetes.io/metadata.name": operator_namespace });
    let operator = json!({
        "namespaceSelector": { "matchLabels": namespace },
        "podSelector": { "matchLabels": { "app.kubernetes.io/name": "ringkv-operator" } },
    });
    let internal_ports = ports(&[STORAGE_HTTP_PORT, STORAGE_PEER_PORT]);
    let mut rules = vec![
        json!({ "from": [storage, routers], "ports": ports(&[STORAGE_RESP_PORT]) }),
        json!({ "from": [storage, operator], "ports": internal_ports }),
        json!({ "from": [routers], "ports": ports(&[STORAGE_HTTP_PORT]) }),
        json!({ "ports": ports(&[STORAGE_METRICS_PORT]) }),
    ];
    if is_replicated {
        let [resp, http, peer, raft] = REPLICA_BASE_PORTS.map(|first| {
            let last = usize::from(first) + ring::MAX_MEMBERS - 1;
            json!({ "port": first, "endPort": last, "protocol": "TCP" })
        });
        rules.extend([
            json!({ "from": [routers], "ports": [resp, http] }),
            json!({ "from": [operator], "ports": [http] }),
            json!({ "from": [storage], "ports": [peer, raft] }),
        ]);
    }
    policy(cluster, Component::Storage, &rules.into())
}

/// Allows all clients, which include the backup and restore Jobs. Access control is left to the
/// password and to the namespace's own policies.
pub(super) fn for_routers(cluster: &ValidCluster) -> Manifest {
    let rules = json!([{ "ports": ports(&[ROUTER_RESP_PORT, ROUTER_HTTP_PORT]) }]);
    policy(cluster, Component::Router, &rules)
}

fn policy(cluster: &ValidCluster, component: Component, ingress: &Value) -> Manifest {
    let spec = json!({
        "podSelector": selector(cluster, component),
        "policyTypes": ["Ingress"],
        "ingress": ingress,
    });
    let metadata = metadata(cluster, component, cluster.names().account(component));
    manifest::<NetworkPolicy>(metadata, json!({ "spec": spec }))
}

fn ports(ports: &[u16]) -> Value {
    ports.iter().map(|port| json!({ "port": port, "protocol": "TCP" })).collect()
}
