use std::sync::{Arc, Mutex};

use ring::{Placement, RingDocument};

use super::*;
use crate::tests::{client, error_response};
use crate::validate::tests::valid;

/// The UID and resource version of a PVC.
type Pvc = (&'static str, &'static str);

fn cluster() -> Value {
    let id = "a".repeat(32);
    let document = RingDocument::bootstrap(&id, Placement::Classic, 1, [("demo-0", &*id)]);
    json!({
        "apiVersion": "ringkv.dev/v1alpha1", "kind": "KvCluster",
        "metadata": { "name": "demo", "uid": valid(&json!({})).uid },
        "spec": { "replicas": 1 },
        "status": { "ring": document.expect("a document").bootstrapped() },
    })
}

/// A fake API server with the single-shard cluster `demo` and one PVC. It enforces preconditions.
fn respond(pvc: &mut Option<Pvc>, method: &str, path: &str, sent: &Value) -> (u16, Value) {
    let set = json!({ "metadata": { "name": "demo" }, "spec": { "replicas": 1 } });
    match (method, path.rsplit('/').next(), *pvc) {
        ("GET", Some("demo"), _) if path.contains("/kvclusters/") => (200, cluster()),
        ("GET", Some("demo"), _) if path.contains("/statefulsets/") => (200, set),
        ("DELETE", Some("data-demo-1"), Some((uid, version))) => {
            let requested = &sent["preconditions"];
            let fits = |requested: &Value, is: &str| requested.is_null() || requested == is;
            if !fits(&requested["uid"], uid) || !fits(&requested["resourceVersion"], version) {
                return error_response(409);
            }
            *pvc = None;
            (200, json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" }))
        }
        _ => error_response(404),
    }
}

#[tokio::test]
async fn a_pvc_is_deleted_only_at_the_observed_uid_and_version() {
    for (existing, is_deleted) in [
        (("first", "7"), true),
        // Another PVC has taken its name.
        (("second", "9"), false),
        // The PVC was modified.
        (("first", "8"), false),
    ] {
        let pvc = Arc::new(Mutex::new(Some(existing)));
        let stored = Arc::clone(&pvc);
        let client = client(move |method, path, sent| {
            respond(&mut stored.lock().unwrap(), method, path, &sent)
        });
        let planned = ObservedPvc {
            name: "data-demo-1".to_owned(),
            uid: "first".to_owned(),
            resource_version: "7".to_owned(),
            ..ObservedPvc::default()
        };
        let step = Step::DeletePvc { pod_name: "demo-1", pvc: &planned };
        let cluster = valid(&json!({ "replicas": 1 }));
        assert_eq!(execute(&client, &cluster, &step).await, Ok(is_deleted), "{existing:?}");
        assert_eq!(pvc.lock().unwrap().is_none(), is_deleted, "{existing:?}");
    }
}

#[tokio::test]
async fn an_outdated_spec_does_not_remove_the_annotation_of_a_retired_pvc() {
    for (generation, is_removed) in [(7, true), (8, false)] {
        let client = client(move |method, _, _| {
            let mut cluster = cluster();
            cluster["metadata"]["generation"] = json!(generation);
            assert!(is_removed || method == "GET");
            (200, if method == "GET" { cluster } else { json!({}) })
        });
        let pvc = ObservedPvc { name: "data-demo-1".to_owned(), ..ObservedPvc::default() };
        let step = Step::Unmark { pvc: &pvc };
        assert_eq!(execute(&client, &valid(&json!({})), &step).await, Ok(is_removed));
    }
}

#[tokio::test]
async fn a_pvc_is_kept_if_its_node_has_just_recovered_or_the_spec_has_changed() {
    for (ready, generation, is_deleted) in
        [("Unknown", 7, true), ("True", 7, false), ("Unknown", 8, false)]
    {
        let client = client(move |method, path, _| {
            let mut cluster = cluster();
            cluster["metadata"]["generation"] = json!(generation);
            let conditions = json!([{ "type": "Ready", "status": ready }]);
            match (method, path) {
                ("GET", "/api/v1/nodes/m1") => {
                    (200, json!({ "status": { "conditions": conditions } }))
                }
                ("GET", _) => (200, cluster),
                _ => (200, json!({ "kind": "Status", "apiVersion": "v1", "status": "Success" })),
            }
        });
        let pvc = ObservedPvc { name: "data-demo-1".to_owned(), ..ObservedPvc::default() };
        let cause = ReplacementCause::NodeUnreachable("m1".to_owned());
        let step = Step::DiscardPvc { pod_name: "demo-1", pvc: &pvc, cause: &cause };
        assert_eq!(execute(&client, &valid(&json!({})), &step).await, Ok(is_deleted), "{ready}");
    }
}
