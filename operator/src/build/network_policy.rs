//! Pure. The NetworkPolicies of storage pods and routers. Kubelet probes need no rule, because
//! network plugins allow traffic from a pod's own node.

use crd::names::{
    Component, REPLICA_BASE_PORTS, ROUTER_HTTP_PORT, ROUTER_RESP_PORT, STORAGE_HTTP_PORT,
    STORAGE_METRICS_PORT, STORAGE_PEER_PORT, STORAGE_RESP_PORT,
};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicyPeer};
use serde_json::{Value, json};

use super::{Manifest, labels, manifest, metadata, selector};
use crate::observed::ObservedState;
use crate::validate::ValidCluster;

/// Allows data traffic from the cluster's routers and storage pods, and admin and handoff traffic
/// from its storage pods and the operator. Routers also use the admin API, to take and read
/// snapshots and to poll for leaders.
pub(super) fn for_storage(
    cluster: &ValidCluster,
    observed: &ObservedState,
    operator_namespace: &str,
) -> Manifest {
    let storage = json!({ "podSelector": selector(cluster, Component::Storage) });
    let routers = json!({ "podSelector": selector(cluster, Component::Router) });
    let operator = operator(operator_namespace);
    let internal_ports = ports(&[STORAGE_HTTP_PORT, STORAGE_PEER_PORT]);
    let mut rules = vec![
        json!({ "from": [storage, routers], "ports": ports(&[STORAGE_RESP_PORT]) }),
        json!({ "from": [storage, operator], "ports": internal_ports }),
        json!({ "from": [routers], "ports": ports(&[STORAGE_HTTP_PORT]) }),
    ];
    let monitoring = cluster.spec.network_policy.as_ref().and_then(|it| it.monitoring.as_deref());
    // Without this policy, anyone could scrape a pod that no other policy isolates.
    let is_open = stays_open(cluster, observed, Component::Storage)
        || !is_isolated(cluster, observed, Component::Storage);
    if monitoring.is_some() || is_open {
        rules.extend(admit(monitoring, &[STORAGE_METRICS_PORT]));
    }
    if observed.replication.is_enabled {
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

/// Whether a policy that is not the cluster's own restricts ingress to the routers or storage pods.
pub(crate) fn is_isolated(
    cluster: &ValidCluster,
    observed: &ObservedState,
    component: Component,
) -> bool {
    let spec = &cluster.spec;
    let settings = if component == Component::Router { &spec.router.pod } else { &spec.node.pod };
    let mut all = settings.labels.clone();
    all.extend(labels(cluster, component));
    observed.access.isolates(&all)
}

/// Whether the routers get a policy. One that selects them either admits anyone, which would
/// override the namespace's own policies, or shuts someone out.
pub(crate) fn has_router_policy(cluster: &ValidCluster, observed: &ObservedState) -> bool {
    let has_clients = cluster.spec.network_policy.as_ref().is_some_and(|it| it.clients.is_some());
    cluster.has_network_policies()
        && (has_clients
            || stays_open(cluster, observed, Component::Router)
            || is_isolated(cluster, observed, Component::Router))
}

/// The clients of an earlier release may depend on its policy, which admitted anyone. A cluster
/// that this operator has given no such policy does not gain one.
fn stays_open(cluster: &ValidCluster, observed: &ObservedState, component: Component) -> bool {
    cluster.runs_earlier_release() && observed.access.admitting_anyone.contains(&component)
}

/// Allows the clients in the spec. The operator, the Jobs, the archiver and scrapers need only the
/// HTTP port.
pub(super) fn for_routers(
    cluster: &ValidCluster,
    observed: &ObservedState,
    operator_namespace: &str,
) -> Option<Manifest> {
    let settings = cluster.spec.network_policy.clone().unwrap_or_default();
    let clients =
        settings
            .clients
            .as_deref()
            .or((!stays_open(cluster, observed, Component::Router)).then_some(&[]));
    let mut rules = Vec::from_iter(admit(clients, &[ROUTER_RESP_PORT, ROUTER_HTTP_PORT]));
    if clients.is_some() {
        let jobs = [Component::Backup, Component::Restore, Component::Archiver];
        let mut peers = vec![operator(operator_namespace)];
        peers.extend(jobs.map(|job| json!({ "podSelector": selector(cluster, job) })));
        peers.extend(settings.monitoring.iter().flatten().map(|peer| json!(peer)));
        rules.push(json!({ "from": peers, "ports": ports(&[ROUTER_HTTP_PORT]) }));
    }
    has_router_policy(cluster, observed).then(|| policy(cluster, Component::Router, &rules.into()))
}

/// The rule that admits `peers`, or anyone if there is no list. An empty list gets no rule, because
/// an empty `from` would admit anyone too.
fn admit(peers: Option<&[NetworkPolicyPeer]>, to: &[u16]) -> Option<Value> {
    (!matches!(peers, Some([]))).then(|| json!({ "from": peers, "ports": ports(to) }))
}

/// The pod label is set by the operator's Helm chart.
fn operator(namespace: &str) -> Value {
    json!({
        "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": namespace } },
        "podSelector": { "matchLabels": { "app.kubernetes.io/name": "ringkv-operator" } },
    })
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
