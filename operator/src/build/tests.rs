//! Pure. Snapshots of the objects of a default and a fully configured cluster, and the invariants
//! that hold for all objects.

mod access;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::ResourceExt;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shard_api::SyncState;

use super::*;
use crate::observed::{ObservedPod, ObservedRollout, ObservedStatefulSet};
use crate::tests::{Case, replicated_cluster};
use crate::validate::tests::valid;

fn build_with(spec: &Value, observed: &ObservedState) -> Vec<Manifest> {
    objects(&valid(spec), observed, 5, "ringkv-system")
}

fn find(objects: &[Manifest], kind: &str, name: &str) -> Value {
    let is_it = |one: &&Manifest| one.kind.kind == kind && one.object.name_any() == name;
    json!(objects.iter().find(is_it).expect("the object exists").object)
}

fn build(spec: &Value, kind: &str, name: &str) -> Value {
    find(&build_with(spec, &ObservedState::default()), kind, name)
}

fn yaml(object: &Value) -> String {
    serde_saphyr::to_string(object).expect("YAML")
}

/// Every pod setting that a user can configure.
fn settings() -> Value {
    json!({
        "resources": { "requests": { "cpu": "2" }, "limits": { "memory": "4Gi" } },
        "affinity": { "nodeAffinity": {} },
        "topologySpreadConstraints": [
            { "topologyKey": "rack", "maxSkew": 2, "whenUnsatisfiable": "DoNotSchedule" },
            { "topologyKey": "hall", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
              "labelSelector": {} },
            { "topologyKey": "row", "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule",
              "labelSelector": { "matchLabels": { "team": "storage" } } },
        ],
        "tolerations": [{ "key": "spot", "operator": "Exists" }],
        "nodeSelector": { "disk": "ssd" },
        "priorityClassName": "high",
        // The CRD rejects the second label, but an older CRD may have accepted it.
        "labels": { "team": "storage", "ringkv.dev/cluster": "other" },
        "annotations": { "example.com/note": "x" },
        "securityContext": { "runAsUser": 1000, "fsGroup": 1000 },
        "containerSecurityContext": { "readOnlyRootFilesystem": false },
        "env": [{ "name": "RUST_LOG", "value": "debug" }],
        "volumes": [{ "name": "scratch", "emptyDir": {} }],
        "volumeMounts": [{ "name": "scratch", "mountPath": "/tmp" }],
    })
}

fn everything() -> Value {
    let (mut node, mut router) = (settings(), settings());
    node["cacheBytes"] = json!(268_435_456);
    node["leaseMilliseconds"] = json!(600);
    node["maxScriptMilliseconds"] = json!(10_000);
    node["maxClients"] = json!(2_000);
    router["maxClients"] = json!(50_000);
    router["maxClientsBytes"] = json!(536_870_912);
    router["splitMultiKey"] = json!(true);
    router["replicas"] = json!(1);
    router["service"] = json!({
        "type": "LoadBalancer",
        "annotations": { "service.beta.kubernetes.io/aws-load-balancer-scheme": "internal" },
    });
    json!({
        "replicas": 7,
        "durability": "EverySec",
        "storage": { "size": "2Gi", "class": "fast" },
        "pvcRetentionPolicy": { "whenScaled": "Delete", "whenDeleted": "Delete" },
        "image": "registry.example.com/ringkv:2",
        "imagePullPolicy": "Always",
        "imagePullSecrets": [{ "name": "registry" }],
        "auth": { "existingSecret": "mine" },
        "node": node,
        "router": router,
    })
}

#[test]
fn the_storage_pods_of_a_cluster_with_defaults() {
    insta::assert_snapshot!(yaml(&build(&json!({}), "StatefulSet", "demo")));
}

#[test]
fn the_routers_of_a_cluster_with_defaults() {
    insta::assert_snapshot!(yaml(&build(&json!({}), "Deployment", "demo-router")));
}

#[test]
fn the_other_objects_of_a_cluster_with_defaults() {
    let objects = build_with(&json!({}), &ObservedState::default());
    let others =
        objects.iter().filter(|one| !["StatefulSet", "Deployment"].contains(&&*one.kind.kind));
    let others: Vec<String> = others.map(|one| yaml(&json!(one.object))).collect();
    insta::assert_snapshot!(others.join("---\n"));
}

