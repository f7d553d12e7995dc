//! Pure. The parts of the pod template that storage pods, routers and Jobs share: security
//! context, scheduling, probes and Secret mounts.

use std::iter;

use crd::PodSettings;
use crd::names::Component;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::secrets::{PASSWORD, TOKEN, USERS};
use super::{labels, selector};
use crate::observed::ZONE;
use crate::validate::ValidCluster;

/// Port names, used in pods and Services.
pub(super) const RESP: &str = "resp";
pub(super) const HTTP: &str = "http";
pub(super) const PEER: &str = "peer";
pub(super) const METRICS: &str = "metrics";

/// The non-root UID, which matches the image's.
const USER: i64 = 65532;
/// Leaves time to finish in-flight commands and to flush the store.
const GRACE_SECONDS: i64 = 60;
pub(super) const HOSTNAME: &str = "kubernetes.io/hostname";
const SECRETS_DIRECTORY: &str = "/etc/ringkv";

/// The volume name, Secret name and key of a mounted Secret. The key is also the file name. No
/// other key of a user's Secret is exposed to the pod.
pub(super) type MountedSecret = (&'static str, String, &'static str);

/// In place of a key, mounts all keys of a Secret, including those that it gains later.
const ALL_KEYS: &str = "";

/// Builds a pod template. `container` supplies the name, arguments, ports, probes and mounts.
pub(super) fn template(
    cluster: &ValidCluster,
    component: Component,
    settings: &PodSettings,
    container: Value,
) -> Value {
    let mut all_labels = settings.labels.clone();
    all_labels.extend(labels(cluster, component));
    let (secrets, container) = with_reloaded(cluster, component, secrets(cluster), container);
    let volumes = secrets.iter().map(|secret| volume(secret, settings));
    let volumes = volumes.chain(settings.volumes.iter().map(|volume| json!(volume)));
    json!({
        "metadata": { "labels": all_labels, "annotations": non_empty(&settings.annotations) },
        "spec": {
            "serviceAccountName": cluster.names().account(component),
            "automountServiceAccountToken": true,
            "enableServiceLinks": false,
            "terminationGracePeriodSeconds": GRACE_SECONDS,
            "securityContext": security_context(settings),
            "imagePullSecrets": non_empty(&cluster.spec.image_pull_secrets),
            "affinity": affinity(cluster, component, settings),
            "topologySpreadConstraints": spread(cluster, component, settings),
            "tolerations": non_empty(&settings.tolerations),
            "nodeSelector": non_empty(&settings.node_selector),
            "priorityClassName": settings.priority_class_name,
            "containers": [with_common_settings(cluster, settings, &secrets, container)],
            "volumes": volumes.collect::<Value>(),
        },
    })
}

/// Builds the container's arguments: the subcommand, options, configured limits and secret files.
pub(super) fn arguments<const N: usize, const M: usize>(
    cluster: &ValidCluster,
    subcommand: &str,
    options: [(&str, String); N],
    limits: [(&str, Option<i64>); M],
) -> Vec<String> {
    let options = options.into_iter().map(|(name, value)| (name.to_owned(), value));
    let limits =
        limits.into_iter().filter_map(|(name, limit)| Some((name.to_owned(), limit?.to_string())));
    // These are --token-file and --password-file.
    let files = secrets(cluster).into_iter().map(|it| (format!("--{}-file", it.2), file(&it)));
    let all = options.chain(limits).chain(files).flat_map(|(name, value)| [name, value]);
    iter::once(subcommand.to_owned()).chain(all).collect()
}

/// Builds variables for the options that are not null. The earlier image of a held cluster ignores
/// them, but would reject flags. A name must be unique, so the user's `env` takes precedence.
pub(super) fn variables(settings: &PodSettings, options: &[(&str, Value)]) -> Vec<Value> {
    options
        .iter()
        .filter(|(name, value)| !value.is_null() && settings.env.iter().all(|it| it.name != *name))
        .map(|(name, value)| {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            json!({ "name": name, "value": text })
        })
        .collect()
}

