//! Pure. Reduces a cluster's Kubernetes objects to a canonical form by removing everything that
//! varies between runs. Two runs of the same change must end in the same canonical form.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// The objects of a namespace, by API resource.
pub type Objects = BTreeMap<String, Vec<Value>>;

/// The canonical form of each object, keyed by `resource/name`.
pub type CanonicalForm = BTreeMap<String, Value>;

/// An annotation that tests change to trigger a reconcile.
pub const POKE: &str = "ringkv.test/poke";

/// Prefixes of the annotations that Kubernetes manages itself.
const SYSTEM_PREFIXES: [&str; 5] = [
    "pv.kubernetes.io/",
    "volume.",
    "deployment.kubernetes.io/",
    "kubectl.kubernetes.io/",
    "apps.kubernetes.io/",
];
/// Spec fields that the API server fills in differently in each run.
const GENERATED_FIELDS: [&str; 5] =
    ["clusterIP", "clusterIPs", "healthCheckNodePort", "volumeName", "volumeClaimTemplates"];

/// Returns the canonical form of the cluster and of all objects that belong to it.
#[must_use]
pub fn form(objects: &Objects) -> CanonicalForm {
    let clusters = objects.get("kvclusters").into_iter().flatten();
    let masks: Vec<(String, &str)> = clusters.flat_map(placeholders).collect();
    let revision = objects
        .get("statefulsets")
        .and_then(|sets| sets.first())
        .map_or(Value::Null, |set| set["status"]["updateRevision"].clone());
    let mut form = CanonicalForm::new();
    for (kind, objects) in objects {
        for object in objects {
            let name = text(&object["metadata"]["name"]);
            let canonical = match kind.as_str() {
                "kvclusters" => cluster(object),
                "pods" if is_router(object) => continue,
                "pods" => pod(object, &revision),
                "secrets" => json!({ "metadata": metadata(object), "keys": keys(object) }),
                "persistentvolumeclaims" if object["metadata"]["deletionTimestamp"].is_string() => {
                    json!("terminating")
                }
                _ if !is_ours(object) => continue,
                // Without the cluster, its ID and volume size are unknown and cannot be masked.
                "persistentvolumeclaims" if masks.is_empty() => json!(annotation_keys(object)),
                _ => other(object),
            };
            form.insert(format!("{kind}/{name}"), replaced(&canonical, &masks));
        }
    }
    form
}

/// Describes the differences between two canonical forms, one per line.
#[must_use]
pub fn differences(expected: &CanonicalForm, found: &CanonicalForm) -> Vec<String> {
    let mut lines = Vec::new();
    for (name, one) in expected {
        match found.get(name) {
            None => lines.push(format!("{name} is missing")),
            Some(other) => differ(name, one, other, &mut lines),
        }
    }
    lines.extend(
        found
            .keys()
            .filter(|name| !expected.contains_key(*name))
            .map(|name| format!("{name} is unexpected")),
    );
    lines
}

/// Counts the storage pods that are ready, up to date and not terminating.
#[must_use]
pub fn settled_pods(form: &CanonicalForm) -> usize {
    let is_settled = |pod: &Value| {
        pod["ready"] == json!(["True"])
            && pod["has the current revision"] == true
            && pod["is terminating"] == false
    };
    form.iter().filter(|(name, pod)| name.starts_with("pods/") && is_settled(pod)).count()
}

fn differ(path: &str, expected: &Value, found: &Value, lines: &mut Vec<String>) {
    match (expected, found) {
        (Value::Object(one), Value::Object(other)) => {
            for key in one.keys().chain(other.keys().filter(|key| !one.contains_key(*key))) {
                differ(&format!("{path}.{key}"), &expected[key], &found[key], lines);
            }
        }
        _ if expected == found => {}
        _ => lines.push(format!("{path} is {found}, expected {expected}")),
    }
}

/// The values that vary between runs, each with its placeholder.
fn placeholders(cluster: &Value) -> Vec<(String, &'static str)> {
    let masks = [
        (&cluster["metadata"]["namespace"], "(namespace)"),
        (&cluster["status"]["clusterId"], "(id)"),
        (&cluster["spec"]["image"], "(image)"),
        (&cluster["spec"]["storage"]["size"], "(size)"),
    ];
    let given = masks.map(|(value, word)| (text(value).to_owned(), word));
    given.into_iter().filter(|(value, _)| !value.is_empty()).collect()
}

fn replaced(value: &Value, masks: &[(String, &str)]) -> Value {
    match value {
        Value::String(text) => {
            let fold = |text: String, (from, to): &(String, &str)| text.replace(from, to);
            Value::String(masks.iter().fold(text.clone(), fold))
        }
        Value::Array(items) => items.iter().map(|item| replaced(item, masks)).collect(),
        Value::Object(fields) => {
            let fields = fields.iter();
            Value::Object(fields.map(|(key, one)| (key.clone(), replaced(one, masks))).collect())
        }
        other => other.clone(),
    }
}