fn secret(cluster: &ValidCluster, key: &str, value: &str) -> k8s_openapi::api::core::v1::Secret {
    let names = cluster.names();
    let name = if key == TOKEN { names.internal_secret() } else { names.auth_secret() };
    managed_secret(cluster, name, &[(key.to_owned(), value.into())].into())
}

#[test]
fn secrets() {
    let cluster = valid(&json!({}));
    let parts = [secret(&cluster, TOKEN, "0123"), secret(&cluster, PASSWORD, "4567")];
    insta::assert_snapshot!(parts.map(|one| yaml(&json!(one))).join("---\n"));
}

#[test]
fn every_configured_setting_is_applied() {
    let objects = build_with(&everything(), &ObservedState::default());
    insta::assert_snapshot!("all_set_storage", yaml(&find(&objects, "StatefulSet", "demo")));
    insta::assert_snapshot!("all_set_routers", yaml(&find(&objects, "Deployment", "demo-router")));
    insta::assert_snapshot!("all_set_service", yaml(&find(&objects, "Service", "demo")));
}

#[test]
fn no_storage_pod_is_evicted_while_one_is_starting() {
    let budget = |is_ready| {
        let pod = ObservedPod { is_ready, ..ObservedPod::default() };
        let observed =
            ObservedState { pods: [("demo-0".to_owned(), pod)].into(), ..ObservedState::default() };
        let objects = build_with(&json!({}), &observed);
        let spec = find(&objects, "PodDisruptionBudget", "demo-nodes")["spec"].clone();
        (spec["maxUnavailable"].clone(), spec["unhealthyPodEvictionPolicy"].clone())
    };
    assert_eq!(budget(true), (json!(1), json!("AlwaysAllow")));
    assert_eq!(budget(false), (json!(0), json!("IfHealthyBudget")));
}

#[test]
fn an_existing_stateful_set_keeps_its_pvc_template_and_resource_version() {
    let set = ObservedStatefulSet {
        pvc_size: Some("1Gi".to_owned()),
        resource_version: Some("5".to_owned()),
        ..ObservedStatefulSet::default()
    };
    let observed = ObservedState { stateful_set: Some(set), ..ObservedState::default() };
    let objects = build_with(&json!({ "storage": { "size": "2Gi" } }), &observed);
    let set = find(&objects, "StatefulSet", "demo");
    let pvc = &set["spec"]["volumeClaimTemplates"][0];
    assert_eq!(pvc["spec"]["resources"]["requests"]["storage"], "1Gi");
    assert_eq!(set["metadata"]["resourceVersion"], "5");
}

#[test]
fn a_recreated_stateful_set_has_the_size_of_the_volumes_and_restarts_no_pod() {
    let mut case = crate::tests::stable_cluster(2);
    case.cluster.spec.storage.class = Some("fast".to_owned());
    case.pvc("demo-1").size = "5Gi".to_owned();
    case.pvc("demo-1").capacity = "3Gi".to_owned();
    case.pod("demo-0").restarted_at = Some("noon".to_owned());
    case.observed.stateful_set.as_mut().unwrap().is_terminating = true;
    assert_eq!(workloads(&case.cluster, &case.observed, 2, 1).len(), 1);

    case.observed.stateful_set = None;
    let spec = &workloads(&case.cluster, &case.observed, 2, 1)[0].object.data["spec"];
    let pvc = &spec["volumeClaimTemplates"][0]["spec"];
    assert_eq!(pvc["resources"]["requests"]["storage"], "3Gi");
    assert_eq!(pvc["storageClassName"], "fast");
    assert_eq!(spec["template"]["metadata"]["annotations"][crate::observed::RESTARTED_AT], "noon");
}

#[test]
fn a_generated_password_is_mounted_from_its_secret() {
    for (kind, name) in [("StatefulSet", "demo"), ("Deployment", "demo-router")] {
        let object = yaml(&build(&json!({ "auth": {} }), kind, name));
        assert!(object.contains("secretName: demo-auth"), "{object}");
        assert!(object.contains("- /etc/ringkv/auth/password"), "{object}");
    }
}