/// The path of a mounted Secret's key, or of its directory if all keys are mounted.
pub(super) fn file((volume, _, key): &MountedSecret) -> String {
    format!("{SECRETS_DIRECTORY}/{volume}/{key}").trim_end_matches('/').to_owned()
}

/// Adds the Secrets that a process reloads while it runs, and the variables that name them. Older
/// images ignore unknown variables, but would reject flags.
///
/// The TLS Secrets are mounted even without `spec.tls`, so that no change to it restarts a pod.
/// They are not optional: the kubelet would empty the directory of a deleted Secret.
pub(super) fn with_reloaded(
    cluster: &ValidCluster,
    component: Component,
    mut secrets: Vec<MountedSecret>,
    mut container: Value,
) -> (Vec<MountedSecret>, Value) {
    let mut add = |variable: &str, secret: MountedSecret| {
        extend(&mut container["env"], [json!({ "name": variable, "value": file(&secret) })]);
        secrets.push(secret);
    };
    let names = cluster.names();
    add("RINGKV_INTERNAL_TLS_DIR", ("internal-tls", names.internal_tls_secret(), ALL_KEYS));
    if component == Component::Router {
        add("RINGKV_TLS_DIR", ("router-tls", names.router_tls_secret(), ALL_KEYS));
        if cluster.spec.auth.is_some() {
            add("RINGKV_USERS_FILE", ("router-users", names.router_users_secret(), USERS));
        }
    }
    (secrets, container)
}

/// The wildcard listen address, which accepts both IPv4 and IPv6.
pub(super) fn wildcard_address(port: u16) -> String {
    format!("[::]:{port}")
}

pub(super) fn port(name: &str, number: u16) -> Value {
    json!({ "name": name, "containerPort": number, "protocol": "TCP" })
}

/// The resources of a container. There are no limits by default, because an OOM kill makes a
/// shard's keys unavailable.
pub(crate) fn resources(settings: &PodSettings) -> ResourceRequirements {
    settings.resources.clone().unwrap_or_else(|| {
        let requests = [("cpu", "100m"), ("memory", "128Mi")];
        let requests = requests.map(|(kind, amount)| (kind.into(), Quantity(amount.into())));
        ResourceRequirements { requests: Some(requests.into()), ..ResourceRequirements::default() }
    })
}

/// Builds an HTTP probe that runs every `period` seconds, with a threshold of `failures`.
pub(super) fn probe(path: &str, period: u32, failures: u32) -> Value {
    json!({
        "httpGet": { "path": path, "port": HTTP },
        "periodSeconds": period,
        "timeoutSeconds": 2,
        "failureThreshold": failures,
    })
}

pub(super) fn with_common_settings(
    cluster: &ValidCluster,
    settings: &PodSettings,
    secrets: &[MountedSecret],
    mut container: Value,
) -> Value {
    let mounts = secrets.iter().map(|(volume, ..)| {
        let path = format!("{SECRETS_DIRECTORY}/{volume}");
        json!({ "name": volume, "mountPath": path, "readOnly": true })
    });
    extend(&mut container["volumeMounts"], mounts);
    extend(&mut container["volumeMounts"], &settings.volume_mounts);
    extend(&mut container["env"], &settings.env);
    container["image"] = json!(cluster.spec.image);
    container["imagePullPolicy"] = json!(cluster.spec.image_pull_policy);
    container["resources"] = json!(resources(settings));
    let restricted = json!({
        "allowPrivilegeEscalation": false,
        "readOnlyRootFilesystem": true,
        "capabilities": { "drop": ["ALL"] },
    });
    container["securityContext"] = overlay(restricted, &settings.container_security_context);
    container
}

