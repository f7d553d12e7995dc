//! Pure. The least-privilege ServiceAccounts, Roles and RoleBindings of storage pods and routers.

use crd::GROUP;
use crd::names::Component;
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use serde_json::{Value, json};

use super::{Manifest, manifest, metadata};
use crate::validate::ValidCluster;

/// Storage pods read the ring document. With replication, they also watch their peers' addresses.
pub(super) fn for_storage(cluster: &ValidCluster, is_replicated: bool) -> [Manifest; 3] {
    let rules = [own_resource(cluster, &["get"])].into_iter().chain(is_replicated.then(slices));
    access(cluster, Component::Storage, &rules.collect())
}

/// Routers watch the ring document and the addresses of the storage pods.
pub(super) fn for_routers(cluster: &ValidCluster) -> [Manifest; 3] {
    let rules = json!([own_resource(cluster, &["get", "list", "watch"]), slices()]);
    access(cluster, Component::Router, &rules)
}

fn slices() -> Value {
    json!({
        "apiGroups": ["discovery.k8s.io"],
        "resources": ["endpointslices"],
        "verbs": ["list", "watch"],
    })
}

fn own_resource(cluster: &ValidCluster, verbs: &[&str]) -> Value {
    json!({
        "apiGroups": [GROUP],
        "resources": ["kvclusters"],
        "resourceNames": [cluster.name],
        "verbs": verbs,
    })
}

fn access(cluster: &ValidCluster, component: Component, rules: &Value) -> [Manifest; 3] {
    let name = cluster.names().account(component);
    let metadata = || metadata(cluster, component, name.clone());
    let binding = json!({
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": name },
        "subjects": [
            { "kind": "ServiceAccount", "name": name, "namespace": cluster.namespace },
        ],
    });
    [
        manifest::<ServiceAccount>(metadata(), json!({})),
        manifest::<Role>(metadata(), json!({ "rules": rules })),
        manifest::<RoleBinding>(metadata(), binding),
    ]
}