/// Round-trips the object through its Kubernetes type, which drops unknown fields.
fn typed(manifest: &Manifest) -> Value {
    fn read<K: Serialize + DeserializeOwned>(object: &Value) -> Value {
        json!(serde_json::from_value::<K>(object.clone()).expect("matches its type"))
    }
    let object = json!(manifest.object);
    match &*manifest.kind.kind {
        "Deployment" => read::<Deployment>(&object),
        "NetworkPolicy" => read::<NetworkPolicy>(&object),
        "PodDisruptionBudget" => read::<PodDisruptionBudget>(&object),
        "Role" => read::<Role>(&object),
        "RoleBinding" => read::<RoleBinding>(&object),
        "Service" => read::<Service>(&object),
        "ServiceAccount" => read::<ServiceAccount>(&object),
        _ => read::<StatefulSet>(&object),
    }
}

#[test]
fn every_object_is_valid_labeled_and_owned() {
    for spec in [json!({}), everything()] {
        let cluster = valid(&spec);
        let objects = build_with(&spec, &ObservedState::default());
        assert_eq!(objects.len(), 13);
        for manifest in &objects {
            assert_eq!(json!(manifest.object), typed(manifest));
        }
        let secrets = [TOKEN, PASSWORD].map(|key| secret(&cluster, key, "x").metadata);
        for metadata in objects.into_iter().map(|one| one.object.metadata).chain(secrets) {
            let metadata = json!(metadata);
            assert_eq!(metadata["namespace"], "shop", "{metadata}");
            assert_eq!(metadata["labels"]["app.kubernetes.io/instance"], "demo", "{metadata}");
            assert_eq!(metadata["labels"]["ringkv.dev/cluster"], "demo", "{metadata}");
            assert_eq!(metadata["ownerReferences"][0]["uid"], "1b4e28ba-2fa1", "{metadata}");
            assert_eq!(metadata["ownerReferences"][0]["controller"], true, "{metadata}");
        }
    }
}

#[test]
fn with_replication_only_evictions_that_would_break_a_quorum_are_refused() {
    let budget = |case: &Case| {
        let all = objects(&case.cluster, &case.observed, 7, "ringkv-system");
        let spec = &find(&all, "PodDisruptionBudget", "demo-nodes")["spec"];
        json!([spec["minAvailable"], spec["selector"]["matchExpressions"][0]["values"]])
    };
    let mut case = replicated_cluster(7);
    for drained in ["m2", "m3", "m4"] {
        case.node(drained).is_cordoned = true;
    }
    assert_eq!(budget(&case), json!([6, null]), "any single pod");
    case.set_replicas_on("demo-0", SyncState::Unreachable);
    assert_eq!(budget(&case), json!([5, ["demo-0", "demo-3"]]));
    (case.node("m3").is_cordoned, case.pvc("demo-3").is_terminating) = (false, true);
    assert_eq!(budget(&case), json!([5, ["demo-0", "demo-3"]]));
    case.pod("demo-4").is_terminating = true;
    assert_eq!(budget(&case), json!([5, ["demo-0"]]));
}

#[test]
fn enabling_replication_opens_ports_without_restarting_pods() {
    let three = build_with(&json!({ "copies": 3 }), &replicated_cluster(3).observed);
    for (kind, name) in [("StatefulSet", "demo"), ("Deployment", "demo-router")] {
        assert_eq!(find(&three, kind, name), build(&json!({}), kind, name));
    }
    let rules = &find(&three, "NetworkPolicy", "demo-nodes")["spec"]["ingress"];
    assert_eq!(rules[4]["ports"][0], json!({ "port": 7000, "endPort": 7255, "protocol": "TCP" }));
    assert_eq!(rules[4]["ports"][1]["port"], 7300, "routers read snapshots from replicas");
    let rules = rules.as_array().unwrap();
    let open: Vec<_> = rules.iter().filter(|rule| rule["from"].is_null()).collect();
    assert_eq!(open, [&json!({ "ports": [{ "port": 6403, "protocol": "TCP" }] })]);
}

#[test]
fn neither_tls_nor_the_users_change_a_pod_template() {
    let clients = json!({ "secretName": "a", "clientCaSecret": "b", "dnsNames": ["c"] });
    let tls = json!({ "clients": clients, "internal": { "secretName": "d" } });
    let secured = json!({ "tls": tls, "auth": { "usersSecret": "e" } });
    for (kind, name) in [("StatefulSet", "demo"), ("Deployment", "demo-router")] {
        let object = build(&secured, kind, name);
        assert_eq!(object, build(&json!({ "auth": {} }), kind, name));
        let text = object.to_string();
        assert!(!text.contains("optional") && !text.contains("demo-ca"), "{text}");
        assert_eq!(text.contains("demo-router-"), kind == "Deployment");
    }
}