fn cluster(object: &Value) -> Value {
    let status = &object["status"];
    let ring = &status["ring"];
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let conditions: Map<String, Value> = conditions
        .map(|one| (text(&one["type"]).to_owned(), json!([one["status"], one["reason"]])))
        .collect();
    let shards = status["servers"].as_array().into_iter().flatten();
    let shards: Map<String, Value> = shards
        .map(|one| {
            (text(&one["name"]).to_owned(), json!([one["role"], one["ready"], one["error"]]))
        })
        .collect();
    json!({
        "metadata": metadata(object),
        // `spec.copies` may be absent or 1, so compare the effective factor in the status instead.
        "spec": without(&object["spec"], &["copies"]),
        "copies": status["copies"],
        "volumeReplacements": status["volumeReplacements"].as_array().map_or(0, Vec::len),
        "seen": status["observedGeneration"] == object["metadata"]["generation"],
        "replicas": [status["replicas"], status["readyReplicas"], status["ready"]],
        "phase": status["phase"],
        "conditions": conditions,
        "servers": shards,
        "rebalance": status["rebalance"],
        "ring": {
            "phase": ring["phase"],
            "placement": ring["placement"],
            "virtualNodes": ring["virtualNodes"],
            "members": names(&ring["members"]),
            "leaving": names(&ring["leaving"]),
            "dead": names(&ring["dead"]),
        },
    })
}

/// Sorted, because shards may join in a different order.
fn names(members: &Value) -> Vec<&str> {
    let members = members.as_array().into_iter().flatten();
    let mut names: Vec<&str> = members.map(|one| text(&one["name"])).collect();
    names.sort_unstable();
    names
}

fn pod(object: &Value, revision: &Value) -> Value {
    let container = &object["spec"]["containers"][0];
    let conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.filter(|one| one["type"] == "Ready").map(|one| &one["status"]);
    json!({
        "image": container["image"],
        "arguments": container["args"],
        "has the current revision":
            object["metadata"]["labels"]["controller-revision-hash"] == *revision,
        "ready": ready.collect::<Vec<_>>(),
        "is terminating": object["metadata"]["deletionTimestamp"].is_string(),
    })
}

fn other(object: &Value) -> Value {
    let mut canonical = Map::new();
    for (field, value) in object.as_object().into_iter().flatten() {
        let kept = match field.as_str() {
            "apiVersion" | "kind" | "status" => continue,
            "metadata" => metadata(object),
            "spec" => without(value, &GENERATED_FIELDS),
            _ => value.clone(),
        };
        canonical.insert(field.clone(), kept);
    }
    if let Some(ports) = canonical.get_mut("spec").and_then(|spec| spec["ports"].as_array_mut()) {
        for port in ports {
            *port = without(port, &["nodePort"]);
        }
    }
    Value::Object(canonical)
}

fn without(value: &Value, fields: &[&str]) -> Value {
    let mut value = value.clone();
    if let Some(object) = value.as_object_mut() {
        object.retain(|field, _| !fields.contains(&field.as_str()));
    }
    value
}

fn metadata(object: &Value) -> Value {
    let metadata = &object["metadata"];
    let owners = metadata["ownerReferences"].as_array().into_iter().flatten();
    let owners: Vec<Value> =
        owners.map(|one| json!([one["kind"], one["name"], one["controller"]])).collect();
    let annotations = metadata["annotations"].as_object().into_iter().flatten();
    let annotations: Map<String, Value> = annotations
        .filter(|(key, _)| *key != POKE && !SYSTEM_PREFIXES.iter().any(|of| key.starts_with(of)))
        .map(|(key, value)| match key.as_str() {
            "ringkv.dev/retired" => (key.clone(), json!("(incarnation)")),
            "ringkv.dev/settings" => (key.clone(), json!("(record)")),
            _ => (key.clone(), value.clone()),
        })
        .collect();
    json!({
        "labels": metadata["labels"],
        "annotations": annotations,
        "finalizers": metadata["finalizers"],
        "owners": owners,
        "is terminating": metadata["deletionTimestamp"].is_string(),
    })
}

fn annotation_keys(object: &Value) -> Vec<String> {
    let metadata = metadata(object);
    metadata["annotations"].as_object().into_iter().flat_map(Map::keys).cloned().collect()
}

fn keys(secret: &Value) -> Vec<&String> {
    secret["data"].as_object().into_iter().flat_map(Map::keys).collect()
}

fn is_router(object: &Value) -> bool {
    object["metadata"]["labels"]["app.kubernetes.io/component"] == "router"
}

