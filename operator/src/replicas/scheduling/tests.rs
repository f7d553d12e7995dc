use serde_json::{Value, json};

use super::*;
use crate::observed::ZONE;
use crate::tests::{Case, HOSTNAME, replicated_cluster, volume_on};

fn parse<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

/// Finds the nodes for `demo-0`. Zones a, b and c contain `m0`, `m1` and `m2`, with one pod each;
/// zone b also contains `m3` and the tainted `m4`.
#[test]
fn feasibility_follows_the_rules_of_the_scheduler() {
    let mut case = replicated_cluster(3);
    for (name, zone) in [("m0", "a"), ("m1", "b"), ("m2", "c"), ("m3", "b"), ("m4", "b")] {
        case.add_node(name).labels.insert(ZONE.to_owned(), zone.to_owned());
    }
    case.node("m0").health = NodeHealth::Unreachable;
    case.add_node("avoided").taints =
        parse(json!([{ "key": "idle", "effect": "PreferNoSchedule" }]));
    case.add_node("cordoned").is_cordoned = true;
    case.node("m4").taints = parse(json!([{ "key": "gpu", "value": "1", "effect": "NoSchedule" }]));
    let key = "requiredDuringSchedulingIgnoredDuringExecution";
    let required = |kind: &str, rule: Value| json!({ "affinity": { kind: { key: rule } } });
    let term = |term: Value| required("nodeAffinity", json!({ "nodeSelectorTerms": [term] }));
    let not_b = json!([{ "key": ZONE, "operator": "NotIn", "values": ["b"] }]);
    let named = json!([{ "key": "metadata.name", "operator": "In", "values": ["m3"] }]);
    let spread = |skew: i32| {
        let rule =
            json!({ "topologyKey": ZONE, "maxSkew": skew, "whenUnsatisfiable": "DoNotSchedule" });
        json!({ "topologySpreadConstraints": [rule] })
    };
    for (settings, expected) in [
        (json!({}), "m1 m2 m3"),
        (json!({ "tolerations": [{ "key": "gpu", "value": "1" }] }), "m1 m2 m3 m4"),
        (json!({ "tolerations": [{ "key": "gpu", "value": "2" }] }), "m1 m2 m3"),
        (json!({ "tolerations": [{ "operator": "Exists" }] }), "avoided m1 m2 m3 m4"),
        (json!({ "nodeSelector": { ZONE: "b" } }), "m1 m3"),
        (term(json!({ "matchExpressions": not_b })), "m2"),
        (term(json!({ "matchFields": named })), "m3"),
        (term(json!({})), ""),
        (required("podAntiAffinity", json!([{ "topologyKey": HOSTNAME }])), "m3"),
        (required("podAntiAffinity", json!([{ "topologyKey": ZONE }])), ""),
        (spread(1), ""),
        (spread(2), "m1 m2 m3"),
    ] {
        let nodes = feasible_nodes(&case.observed, &parse(settings.clone()), "demo-0");
        let names: Vec<&str> = nodes.into_iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names.join(" "), expected, "{settings}");
    }
}

#[test]
fn free_capacity_excludes_the_requests_of_active_pods() {
    let allocatable = parse(json!({ "cpu": "2", "memory": "4Gi", "pods": "3" }));
    let node = ObservedNode { allocatable, ..ObservedNode::default() };
    let pod = |phase: &str| -> Pod {
        let requests = json!({ "cpu": "500m", "memory": "1Gi" });
        let container = json!({ "name": "a", "resources": { "requests": requests } });
        parse(json!({ "spec": { "containers": [container] }, "status": { "phase": phase } }))
    };
    let pods = ["Running", "Pending", "Succeeded"].map(pod);
    for (resources, expected) in [
        (json!(null), true),
        (json!({ "requests": { "cpu": "1", "memory": "2Gi" } }), true),
        (json!({ "requests": { "cpu": "1001m" } }), false),
        (json!({ "limits": { "memory": "3Gi" } }), false),
        (json!({ "requests": { "memory": "1Gi" }, "limits": { "memory": "3Gi" } }), true),
        (json!({ "limits": { "example.com/device": "1" } }), false),
    ] {
        let settings = parse(json!({ "resources": resources }));
        assert_eq!(has_room(&node, &pods, &settings), expected, "{resources}");
    }
    assert!(!has_room(&node, &["Running"; 3].map(pod), &PodSettings::default()));
}

/// Why `demo-0`, whose volume is bound to `m0`, is not restarted after this change.
fn refusal(selected_node: &str, change: impl FnOnce(&mut Case)) -> Option<String> {
    let mut case = replicated_cluster(3);
    case.observed.volumes.insert("demo-0".to_owned(), volume_on(HOSTNAME, "m0"));
    case.cluster.spec.node.pod.node_selector = parse(json!({ HOSTNAME: selected_node }));
    change(&mut case);
    case.view(|view| view.node_refusal("demo-0"))
}

fn taint(case: &mut Case, key: &str, effect: &str) {
    case.node("m0").taints.push(parse(json!({ "key": key, "effect": effect })));
}

#[test]
fn a_restart_waits_if_no_node_matches_the_replacement() {
    let stale_template = |case: &mut Case| {
        let template = &mut case.observed.stateful_set.as_mut().unwrap().scheduling;
        template.node_selector = parse(json!({ "disk": "sdd" }));
    };
    for (found, expected) in [
        (refusal("typo", |_| ()), "no node matches its nodeSelector"),
        (refusal("m0", stale_template), "no node matches its nodeSelector"),
        (refusal("m1", |_| ()), "can reach its volume"),
        (refusal("m0", |case| taint(case, "gpu", "NoSchedule")), "not tolerate, such as gpu"),
    ] {
        let found = found.expect(expected);
        assert!(found.contains(expected) && found.ends_with("skip-node-check=true"), "{found}");
    }
    assert_eq!(refusal("typo", |case| case.cluster.skips_node_check = true), None);
}

#[test]
fn full_cordoned_and_unreadable_nodes_are_no_evidence() {
    let unavailable = |case: &mut Case| {
        case.observed.nodes_with_room.clear();
        case.node("m0").is_cordoned = true;
        case.node("m0").health = NodeHealth::NotReady;
        taint(case, "node.kubernetes.io/disk-pressure", "NoSchedule");
        taint(case, "idle", "PreferNoSchedule");
    };
    assert_eq!(refusal("m0", unavailable), None);
    assert_eq!(refusal("typo", |case| case.nodes().clear()), None);
    assert_eq!(refusal("typo", |case| case.observed.is_infrastructure_stale = true), None);
}