#[test]
fn the_default_anti_affinity_applies_unless_the_user_sets_one() {
    let anti_affinity = |affinity: Value| {
        let set = build(&json!({ "node": { "affinity": affinity } }), "StatefulSet", "demo");
        set["spec"]["template"]["spec"]["affinity"]["podAntiAffinity"].clone()
    };
    assert_ne!(anti_affinity(Value::Null), Value::Null);
    assert_eq!(anti_affinity(json!({ "nodeAffinity": {} })), anti_affinity(Value::Null));
    assert_eq!(anti_affinity(json!({ "podAntiAffinity": {} })), json!({}));
}

#[test]
fn an_empty_security_context_leaves_the_uid_to_the_platform() {
    let set = build(&json!({ "node": { "securityContext": {} } }), "StatefulSet", "demo");
    let expected = json!({
        "runAsNonRoot": true,
        "fsGroupChangePolicy": "OnRootMismatch",
        "seccompProfile": { "type": "RuntimeDefault" },
    });
    assert_eq!(set["spec"]["template"]["spec"]["securityContext"], expected);
    assert_eq!(set["spec"]["template"]["spec"]["volumes"][0]["secret"]["defaultMode"], 0o444);
}

#[test]
fn leases_are_on_unless_the_spec_turns_them_off() {
    for (leases, is_off) in [(json!(null), false), (json!(true), false), (json!(false), true)] {
        let set = build(&json!({ "node": { "leases": leases } }), "StatefulSet", "demo");
        let arguments = set["spec"]["template"]["spec"]["containers"][0]["args"].as_array();
        assert_eq!(arguments.unwrap().contains(&json!("--no-leases")), is_off, "{leases}");
    }
}

#[test]
fn eviction_becomes_flags_of_the_storage_pods() {
    let databases = json!([{ "database": 1, "policy": "allkeys-lru" }]);
    let spec = json!({ "eviction": { "databases": databases, "maxBytes": 1 << 20 } });
    let set = build(&spec, "StatefulSet", "demo");
    let arguments = set["spec"]["template"]["spec"]["containers"][0]["args"].as_array().unwrap();
    let expected = [json!("--eviction=1=allkeys-lru"), json!("--eviction-bytes=1048576")];
    assert!(arguments.ends_with(&expected), "{arguments:?}");
}

