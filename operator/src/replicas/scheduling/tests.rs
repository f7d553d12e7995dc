use serde_json::{Value, json};

use super::*;
use crate::observed::ZONE;
use crate::tests::{HOSTNAME, replicated_cluster};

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
