//! Pure. Tests of the choices that a cluster of an earlier release has to state.

use kube::core::Selector;

use super::*;
use crate::validate::tests::valid;

/// An open cluster of 0.5.0 with this spec, in a namespace that denies ingress or not.
fn choices(spec: &Value, is_denied: bool, is_replicated: bool) -> Vec<Choice> {
    let mut observed = ObservedState::default();
    observed.access.isolated.extend(is_denied.then(Selector::default));
    let mut cluster = valid(spec);
    cluster.resolve_login(true);
    let copies = Some(if is_replicated { "3/3" } else { "1/1" }.to_owned());
    let stored = KvClusterStatus { copies, ..KvClusterStatus::default() };
    let users = Data::from([(USERS.to_owned(), b"shop write:1 sesame".to_vec())]);
    let secrets = [("demo-router-users".to_owned(), users)].into();
    unstated(&cluster, &observed, &stored).chain(channels(&cluster, &secrets)).collect()
}

#[test]
fn either_command_settles_every_choice() {
    let service = json!({ "type": "LoadBalancer" });
    let all = choices(&json!({ "router": { "service": service } }), true, false);
    assert_eq!(all.len(), 7, "{all:?}");
    for mut spec in patches(&all) {
        spec["router"]["service"] = service.clone();
        assert_eq!(choices(&spec, true, false), [], "{spec}");
    }
    let [present, new] = patches(&all).map(|spec| valid(&spec).spec);
    assert_eq!((present.allow_anonymous, present.copies), (Some(true), Some(1)));
    assert_eq!((new.auth.is_some(), new.copies), (true, Some(3)));
}

#[test]
fn a_default_that_changes_nothing_needs_no_decision() {
    let has = |choice, spec: Value, is_denied, is_replicated| {
        choices(&spec, is_denied, is_replicated).contains(&choice)
    };
    assert!(has(Choice::Copies, json!({ "replicas": 3 }), false, false));
    assert!(!has(Choice::Copies, json!({ "replicas": 3 }), false, true));
    assert!(!has(Choice::Copies, json!({ "replicas": 2 }), false, false));
    assert!(!has(Choice::Copies, json!({ "storage": { "size": "1G" } }), false, false));
    assert!(!has(Choice::Tls, json!({}), false, false));
    assert!(!has(Choice::Clients, json!({}), false, false));
    assert!(!has(Choice::Clients, json!({ "networkPolicy": { "enabled": false } }), true, false));
    assert!(has(Choice::Anonymous, json!({ "allowAnonymous": false }), false, false));
    let order = json!({ "name": "RINGKV_PIPELINE_ORDER", "value": "strict" });
    assert!(!has(Choice::PipelineOrder, json!({ "router": { "env": [order] } }), false, false));

    let users = Data::from([(USERS.to_owned(), b"shop write sesame".to_vec())]);
    let secrets = [("demo-router-users".to_owned(), users)].into();
    assert_eq!(channels(&valid(&json!({})), &secrets), None, "nobody is confined");
}