#[test]
fn a_users_variable_replaces_the_routers_script_limit() {
    let own = json!({ "name": "RINGKV_MAX_SCRIPT_MS", "value": "200" });
    let spec = json!({ "node": { "maxScriptMilliseconds": 900 }, "router": { "env": [own] } });
    let routers = build(&spec, "Deployment", "demo-router");
    let variables = routers["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    assert!(variables.iter().filter(|variable| variable["name"] == own["name"]).eq([&own]));
}

#[test]
fn a_list_of_peers_leaves_no_port_open_to_anyone() {
    let shop = json!({ "podSelector": {} });
    for peers in [json!([]), json!([shop])] {
        let spec = json!({ "networkPolicy": { "clients": peers, "monitoring": peers } });
        for name in ["demo-router", "demo-nodes"] {
            let policy = build(&spec, "NetworkPolicy", name);
            let rules = policy["spec"]["ingress"].as_array().unwrap();
            assert!(rules.iter().all(|rule| rule["from"][0].is_object()), "{policy}");
            assert_eq!(rules.iter().any(|rule| rule["from"][0] == shop), peers[0] == shop);
        }
        let rules = build(&spec, "NetworkPolicy", "demo-router")["spec"]["ingress"].to_string();
        let own = ["ringkv-operator", "backup", "restore", "archiver"];
        assert!(own.iter().all(|name| rules.contains(name)));
    }
    let disabled = json!({ "networkPolicy": { "enabled": false } });
    let objects = build_with(&disabled, &ObservedState::default());
    assert!(objects.iter().all(|object| object.kind.kind != "NetworkPolicy"));
}

#[test]
fn a_load_balancer_gets_its_settings_and_can_leave_http_to_an_internal_service() {
    let passed_on = json!({
        "type": "LoadBalancer",
        "externalTrafficPolicy": "Local",
        "trafficDistribution": "PreferClose",
        "loadBalancerSourceRanges": ["192.0.2.0/24"],
        "loadBalancerClass": "example.com/internal",
        "loadBalancerIP": "192.0.2.1",
        "allocateLoadBalancerNodePorts": false,
    });
    let mut spec = json!({ "router": { "service": passed_on } });
    spec["router"]["service"]["publishHttp"] = json!(false);
    spec["router"]["service"]["nodePort"] = json!(30_379);
    let public = &build(&spec, "Service", "demo")["spec"];
    for (field, value) in passed_on.as_object().unwrap() {
        assert_eq!(public[field], *value, "{field}");
    }
    assert_eq!(json!([public["ports"][0]["nodePort"], public["ports"][1]]), json!([30_379, null]));
    let internal = &build(&spec, "Service", "demo-router")["spec"];
    assert_eq!(json!([internal["type"], internal["ports"][0]["port"]]), json!([null, 5000]));
}

#[test]
fn autoscaled_routers_keep_their_number_except_around_hibernation() {
    for (is_autoscaled, current, planned, expected) in [
        (false, 7, 2, json!([2, null])),
        (true, 7, 2, json!([7, "9"])),
        (true, 7, 0, json!([0, null])),
        (true, 0, 2, json!([2, null])),
    ] {
        let found =
            json!({ "metadata": { "resourceVersion": "9" }, "spec": { "replicas": current } });
        let rollout = ObservedRollout::of(Some(&serde_json::from_value(found).unwrap()), [], 0);
        let observed = ObservedState { rollout, ..ObservedState::default() };
        let cluster = valid(&json!({ "router": { "autoscaled": is_autoscaled } }));
        let built = router::build(&cluster, &observed, planned).object;
        assert_eq!(json!([built.data["spec"]["replicas"], built.resource_version()]), expected);
    }
}

#[test]
fn the_variables_of_routers_keep_their_order() {
    let router = json!({
        "splitMultiKey": true,
        "pipelineOrder": "strict",
        "threads": 4,
        "discovery": "off",
        "privateChannels": false,
        "slowlogLogSlowerThan": 0,
        "metricsUserNames": true,
    });
    let built = build(&json!({ "router": router }), "Deployment", "demo-router");
    let env = built["spec"]["template"]["spec"]["containers"][0]["env"].as_array().unwrap();
    let names = env.iter().filter_map(|it| it["name"].as_str()?.strip_prefix("RINGKV_"));
    let names = Vec::from_iter(names).join(" ");
    let expected = "SPLIT_MULTI_KEY PIPELINE_ORDER THREADS DISCOVERY PRIVATE_CHANNELS \
                    SLOWLOG_LOG_SLOWER_THAN METRICS_USER_NAMES";
    assert!(names.contains(expected), "{names}");
}

#[test]
fn options_that_older_images_lack_become_variables() {
    let router = json!({
        "pipelineOrder": "per-key",
        "discovery": "off",
        "privateChannels": false,
        "slowlogLogSlowerThan": 0,
        "metricsUserNames": true,
        "threads": 4,
    });
    let limits = json!({
        "maxUserClients": 100,
        "databases": [{ "database": 1, "maxBytes": 2_000_000 }],
        "users": [{ "user": "shop", "maxClients": 500 }],
    });
    let spec = json!({ "maxValueBytes": 2_000_000, "router": router, "limits": limits });
    for (kind, object, name, value) in [
        ("Deployment", "demo-router", "RINGKV_PIPELINE_ORDER", "per-key"),
        ("Deployment", "demo-router", "RINGKV_DISCOVERY", "off"),
        ("Deployment", "demo-router", "RINGKV_PRIVATE_CHANNELS", "false"),
        ("Deployment", "demo-router", "RINGKV_SLOWLOG_LOG_SLOWER_THAN", "0"),
        ("Deployment", "demo-router", "RINGKV_METRICS_USER_NAMES", "true"),
        ("Deployment", "demo-router", "RINGKV_MAX_USER_CLIENTS", "100,shop=500"),
        ("Deployment", "demo-router", "RINGKV_MAX_DATABASE_BYTES", "1=2000000"),
        ("Deployment", "demo-router", "RINGKV_THREADS", "4"),
        ("Deployment", "demo-router", "RINGKV_MAX_VALUE_BYTES", "2000000"),
        ("StatefulSet", "demo", "RINGKV_MAX_VALUE_BYTES", "2000000"),
    ] {
        let env = &build(&spec, kind, object)["spec"]["template"]["spec"]["containers"][0]["env"];
        assert!(
            env.as_array().unwrap().contains(&json!({ "name": name, "value": value })),
            "{env}"
        );
    }
}
