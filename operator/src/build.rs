//! Pure. Builds the desired Kubernetes objects of a cluster. Fields that are omitted here are left
//! to the API server's defaults and to other field managers.

mod access;
mod disruption;
pub(crate) mod jobs;
mod network_policy;
mod placeholders;
mod pod;
mod router;
mod secrets;
mod services;
mod stateful_set;

use std::collections::BTreeMap;

use crd::names::{CLUSTER_LABEL, COMPONENT_LABEL, Component};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kube::core::{ApiResource, DynamicObject, TypeMeta};
use kube::{Resource, ResourceExt as _};
use serde_json::{Value, json};

pub(crate) use self::network_policy::{has_router_policy, is_isolated};
pub(crate) use self::placeholders::hold_nodes;
pub(crate) use self::pod::resources;
pub(crate) use self::secrets::{PASSWORD, TOKEN, USERS, connection_secret, managed_secret};
use crate::observed::{ALLOW_ANONYMOUS, ObservedState};
use crate::validate::ValidCluster;

/// A desired object, with the API resource of its kind.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Manifest {
    pub(crate) kind: ApiResource,
    pub(crate) object: DynamicObject,
}

/// Builds all objects of a cluster except its Secrets, its PVCs, which the StatefulSet creates, and
/// its [`jobs`]. Objects that pods depend on come first. The plan determines the number of storage
/// pods.
pub(crate) fn objects(
    cluster: &ValidCluster,
    observed: &ObservedState,
    storage_pods: i32,
    operator_namespace: &str,
) -> Vec<Manifest> {
    let mut objects = Vec::new();
    objects.extend(access::for_storage(cluster, observed.replication.is_enabled));
    objects.extend(access::for_routers(cluster));
    objects.extend(services::for_http(cluster));
    objects.extend([
        services::for_storage(cluster),
        services::for_routers(cluster),
        disruption::for_storage(cluster, observed, storage_pods),
        disruption::for_routers(cluster),
    ]);
    if cluster.has_network_policies() {
        objects.push(network_policy::for_storage(cluster, observed, operator_namespace));
        objects.extend(network_policy::for_routers(cluster, observed, operator_namespace));
    }
    objects.extend(workloads(cluster, observed, storage_pods, cluster.spec.router.replicas));
    objects.extend(placeholders::release_nodes(cluster, observed));
    objects
}

/// Builds the StatefulSet and the Deployment. A StatefulSet that is being deleted is left out,
/// because applying it just after it has gone would bring back its PVC template.
pub(crate) fn workloads(
    cluster: &ValidCluster,
    observed: &ObservedState,
    storage_pods: i32,
    routers: i32,
) -> Vec<Manifest> {
    let stays = observed.stateful_set.as_ref().is_none_or(|set| !set.is_terminating);
    let set = stays.then(|| stateful_set::build(cluster, observed, storage_pods));
    let mut all =
        Vec::from_iter(set.into_iter().chain([router::build(cluster, observed, routers)]));
    if cluster.spec.allow_anonymous == Some(true) {
        for workload in &mut all {
            workload.object.annotations_mut().insert(ALLOW_ANONYMOUS.to_owned(), "true".to_owned());
        }
    }
    all
}

/// Builds an object of kind `K`, omitting null fields.
fn manifest<K>(metadata: ObjectMeta, mut data: Value) -> Manifest
where
    K: Resource<DynamicType = ()>,
{
    drop_nulls(&mut data);
    let types = Some(TypeMeta::resource::<K>());
    Manifest { kind: ApiResource::erase::<K>(&()), object: DynamicObject { types, metadata, data } }
}

fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

fn metadata(cluster: &ValidCluster, component: Component, name: String) -> ObjectMeta {
    let owner = OwnerReference {
        controller: Some(true),
        block_owner_deletion: Some(true),
        ..cluster.as_owner()
    };
    ObjectMeta {
        name: Some(name),
        namespace: Some(cluster.namespace.clone()),
        labels: Some(labels(cluster, component)),
        owner_references: Some(vec![owner]),
        ..ObjectMeta::default()
    }
}

fn labels(cluster: &ValidCluster, component: Component) -> BTreeMap<String, String> {
    let pairs = [
        ("app.kubernetes.io/name", "ringkv"),
        ("app.kubernetes.io/instance", &cluster.name),
        ("app.kubernetes.io/managed-by", "ringkv-operator"),
        (COMPONENT_LABEL, component.as_str()),
        (CLUSTER_LABEL, &cluster.name),
    ];
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

fn selector(cluster: &ValidCluster, component: Component) -> Value {
    json!({ "matchLabels": cluster.names().selector(component) })
}

/// Adds to a pod's `annotations`, an object or null, those that keep node autoscalers from evicting
/// it.
pub fn forbid_eviction(annotations: &mut Value) {
    annotations["cluster-autoscaler.kubernetes.io/safe-to-evict"] = "false".into();
    annotations["karpenter.sh/do-not-disrupt"] = "true".into();
}

#[cfg(test)]
mod tests;
