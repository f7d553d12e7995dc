//! Pure. Tests of who may reach a cluster, and whether they have to log in.

use super::*;
use crate::observed::ObservedAccess;

/// What the operator observes once these objects are in a namespace.
fn access_with(objects: &[Manifest], others: &[Value]) -> ObservedState {
    let routers: Deployment =
        serde_json::from_value(find(objects, "Deployment", "demo-router")).unwrap();
    let own =
        objects.iter().filter(|it| it.kind.kind == "NetworkPolicy").map(|it| json!(it.object));
    let policies = own.chain(others.iter().cloned()).map(|it| serde_json::from_value(it).unwrap());
    let policies: Vec<NetworkPolicy> = policies.collect();
    let workload = Some((&routers.metadata, &routers.spec.as_ref().unwrap().template));
    let access = ObservedAccess::of(crd::names::Names("demo"), workload, &policies);
    ObservedState { access, ..ObservedState::default() }
}

fn others_policy(selector: &Value, direction: &str) -> Value {
    let spec = json!({ "podSelector": selector, "policyTypes": [direction] });
    json!({ "metadata": { "name": "theirs" }, "spec": spec })
}

#[test]
fn the_policies_of_a_namespace_are_neither_widened_nor_narrowed() {
    let spec = json!({ "router": { "labels": { "tier": "data" } } });
    let first = build_with(&spec, &ObservedState::default());
    let tier = |name: &str| json!({ "matchLabels": { "tier": name } });
    for (others, are_routers_isolated, is_storage_isolated) in [
        (vec![], false, false),
        (vec![others_policy(&json!({}), "Egress")], false, false),
        (vec![others_policy(&tier("web"), "Ingress")], false, false),
        (vec![others_policy(&tier("data"), "Ingress")], true, false),
        (vec![others_policy(&json!({}), "Ingress")], true, true),
    ] {
        let objects = build_with(&spec, &access_with(&first, &others));
        let admits_anyone = |name: &str| {
            let is_it =
                |it: &&Manifest| it.kind.kind == "NetworkPolicy" && it.object.name_any() == name;
            let rules = objects.iter().find(is_it)?.object.data["spec"]["ingress"].as_array()?;
            Some(rules.iter().any(|rule| rule["from"].is_null()))
        };
        assert_eq!(
            admits_anyone("demo-router"),
            are_routers_isolated.then_some(false),
            "{others:?}"
        );
        assert_eq!(admits_anyone("demo-nodes"), Some(!is_storage_isolated), "{others:?}");
        assert_eq!(build_with(&spec, &access_with(&objects, &others)), objects);
    }
}

#[test]
fn an_earlier_release_keeps_the_policy_that_admits_its_clients() {
    let mut cluster = valid(&json!({}));
    cluster.supported_version = None;
    let denial = [others_policy(&json!({}), "Ingress")];
    let mut observed = access_with(&build_with(&json!({}), &ObservedState::default()), &denial);
    let mut admitting_anyone = |cluster: &ValidCluster, before: &[Component]| {
        observed.access.admitting_anyone = before.to_vec();
        let built = objects(cluster, &observed, 3, "ringkv-system");
        access_with(&built, &denial).access.admitting_anyone
    };
    let both = [Component::Storage, Component::Router];
    for before in [&both[..], &both[..1], &[]] {
        assert_eq!(admitting_anyone(&cluster, before), before);
    }
    assert_eq!(admitting_anyone(&valid(&json!({})), &both), []);
}

#[test]
fn only_a_cluster_that_an_earlier_operator_left_open_gets_no_default_password() {
    let after = |earlier: Option<Value>, spec: Value| {
        let built = earlier.map(|spec| build_with(&spec, &ObservedState::default()));
        let observed = built.map(|it| access_with(&it, &[])).unwrap_or_default();
        let mut cluster = valid(&spec);
        cluster.resolve_login(observed.access.is_left_open(false));
        let routers = find(&objects(&cluster, &observed, 3, ""), "Deployment", "demo-router");
        routers.to_string().contains("--password-file")
    };
    let (anonymous, password) = (json!({ "allowAnonymous": true }), json!({ "auth": {} }));
    assert!(after(None, json!({})));
    assert!(after(None, json!({ "allowAnonymous": false })));
    assert!(after(Some(anonymous.clone()), json!({})));
    assert!(after(Some(password.clone()), json!({})));
    let built = build_with(&anonymous, &ObservedState::default());
    assert!(access_with(&built, &[]).access.is_left_open(true), "a rollback has erased the field");
    assert!(!after(Some(password.clone()), anonymous));
    // Without `resolve_login`, this builds what an earlier operator did.
    assert!(!after(Some(json!({})), json!({})));
    assert!(after(Some(json!({})), password));
}
