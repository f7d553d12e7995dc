//! Pure. The Deployment of the routers.

use crd::names::{Component, ROUTER_HTTP_PORT, ROUTER_RESP_PORT};
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};

use super::pod::{self, HTTP, RESP, port, probe, wildcard_address};
use super::{Manifest, manifest, metadata, selector};
use crate::validate::ValidCluster;

/// How long a terminating router keeps accepting connections while its endpoint is being removed.
const DRAIN_DELAY_MS: u32 = 5_000;

pub(super) fn build(cluster: &ValidCluster, n_pods: i32) -> Manifest {
    let router = &cluster.spec.router;
    let options = [
        ("--resp", wildcard_address(ROUTER_RESP_PORT)),
        ("--http", wildcard_address(ROUTER_HTTP_PORT)),
        ("--kubernetes", format!("{}/{}", cluster.namespace, cluster.name)),
        ("--drain-delay-ms", DRAIN_DELAY_MS.to_string()),
    ];
    let limits =
        [("--max-clients", router.max_clients), ("--max-clients-bytes", router.max_clients_bytes)];
    let container = json!({
        "name": "router",
        "args": pod::arguments(cluster, "router", options, limits),
        "env": variables(cluster),
        "ports": [port(RESP, ROUTER_RESP_PORT), port(HTTP, ROUTER_HTTP_PORT)],
        "readinessProbe": probe("/readyz", 2, 2),
        "livenessProbe": probe("/healthz", 10, 3),
    });
    let spec = json!({
        "replicas": n_pods,
        "revisionHistoryLimit": 3,
        "selector": selector(cluster, Component::Router),
        // A new router must be ready before an old one is terminated.
        "strategy": {
            "type": "RollingUpdate",
            "rollingUpdate": { "maxSurge": 1, "maxUnavailable": 0 },
        },
        "template": pod::template(cluster, Component::Router, &router.pod, container),
    });
    let metadata = metadata(cluster, Component::Router, cluster.names().router());
    manifest::<Deployment>(metadata, json!({ "spec": spec }))
}

/// The options that older images would reject as flags, but ignore as variables. A name must be
/// unique, so `router.env` takes precedence.
fn variables(cluster: &ValidCluster) -> Vec<Value> {
    let spec = &cluster.spec;
    let options = [
        ("RINGKV_MAX_SCRIPT_MS", spec.node.max_script_milliseconds.map(|it| it.to_string())),
        ("RINGKV_SPLIT_MULTI_KEY", spec.router.split_multi_key.map(|it| it.to_string())),
    ];
    options
        .into_iter()
        .filter(|(name, _)| spec.router.pod.env.iter().all(|variable| variable.name != *name))
        .filter_map(|(name, value)| Some(json!({ "name": name, "value": value? })))
        .collect()
}
