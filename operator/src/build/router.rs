//! Pure. The Deployment of the routers.

use crd::Limits;
use crd::names::{Component, ROUTER_HTTP_PORT, ROUTER_RESP_PORT};
use k8s_openapi::api::apps::v1::Deployment;
use serde_json::{Value, json};

use super::pod::{self, HTTP, RESP, port, probe, wildcard_address};
use super::{Manifest, manifest, metadata, selector};
use crate::observed::ObservedState;
use crate::validate::ValidCluster;

/// How long a terminating router keeps accepting connections while its endpoint is being removed.
const DRAIN_DELAY_MS: u32 = 5_000;

/// Builds the Deployment with `n_pods`, unless an autoscaler controls routers that keep running.
pub(super) fn build(cluster: &ValidCluster, observed: &ObservedState, n_pods: i32) -> Manifest {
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
    // Omitting the size would reset it to one, and an autoscaler does not scale up from zero.
    let scaled = observed.rollout.routers.as_ref();
    let scaled =
        scaled.filter(|it| cluster.are_routers_autoscaled() && it.replicas > 0 && n_pods > 0);
    let spec = json!({
        "replicas": scaled.map_or(n_pods, |it| it.replicas),
        "revisionHistoryLimit": 3,
        "selector": selector(cluster, Component::Router),
        // A new router must be ready before an old one is terminated.
        "strategy": {
            "type": "RollingUpdate",
            "rollingUpdate": { "maxSurge": 1, "maxUnavailable": 0 },
        },
        "template": pod::template(cluster, Component::Router, &router.pod, container),
    });
    let mut metadata = metadata(cluster, Component::Router, cluster.names().router());
    // The observed size must not overwrite a newer one.
    metadata.resource_version = scaled.and_then(|it| it.resource_version.clone());
    manifest::<Deployment>(metadata, json!({ "spec": spec }))
}

fn variables(cluster: &ValidCluster) -> Vec<Value> {
    let spec = &cluster.spec;
    let declared = spec.router.options.variables();
    let mut declared = declared.iter().map(|(name, value)| (name.as_str(), value.clone()));
    // Another order would change the template, and so restart the routers.
    let mut options = vec![("RINGKV_MAX_SCRIPT_MS", json!(spec.node.max_script_milliseconds))];
    options.extend(declared.by_ref().take(2));
    options.push(("RINGKV_THREADS", json!(spec.router.threads)));
    options.push(("RINGKV_DISCOVERY", json!(spec.router.discovery)));
    options.extend(declared);
    options.extend([
        ("RINGKV_MAX_USER_CLIENTS", json!(spec.limits.as_ref().and_then(user_limits))),
        ("RINGKV_MAX_DATABASE_BYTES", json!(spec.limits.as_ref().and_then(database_limits))),
        ("RINGKV_MAX_VALUE_BYTES", json!(spec.max_value_bytes)),
    ]);
    pod::variables(&spec.router.pod, &options)
}

/// The value of `--max-user-clients`.
fn user_limits(limits: &Limits) -> Option<String> {
    let general = limits.max_user_clients.map(|n_clients| n_clients.to_string());
    let named = limits.users.iter().map(|it| format!("{}={}", it.user, it.max_clients));
    list(general.into_iter().chain(named))
}

/// The value of `--max-database-bytes`.
fn database_limits(limits: &Limits) -> Option<String> {
    list(limits.databases.iter().map(|it| format!("{}={}", it.database, it.max_bytes)))
}

fn list(items: impl Iterator<Item = String>) -> Option<String> {
    items.reduce(|all, item| format!("{all},{item}"))
}
