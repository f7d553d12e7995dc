//! Pure. The trials that `--sweep` runs: an alternative value for every field of the spec, and
//! values that block the operator until they are reverted.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::scenarios::Scenario;
use crate::workflow::REPLACE_AFTER;

/// An experiment on a three-shard cluster, which must end up in its original state.
#[derive(Clone, Debug)]
pub(crate) enum Trial {
    /// Two merge patches: a change of the spec, and its reversal. If `reason` is given, the
    /// operator must report it in a condition, and the cluster need not settle in between.
    Change {
        apply: Value,
        revert: Value,
        reason: Option<&'static str>,
    },
    Scenario(Scenario),
}

/// Fields that cannot be changed and reverted here, each with the test that covers it instead.
const FIXED: [(&str, &str); 7] = [
    ("storage.labels", "it recreates the StatefulSet: see the Kubernetes scenario platform"),
    ("storage.annotations", "it recreates the StatefulSet: see the Kubernetes scenario platform"),
    ("virtualNodes", "the CRD forbids it: crates/control/crd/tests/bad"),
    ("placement", "the CRD forbids it: crates/control/crd/tests/bad"),
    ("storage.class", "it deletes PVCs: see the Kubernetes scenario replication::storage"),
    ("hibernated", "it stops serving pods: see the Kubernetes scenario replication::hibernation"),
    ("storage.size", "volumes cannot shrink: see the workflow storage-grows"),
];

/// Fields that are only valid together, and so have one trial.
const MOUNTS: [&str; 2] = ["node, router: volumes", "node, router: volumeMounts"];

/// Each field with an alternative value and its original value. The prefix `node, router: ` sets
/// the field in both sections at once.
fn fields() -> Vec<(&'static str, Value, Value)> {
    let service = json!({
        "labels": { "example.com/a": "b" },
        "annotations": { "example.com/a": "b" },
    });
    let restore = json!({ "location": "/demo", "volumeClaim": "backups" });
    let backup = json!({
        "location": "/demo", "volumeClaim": "backups", "schedule": "@yearly", "continuous": true,
        "intervalSeconds": 10, "suspend": true,
    });
    let auth = json!({ "existingSecret": "ours", "usersSecret": "ours", "allowRemoval": true });
    let eviction = json!({ "databases": [{ "database": 1, "policy": "allkeys-lru" }] });
    let limits =
        json!({ "maxUserClients": 100, "databases": [{ "database": 1, "maxBytes": 1 << 30 }] });
    let null = || Value::Null;
    let fields = vec![
        ("replicas", json!(4), json!(3)),
        ("copies", json!(3), json!(1)),
        ("replaceAfterSeconds", json!(60), json!(REPLACE_AFTER.as_secs())),
        ("hashTags", json!(true), json!(false)),
        ("colocatedDatabases", json!([2]), json!([])),
        ("eviction", eviction, null()),
        ("limits", limits, null()),
        ("durability", json!("EverySec"), json!("Always")),
        ("pvcRetentionPolicy.whenScaled", json!("Retain"), json!("Delete")),
        ("pvcRetentionPolicy.whenDeleted", json!("Delete"), json!("Retain")),
        ("pvcRetentionPolicy.whenReplaced", json!("Retain"), json!("Delete")),
        ("image", json!("ringkv:b"), json!("ringkv:a")),
        ("clusterVersion", json!("0.5"), null()),
        ("imagePullPolicy", json!("IfNotPresent"), null()),
        ("imagePullSecrets", json!([{ "name": "registry" }]), null()),
        ("rebalance.maxBytesPerSecond", json!(1_000_000), null()),
        ("rebalance.parallelHandoffs", json!(2), json!(8)),
        ("rebalance.auto", json!({}), null()),
        ("rebalance.autoscalerPauseSeconds", json!(60), null()),
        ("storage.maxSize", json!("1Pi"), null()),
        ("paused", json!(true), json!(false)),
        ("auth", auth, null()),
        ("allowAnonymous", json!(true), json!(false)),
        ("tls", json!({ "clients": { "allowPlaintext": true } }), null()),
        ("backup", backup, null()),
        ("restore", restore, null()),
        ("node.cacheBytes", json!(64 << 20), null()),
        ("node.leaseMilliseconds", json!(600), null()),
        ("node.leases", json!(false), null()),
        ("node.maxScriptMilliseconds", json!(10_000), null()),
        ("router.replicas", json!(2), json!(1)),
        ("router.maxClientsBytes", json!(512 << 20), null()),
        ("router.splitMultiKey", json!(true), null()),
        ("router.threads", json!(2), null()),
        ("router.autoscaled", json!(true), null()),
        ("router.pipelineOrder", json!("per-key"), null()),
        ("router.discovery", json!("off"), null()),
        ("router.privateChannels", json!(true), null()),
        ("router.slowlogLogSlowerThan", json!(0), null()),
        ("router.metricsUserNames", json!(true), null()),
        ("router.certificateLogins", json!(true), null()),
        ("router.auditLogins", json!(true), null()),
        ("router.auditKeys", json!("pay:*"), null()),
        ("router.service", service, null()),
        ("networkPolicy", json!({ "clients": [{ "podSelector": {} }], "monitoring": [] }), null()),
        ("maxValueBytes", json!(32 << 20), null()),
        ("rebalance.autoscalerUpWindowSeconds", json!(0), null()),
        ("rebalance.autoscalerDownWindowSeconds", json!(0), null()),
    ];
    [fields, pod_fields()].concat()
}

