//! Pure. The client Service of the routers, and the headless Service of the storage pods.

use crd::names::{
    Component, ROUTER_HTTP_PORT, ROUTER_RESP_PORT, STORAGE_HTTP_PORT, STORAGE_PEER_PORT,
    STORAGE_RESP_PORT,
};
use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, json};

use super::pod::{HTTP, PEER, RESP};
use super::{Manifest, manifest, metadata};
use crate::validate::ValidCluster;

/// Builds the Service that clients connect to. It is dual-stack if Kubernetes supports that.
pub(super) fn for_routers(cluster: &ValidCluster) -> Manifest {
    let service = &cluster.spec.router.service;
    let mut metadata = metadata(cluster, Component::Router, cluster.name.clone());
    metadata.annotations = Some(service.annotations.clone()).filter(|some| !some.is_empty());
    let spec = json!({
        "type": service.type_,
        "ipFamilyPolicy": "PreferDualStack",
        "selector": cluster.names().selector(Component::Router),
        "ports": [port(RESP, ROUTER_RESP_PORT), port(HTTP, ROUTER_HTTP_PORT)],
    });
    manifest::<Service>(metadata, json!({ "spec": spec }))
}

/// Builds the headless Service. It includes unready pods, because a recovering shard reports its
/// progress and a joining shard receives handoffs. It is single-stack, as one address is enough.
pub(super) fn for_storage(cluster: &ValidCluster) -> Manifest {
    let ports = [
        port(RESP, STORAGE_RESP_PORT),
        port(HTTP, STORAGE_HTTP_PORT),
        port(PEER, STORAGE_PEER_PORT),
    ];
    let spec = json!({
        "clusterIP": "None",
        "publishNotReadyAddresses": true,
        "selector": cluster.names().selector(Component::Storage),
        "ports": ports,
    });
    let metadata = metadata(cluster, Component::Storage, cluster.names().storage());
    manifest::<Service>(metadata, json!({ "spec": spec }))
}

fn port(name: &str, number: u16) -> Value {
    json!({ "name": name, "port": number, "targetPort": name, "protocol": "TCP" })
}