fn is_ours(object: &Value) -> bool {
    object["metadata"]["labels"]["ringkv.dev/cluster"].is_string()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(namespace: &str, id: &str, uid: &str, image: &str) -> Objects {
        let labels = json!({ "ringkv.dev/cluster": "demo", "ringkv.dev/cluster-id": id });
        let cluster = json!({
            "metadata": { "name": "demo", "namespace": namespace, "uid": uid, "generation": 4 },
            "spec": { "replicas": 1, "image": image, "storage": { "size": "1Gi" } },
            "status": {
                "clusterId": id,
                "observedGeneration": 4,
                "ring": { "epoch": 7, "members": [{ "name": "demo-0", "incarnation": uid }] },
                "conditions": [
                    { "type": "Available", "status": "True", "lastTransitionTime": uid },
                ],
            },
        });
        let pvc = json!({
            "metadata": { "name": "data-demo-0", "uid": uid, "labels": labels, "annotations": {} },
            "spec": { "volumeName": uid, "resources": { "requests": { "storage": "1Gi" } } },
        });
        let pod = json!({
            "metadata": {
                "name": "demo-0", "uid": uid,
                "labels": { "ringkv.dev/cluster": "demo", "controller-revision-hash": uid },
            },
            "spec": { "containers": [{ "image": image, "args": ["--cluster", id] }] },
        });
        let set = json!({
            "metadata": { "name": "demo", "labels": labels },
            "status": { "updateRevision": uid },
        });
        let foreign = json!({ "metadata": { "name": "kube-root-ca.crt" } });
        [
            ("kvclusters", cluster),
            ("persistentvolumeclaims", pvc),
            ("pods", pod),
            ("statefulsets", set),
            ("configmaps", foreign),
        ]
        .map(|(kind, object)| (kind.to_owned(), vec![object]))
        .into()
    }

    #[test]
    fn two_runs_have_the_same_form() {
        let one = form(&objects("a", "0123", "u1", "ringkv:a"));
        let other = form(&objects("b", "4567", "u2", "ringkv:b"));
        assert_eq!(differences(&one, &other), Vec::<String>::new());
        assert_eq!(one.len(), 4, "unrelated objects must be omitted");
    }

    #[test]
    fn a_pod_is_settled_only_while_it_is_ready() {
        let settled = |ready: Option<&str>, deleted_at: Option<&str>| {
            let mut all = objects("a", "0123", "u1", "ringkv:a");
            let pod = &mut all.get_mut("pods").expect("pods")[0];
            let condition = ready.map(|status| json!({ "type": "Ready", "status": status }));
            pod["status"] = json!({ "conditions": Vec::from_iter(condition) });
            pod["metadata"]["deletionTimestamp"] = json!(deleted_at);
            settled_pods(&form(&all))
        };
        assert_eq!(settled(Some("True"), None), 1);
        assert_eq!(settled(None, None), 0);
        assert_eq!(settled(Some("False"), None), 0);
        assert_eq!(settled(Some("True"), Some("2026-01-01T00:00:00Z")), 0);
    }

    #[test]
    fn relevant_differences_are_reported() {
        let expected = form(&objects("a", "0123", "u1", "ringkv:a"));
        let check = |change: &dyn Fn(&mut Objects), line: &str| {
            let mut changed = objects("b", "4567", "u2", "ringkv:b");
            change(&mut changed);
            let lines = differences(&expected, &form(&changed));
            assert!(matches!(lines.as_slice(), [one] if one.contains(line)), "{lines:?}");
        };
        let set = |kind: &'static str, path: &'static str, value: Value| {
            move |all: &mut Objects| {
                let object = all.get_mut(kind).and_then(|objects| objects.first_mut());
                let place = object.and_then(|object| object.pointer_mut(path));
                *place.expect("a field") = value.clone();
            }
        };
        check(&set("pods", "/spec/containers/0/image", json!("x")), "pods/demo-0.image");
        let old = json!({ "controller-revision-hash": "old" });
        check(&set("pods", "/metadata/labels", old), "current revision");
        let retired = json!({ "ringkv.dev/retired": "u2" });
        let annotations = "/metadata/annotations";
        let retired = set("persistentvolumeclaims", annotations, retired);
        check(&retired, "annotations.ringkv.dev/retired");
        let another = |all: &mut Objects| {
            let mut more = all["persistentvolumeclaims"][0].clone();
            more["metadata"]["name"] = json!("data-demo-1");
            all.get_mut("persistentvolumeclaims").expect("PVCs").push(more);
        };
        check(&another, "data-demo-1 is unexpected");
        check(&|all| all.get_mut("pods").expect("pods").clear(), "pods/demo-0 is missing");
    }
}