fn pod_fields() -> Vec<(&'static str, Value, Value)> {
    let term = json!({ "labelSelector": {}, "topologyKey": "kubernetes.io/hostname" });
    let affinity = json!({ "podAntiAffinity": {
        "preferredDuringSchedulingIgnoredDuringExecution": [
            { "weight": 1, "podAffinityTerm": term },
        ],
    }});
    let spread = json!([{
        "topologyKey": "kubernetes.io/hostname",
        "maxSkew": 1,
        "whenUnsatisfiable": "ScheduleAnyway",
    }]);
    let null = || Value::Null;
    vec![
        ("node, router: maxClients", json!(5_000), null()),
        ("node, router: resources", json!({ "requests": { "memory": "64Mi" } }), null()),
        ("node, router: affinity", affinity, null()),
        ("node, router: topologySpreadConstraints", spread, null()),
        ("node, router: tolerations", json!([{ "key": "a", "operator": "Exists" }]), null()),
        ("node, router: nodeSelector", json!({ "example.com/disk": "fast" }), null()),
        ("node, router: priorityClassName", json!("bench"), null()),
        ("node, router: securityContext", json!({ "runAsUser": 1000 }), null()),
        ("node, router: containerSecurityContext", json!({ "runAsGroup": 1000 }), null()),
        ("node, router: env", json!([{ "name": "EXAMPLE", "value": "a" }]), null()),
        ("node, router: labels", json!({ "example.com/a": "b" }), null()),
        ("node, router: annotations", json!({ "example.com/a": "b" }), null()),
    ]
}

/// Expands a name from [`fields`] into field paths.
fn paths(name: &str) -> Vec<String> {
    match name.strip_prefix("node, router: ") {
        Some(field) => vec![format!("node.{field}"), format!("router.{field}")],
        None => vec![name.to_owned()],
    }
}

/// A merge patch that sets all these fields to `value`.
fn patch(paths: &[String], value: &Value) -> Value {
    let mut patch = json!({});
    for path in paths {
        *path.split('.').fold(&mut patch, |inner, name| &mut inner[name]) = value.clone();
    }
    patch
}