/// Meets the restricted Pod Security Standard. `OnRootMismatch` avoids changing the ownership of a
/// volume's files at every start, which is slow when there are many.
pub(super) fn security_context(settings: &PodSettings) -> Value {
    // OpenShift rejects any fixed UID, so the default UID is omitted if the user supplies a
    // security context.
    let default_uid = settings.security_context.is_none().then_some(USER);
    let restricted = json!({
        "runAsNonRoot": true,
        "runAsUser": default_uid,
        "runAsGroup": default_uid,
        "fsGroup": default_uid,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    overlay(restricted, &settings.security_context)
}

/// The user's affinity. If it sets no pod anti-affinity, a default one makes the pods of a
/// component prefer different nodes.
fn affinity(cluster: &ValidCluster, component: Component, settings: &PodSettings) -> Value {
    let term = json!({ "labelSelector": selector(cluster, component), "topologyKey": HOSTNAME });
    let anti_affinity = json!({ "podAntiAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            { "weight": 100, "podAffinityTerm": term },
        ],
    }});
    overlay(anti_affinity, &settings.affinity)
}

/// Overrides the top-level fields of `defaults` with those that the user has set.
fn overlay(mut defaults: Value, overrides: impl Serialize) -> Value {
    if let (Value::Object(fields), Value::Object(overrides)) = (&mut defaults, json!(overrides)) {
        fields.extend(overrides);
    }
    defaults
}

/// Appends to a JSON array, which is null while it is empty.
pub(super) fn extend(list: &mut Value, items: impl IntoIterator<Item = impl Serialize>) {
    let mut all = list.as_array().cloned().unwrap_or_default();
    all.extend(items.into_iter().map(|item| json!(item)));
    *list = non_empty(all);
}

/// The user's topology spread constraints, or a best-effort spread over nodes and zones. The
/// component's selector replaces a missing or empty one, which would match no pods or all pods.
fn spread(cluster: &ValidCluster, component: Component, settings: &PodSettings) -> Value {
    let over =
        |key| json!({ "topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway" });
    let mut constraints = match &settings.topology_spread_constraints {
        Some(configured) => configured.iter().map(|constraint| json!(constraint)).collect(),
        None => vec![over(HOSTNAME), over(ZONE)],
    };
    for constraint in &mut constraints {
        if constraint["labelSelector"].as_object().is_none_or(Map::is_empty) {
            constraint["labelSelector"] = selector(cluster, component);
        }
    }
    constraints.into()
}

fn secrets(cluster: &ValidCluster) -> Vec<MountedSecret> {
    let token = ("internal", cluster.names().internal_secret(), TOKEN);
    iter::once(token).chain(password(cluster)).collect()
}

/// The Secret with the client password, if the cluster has one.
pub(super) fn password(cluster: &ValidCluster) -> Option<MountedSecret> {
    let existing = cluster.spec.auth.as_ref()?.existing_secret.clone();
    Some(("auth", existing.unwrap_or_else(|| cluster.names().auth_secret()), PASSWORD))
}

/// Mounts a Secret so that the pod's fsGroup can read it. Without an fsGroup the files belong to
/// root, so they must be world-readable.
pub(super) fn volume((volume, secret, key): &MountedSecret, settings: &PodSettings) -> Value {
    let has_group = settings.security_context.as_ref().is_none_or(|it| it.fs_group.is_some());
    let mode = if has_group { 0o440 } else { 0o444 };
    let items = (*key != ALL_KEYS).then(|| json!([{ "key": key, "path": key }]));
    json!({
        "name": volume,
        "secret": { "secretName": secret, "defaultMode": mode, "items": items },
    })
}

/// Serializes a user setting, mapping empty lists and maps to null so that the field is omitted.
pub(super) fn non_empty(value: impl Serialize) -> Value {
    let value = json!(value);
    let is_empty =
        value.as_array().is_some_and(Vec::is_empty) || value.as_object().is_some_and(Map::is_empty);
    if is_empty { Value::Null } else { value }
}