/// The trials that change and revert each field, followed by those that block the operator.
pub(crate) fn trials() -> impl Iterator<Item = (&'static str, Trial)> {
    let fields = fields().into_iter().map(|(name, apply, revert)| {
        let reason = match name {
            "paused" => Some("Paused"),
            "tls" => Some("PlaintextAllowed"),
            _ => None,
        };
        let paths = paths(name);
        let (apply, revert) = (patch(&paths, &apply), patch(&paths, &revert));
        (name, Trial::Change { apply, revert, reason })
    });
    let mounted = json!({
        "volumes": [{ "name": "scratch", "emptyDir": {} }],
        "volumeMounts": [{ "name": "scratch", "mountPath": "/scratch" }],
    });
    let [apply, revert] = [mounted, json!({ "volumes": null, "volumeMounts": null })]
        .map(|pod| json!({ "node": pod, "router": pod }));
    let fields =
        fields.chain([("volumes and mounts", Trial::Change { apply, revert, reason: None })]);
    let service = json!({
        "type": "LoadBalancer",
        "loadBalancerSourceRanges": ["192.0.2.0/24"],
        "externalTrafficPolicy": "Local",
    });
    let tls = json!({ "clients": { "allowPlaintext": true } });
    let exposed = Trial::Change {
        apply: json!({ "router": { "service": service }, "tls": tls }),
        revert: json!({ "router": { "service": null }, "tls": null }),
        reason: Some("PlaintextAllowed"),
    };
    let fields = fields.chain([("a load balancer", exposed)]);
    let far = json!({ "nodeSelector": { "example.com/disk": "nowhere" } });
    let near = json!({ "nodeSelector": null });
    let large = json!({ "resources": { "requests": { "cpu": "1000" } } });
    let small = json!({ "resources": null });
    let secret = json!({ "existingSecret": "missing", "allowRemoval": true });
    let (image, own) = (json!({ "image": "ringkv:nowhere" }), json!({ "image": "ringkv:a" }));
    let blocked = [
        ("an image that cannot be pulled", image, own),
        ("a selector that matches no node", json!({ "node": far }), json!({ "node": near })),
        ("requests that fit no node", json!({ "node": large }), json!({ "node": small })),
        (
            "a scale-up with unschedulable pods",
            json!({ "replicas": 5, "node": far }),
            json!({ "replicas": 3, "node": near }),
        ),
    ];
    let blocked = blocked.map(|(name, apply, revert)| {
        (name, Trial::Change { apply, revert, reason: Some("Blocked") })
    });
    let (apply, revert) = (json!({ "auth": secret }), json!({ "auth": null }));
    let failed = Trial::Change { apply, revert, reason: Some("ReconcileFailed") };
    let clients = json!({ "allowPlaintext": true, "secretName": "ours" });
    let (apply, revert) = (json!({ "tls": { "clients": clients } }), json!({ "tls": null }));
    let invalid = Trial::Change { apply, revert, reason: Some("InvalidSecret") };
    fields.chain(blocked).chain([("a missing Secret", failed), ("an invalid certificate", invalid)])
}

/// The fields of the CRD schema that no trial covers.
pub(crate) fn uncovered_fields(schema: &Value) -> Vec<String> {
    let changed = fields().into_iter().map(|(name, ..)| name).chain(MOUNTS).flat_map(paths);
    let known: BTreeSet<String> =
        FIXED.iter().map(|(field, _)| (*field).to_owned()).chain(changed).collect();
    let mut fields = Vec::new();
    leaves("", schema, &known, &mut fields);
    fields.retain(|field| !known.contains(field));
    fields
}

/// Collects the paths of the schema's leaf fields. A field in `known` counts as a leaf.
fn leaves(path: &str, schema: &Value, known: &BTreeSet<String>, fields: &mut Vec<String>) {
    let inner = schema["properties"].as_object().filter(|_| !known.contains(path));
    match inner {
        None => fields.push(path.to_owned()),
        Some(properties) => {
            for (name, schema) in properties {
                let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
                leaves(&path, schema, known, fields);
            }
        }
    }
}
